//! A watcher that has fallen behind gets old events under the header of the present revision.

use std::future::ready;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use http::{Request, Response};
use lessor_etcd::proto::etcdserverpb::{WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;
use tonic::{Status, Streaming};

use super::Connection;
use crate::grpc::{Server, serve_stream};

/// etcd needs a backlog of a thousand revisions. Here a stream falls behind by up to this time instead.
const LONGEST_LAG_MS: u64 = 3_000;

pub(super) async fn serve(
    connection: Connection,
    server: Server,
    request: Request<Body>,
) -> Response<Body> {
    let respond = |requests: Streaming<WatchRequest>| {
        let (connection, server) = (connection.clone(), server.clone());
        let requests = requests.scan((), |(), request| ready(request.ok()));
        async move { Ok(lag(connection, server.stream("Watch/Watch", requests).await?)) }
    };
    serve_stream(request, respond).await
}

#[expect(clippy::disallowed_methods, reason = "the runtime's clock is simulated")]
fn lag(
    connection: Connection,
    mut responses: Streaming<WatchResponse>,
) -> impl Stream<Item = Result<WatchResponse, Status>> {
    let lag = Duration::from_millis(connection.etcd.machine.executor().random() % LONGEST_LAG_MS);
    let (sender, mut backlog) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        loop {
            tokio::select! {
                biased;
                () = sender.closed() => return,
                next = responses.next() => match next {
                    Some(response) => drop(sender.send((Instant::now() + lag, response))),
                    None => return,
                },
            }
        }
    });
    stream::poll_fn(move |cx| backlog.poll_recv(cx)).then(move |(due, response)| {
        let connection = connection.clone();
        async move {
            let mut response = response?;
            if let (Some(header), false) = (&mut response.header, response.events.is_empty()) {
                sleep_until(due).await;
                connection.note(
                    "a watch falls behind, and the header of its events has the present revision",
                );
                header.revision =
                    header.revision.max(connection.etcd.node.header().unwrap_or_default().revision);
            }
            Ok(response)
        }
    })
}
