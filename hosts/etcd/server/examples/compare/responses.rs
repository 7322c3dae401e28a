//! The differential test. It compares all but IDs and terms in headers, remaining TTLs, the order of lease listings,
//! and how events are batched.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::*;
use lessor_etcd::proto::mvccpb::Event;
use prost::Message;
use tokio::sync::mpsc::UnboundedSender;
use tonic::{Status, Streaming};

use crate::client::Client;
use crate::requests::Requests;

pub(crate) async fn compare(urls: [&str; 2], count: u64, seed: u64) -> Result<(), Status> {
    let mut pair = Pair {
        clients: urls.map(Client::new),
        requests: Requests::new(seed),
        errors: BTreeMap::new(),
    };
    let mut streams =
        [WatchStream::open(&pair.clients[0]).await?, WatchStream::open(&pair.clients[1]).await?];
    let mut events = 0;
    // Calls an RPC, and keeps only the revision of the response's header.
    macro_rules! call {
        ($method:literal, $request:expr, $response:ty $(, $normalize:expr)?) => {{
            let request = $request;
            pair.call($method, request, |response: &mut $response| {
                $($normalize(&mut *response);)?
                &mut response.header
            })
            .await
        }};
    }
    for number in 1..=count {
        let requests = &mut pair.requests;
        let id = requests.lease();
        match requests.below(100) {
            0..30 => call!("KV/Put", requests.put(), PutResponse),
            30..52 => call!("KV/Range", requests.range(), RangeResponse),
            52..58 => call!("KV/DeleteRange", requests.delete(), DeleteRangeResponse),
            58..84 => call!("KV/Txn", requests.txn(), TxnResponse),
            84..91 => {
                let ttl = requests.pick(&[90_000, 100_000, 100_000, 9_000_000_001]);
                call!("Lease/LeaseGrant", LeaseGrantRequest { ttl, id }, LeaseGrantResponse);
            }
            91..94 => call!("Lease/LeaseRevoke", LeaseRevokeRequest { id }, LeaseRevokeResponse),
            94..96 => {
                call!("Lease/LeaseKeepAlive", LeaseKeepAliveRequest { id }, LeaseKeepAliveResponse);
            }
            96..99 => call!(
                "Lease/LeaseTimeToLive",
                LeaseTimeToLiveRequest { id, keys: true },
                LeaseTimeToLiveResponse,
                |it: &mut LeaseTimeToLiveResponse| {
                    it.ttl = it.ttl.signum();
                    it.keys.sort();
                }
            ),
            _ => call!(
                "Lease/LeaseLeases",
                LeaseLeasesRequest {},
                LeaseLeasesResponse,
                |it: &mut LeaseLeasesResponse| {
                    it.leases.sort_by_key(|lease| lease.id);
                }
            ),
        }
        if number % 100 == 0 {
            let revision = pair.requests.revision;
            let [one, other] = &mut streams;
            let (one, other) = tokio::try_join!(one.catch_up(revision), other.catch_up(revision))?;
            assert_eq!(one, other, "watch responses up to revision {revision}");
            events += one.values().map(|log| log.events.len()).sum::<usize>();
            // Compact only after the comparison, since a compaction may cancel a watch that is behind.
            let request =
                CompactionRequest { revision: pair.requests.some_revision(), physical: true };
            call!("KV/Compact", request, CompactionResponse);
            let open = &streams[0].open;
            let request = if open.len() > 8 {
                RequestUnion::CancelRequest(WatchCancelRequest {
                    watch_id: pair.requests.pick(&open[1..]),
                })
            } else {
                RequestUnion::CreateRequest(pair.requests.watch())
            };
            for stream in &mut streams {
                stream.change(request.clone()).await?;
            }
        }
    }
    println!(
        "{count} requests and {events} watch events are the same; errors among them: {:#?}",
        pair.errors
    );
    Ok(())
}

struct Pair {
    clients: [Client; 2],
    requests: Requests,
    errors: BTreeMap<String, u64>,
}

impl Pair {
    async fn call<Q, R>(
        &mut self,
        method: &str,
        request: Q,
        header: impl Fn(&mut R) -> &mut Option<ResponseHeader>,
    ) where
        Q: Message + Clone + Debug + 'static,
        R: Message + Default + PartialEq + Debug + 'static,
    {
        let method = format!("etcdserverpb.{method}");
        let [one, other] =
            self.clients.each_ref().map(|client| client.call::<Q, R>(&method, request.clone()));
        let [one, other] = <[_; 2]>::from(tokio::join!(one, other)).map(|result| {
            let mut response =
                result.map_err(|status| (status.code(), status.message().to_owned()))?;
            self.requests.revision =
                header(&mut response).expect("a response has a header").revision;
            *header(&mut response) =
                Some(ResponseHeader { revision: self.requests.revision, ..Default::default() });
            Ok::<_, (tonic::Code, String)>(response)
        });
        assert_eq!(one, other, "{request:?}");
        if let Err((_, text)) = one {
            *self.errors.entry(text).or_default() += 1;
        }
    }
}

struct WatchStream {
    requests: UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
    open: Vec<i64>,
    /// The responses for each watch ID since the last comparison.
    logs: BTreeMap<i64, WatchLog>,
}

#[derive(Default, PartialEq, Debug)]
struct WatchLog {
    events: Vec<Event>,
    notices: Vec<WatchResponse>,
}

impl WatchStream {
    async fn open(client: &Client) -> Result<Self, Status> {
        let all = WatchCreateRequest {
            key: vec![0],
            range_end: vec![0],
            prev_kv: true,
            ..Default::default()
        };
        let first = WatchRequest { request_union: Some(RequestUnion::CreateRequest(all)) };
        let (requests, responses) = client.stream("etcdserverpb.Watch/Watch", first).await?;
        let mut stream = Self { requests, responses, open: Vec::new(), logs: BTreeMap::new() };
        stream.receive().await?;
        Ok(stream)
    }

    async fn change(&mut self, request: RequestUnion) -> Result<(), Status> {
        self.send(request);
        while !self
            .receive()
            .await?
            .is_some_and(|notice| notice.created || notice.canceled && notice.compact_revision == 0)
        {
        }
        Ok(())
    }

    /// Waits for progress up to `revision`, and takes the logs. etcd drops a progress request while a watch is behind,
    /// so the request is repeated.
    async fn catch_up(&mut self, revision: i64) -> Result<BTreeMap<i64, WatchLog>, Status> {
        for _ in 0..500 {
            self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            while let Ok(notice) =
                tokio::time::timeout(Duration::from_millis(20), self.receive()).await
            {
                if notice?.is_some_and(|it| {
                    !it.canceled && it.header.is_some_and(|it| it.revision == revision)
                }) {
                    return Ok(std::mem::take(&mut self.logs));
                }
            }
        }
        Err(Status::deadline_exceeded(format!("no progress up to revision {revision}")))
    }

    fn send(&self, request: RequestUnion) {
        assert!(
            self.requests.send(WatchRequest { request_union: Some(request) }).is_ok(),
            "the stream has ended"
        );
    }

    /// Logs a response, and returns it unless it has events.
    async fn receive(&mut self) -> Result<Option<WatchResponse>, Status> {
        let response =
            tokio::time::timeout(Duration::from_secs(30), self.responses.message()).await;
        let response =
            response.expect("a watch stream hangs")?.expect("a watch stream does not end");
        let WatchResponse { watch_id: id, created, canceled, .. } = response;
        if !response.events.is_empty() {
            self.logs.entry(id).or_default().events.extend(response.events);
            return Ok(None);
        }
        if response.compact_revision != 0 {
            // etcd keeps a compacted watch, and sends no progress, until the client cancels it. Only etcd confirms the
            // cancellation.
            self.send(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: id }));
        }
        if created || canceled && self.open.contains(&id) {
            self.logs
                .entry(id)
                .or_default()
                .notices
                .push(WatchResponse { header: None, ..response.clone() });
            self.open.retain(|open| *open != id);
            self.open.extend((!canceled).then_some(id));
        }
        Ok(Some(response))
    }
}
