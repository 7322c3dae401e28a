//! A client with several watches on one stream. It reads slowly at times, and resumes at other members.

use std::pin::pin;

use futures_util::{StreamExt as _, stream};
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use lessor_sim::ClientError;
use tokio::sync::mpsc;

use crate::watch_checker::WatchChecker;
use crate::{Client, below, check, connect, key_range, millis, pick, read_model};

pub(crate) async fn run(client: Client) -> Result<(), ClientError> {
    let mut watches = Vec::new();
    loop {
        watches.retain(|watch: &WatchChecker| !watch.is_cancelled() && below(&client, 4) > 0);
        watches.resize_with(3, || WatchChecker::new(new_watch(&client)));
        follow(&client, &mut watches).await;
    }
}

fn new_watch(client: &Client) -> WatchCreateRequest {
    let (revision, compacted) = read_model(client, |model| (model.revision(), model.compacted));
    let ((key, range_end), flip) = (key_range(client), || below(client, 2) == 0);
    WatchCreateRequest {
        key,
        range_end,
        start_revision: pick(
            client,
            &[0, compacted, compacted, revision - below(client, 9), revision + below(client, 9)],
        )
        .max(0),
        progress_notify: flip(),
        filters: pick(client, &[vec![], vec![], vec![], vec![0], vec![1]]),
        prev_kv: flip(),
        watch_id: 0,
        fragment: flip(),
    }
}

async fn follow(client: &Client, watches: &mut [WatchChecker]) {
    let (node, executor) = (connect(client).await, client.handle().executor());
    let (requests, mut receiver) = mpsc::unbounded_channel();
    let send = |request| requests.send(WatchRequest { request_union: Some(request) }).unwrap();
    let mut responses = pin!(node.watch(stream::poll_fn(move |cx| receiver.poll_recv(cx))));
    for watch in &mut *watches {
        send(RequestUnion::CreateRequest(watch.resume()));
    }
    let (end, mut fragments) = (executor.now().saturating_add(millis(client, 4_000)), Vec::new());
    loop {
        if below(client, 8) == 0 {
            send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        }
        if below(client, 8) == 0 {
            client.sleep(millis(client, 800)).await;
        }
        let response =
            executor.timeout(end.saturating_since(executor.now()), responses.next()).await;
        let Some(Some(Ok(mut response))) = response else { return };
        fragments.append(&mut response.events);
        if response.fragment {
            continue;
        }
        let response = WatchResponse { events: std::mem::take(&mut fragments), ..response };
        client.state(|state| state.events += response.events.len() as u64);
        check(client, |model| {
            model.reveal(response.header.unwrap().revision);
            let addressed =
                (0..).zip(&mut *watches).filter(|(id, _)| [*id, -1].contains(&response.watch_id));
            addressed.into_iter().try_for_each(|(_, watch)| watch.check(model, &response))
        });
    }
}
