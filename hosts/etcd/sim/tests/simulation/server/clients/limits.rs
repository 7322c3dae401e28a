//! Fills each limit of an idle server that the seed has made small. The server must admit exactly up to the limit,
//! which also shows that the run has leaked no capacity. Each probe returns `None` if its connection fails.

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response};
use hyper::body::Incoming;
use lessor::MemberId;
use lessor_etcd::proto::etcdserverpb::request_op::Request as Operation;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, WatchCreateRequest, WatchRequest,
};
use lessor_server::internal::knobs::{
    MAX_ADMIN_CALLS, MAX_CALLS, MAX_RECEIVED_BYTES, MAX_TOTAL_UNSENT_BYTES, MAX_UNSENT_BYTES,
    STALL_MILLIS,
};
use prost::Message as _;
use tokio::sync::oneshot;
use tonic::Code;
use tonic::body::Body;

use crate::server::api::WATCH;
use crate::server::client::Client;
use crate::server::connection::Connection;
use crate::server::front::{Route, body, frame, grpc_request, is_shed};
use crate::server::property::Property::Limits;

const RANGE: &str = "etcdserverpb.KV/Range";
const PUT: &str = "etcdserverpb.KV/Put";
const DELETE: &str = "etcdserverpb.KV/DeleteRange";
const TXN: &str = "etcdserverpb.KV/Txn";

/// A request whose body does not end until this is dropped.
struct Held {
    _response: LocalBoxFuture<'static, Option<Response<Incoming>>>,
    _open: oneshot::Sender<()>,
}

impl Held {
    fn new(
        connection: &Connection<'_>,
        request: impl FnOnce(BoxStream<'static, Vec<u8>>) -> Request<Body>,
    ) -> Self {
        let (_open, closed) = oneshot::channel();
        let rest = stream::once(closed).filter_map(async |_| None).boxed();
        Self { _response: connection.api.send(request(rest), Route::Http2), _open }
    }
}

pub(super) async fn probe(client: &Client, member: MemberId) -> Option<()> {
    match client.below(3) {
        0 => calls(&Connection::open(client, member).await).await,
        1 => received_bytes(client, member).await,
        _ => unsent_bytes(client, member).await,
    }
}

/// A class of calls at its limit refuses further calls of that class, and no others.
async fn calls(connection: &Connection<'_>) -> Option<()> {
    let streams = connection.api.server.flags.max_streams;
    let classes = [
        (RANGE, MAX_CALLS.get(), Code::ResourceExhausted),
        (DELETE, MAX_CALLS.get(), Code::ResourceExhausted),
        ("grpc.health.v1.Health/Check", MAX_ADMIN_CALLS.get(), Code::ResourceExhausted),
        ("v3lockpb.Lock/Lock", streams, Code::Unavailable),
        ("etcdserverpb.Lease/LeaseKeepAlive", streams, Code::Unavailable),
    ];
    let mut held = Vec::<Held>::new();
    for (path, limit, code) in classes.into_iter().filter(|(_, limit, _)| *limit <= 16) {
        for (count, refusal) in [(limit - 1, None), (1, Some(code))] {
            let hold = |_| Held::new(connection, |rest| grpc_request(path, rest));
            held.extend((0..count).map(hold));
            reach(connection, "calls", held.len()).await?;
            expect(connection, path, Vec::new(), refusal).await?;
        }
    }
    Some(())
}

/// One connection may use half of a class's budget of received bytes.
async fn received_bytes(client: &Client, member: MemberId) -> Option<()> {
    let half = MAX_RECEIVED_BYTES.get() / 2;
    let mut held = Vec::<Held>::new();
    let mut connection = Connection::open(client, member).await;
    if half > 1 << 15 || MAX_CALLS.get() < 4 || !connection.api.server.flags.serves_json {
        return Some(());
    }
    for count in [1, 2] {
        expect(&connection, RANGE, frame(&[]), None).await?;
        // White space before a request counts towards no other limit.
        held.push(Held::new(&connection, |rest| {
            let chunks = stream::iter([vec![b' '; half]]).chain(rest);
            Request::post("http://member/v3/kv/range").body(body(chunks)).unwrap()
        }));
        reach(&connection, "received bytes", count * half).await?;
        expect(&connection, RANGE, frame(&[]), Some(Code::ResourceExhausted)).await?;
        expect(&connection, DELETE, frame(&[]), None).await?;
        connection = Connection::open(client, member).await;
    }
    expect(&connection, RANGE, frame(&[]), Some(Code::ResourceExhausted)).await
}

/// A connection that does not read its responses gets no more keys or events, and is eventually closed.
async fn unsent_bytes(client: &Client, member: MemberId) -> Option<()> {
    let limit = MAX_UNSENT_BYTES.get().min(MAX_TOTAL_UNSENT_BYTES.get());
    if limit > 1_024 {
        return Some(());
    }
    let connection = Connection::try_open(client, member, 1).await?;
    let mut unread = Vec::new();
    // These requests have empty keys, so they change nothing, and their errors do not count as unsent bytes.
    let put = |prev_kv| PutRequest { prev_kv, ..PutRequest::default() };
    let delete = |prev_kv| DeleteRangeRequest { prev_kv, ..DeleteRangeRequest::default() };
    let txn = |operations: Vec<Operation>| {
        let failure = operations.into_iter().map(Into::into).collect();
        (TXN, TxnRequest { failure, ..TxnRequest::default() }.encode_to_vec())
    };
    let writes = |returns_keys: bool| {
        let read =
            Vec::from_iter(returns_keys.then(|| Operation::RequestRange(RangeRequest::default())));
        [
            (PUT, put(returns_keys).encode_to_vec()),
            (DELETE, delete(returns_keys).encode_to_vec()),
            txn(vec![Operation::RequestPut(put(returns_keys))]),
            txn(vec![Operation::RequestDeleteRange(delete(returns_keys))]),
            txn([read, vec![Operation::RequestPut(put(false))]].concat()),
        ]
    };
    let write = async |returns_keys: bool, refusal| {
        let (path, message) = client.pick(&writes(returns_keys));
        expect(&connection, path, frame(&message), refusal).await
    };
    let mut unsent = 0;
    while unsent < limit {
        write(true, None).await?;
        let request = Request::get("http://member/version").body(Body::empty()).unwrap();
        let response = connection.api.send(request, Route::Http2).await?;
        unsent += response.headers()["content-length"].to_str().unwrap().parse::<usize>().unwrap();
        unread.push(response);
        reach(&connection, "unsent bytes", unsent).await?;
    }
    write(true, Some(Code::Unavailable)).await?;
    write(false, None).await?;
    let create = RequestUnion::CreateRequest(WatchCreateRequest::default());
    let watch =
        stream::iter([frame(&WatchRequest { request_union: Some(create) }.encode_to_vec())]);
    unread.push(connection.api.send(grpc_request(WATCH.0, watch), Route::Http2).await?);
    client.process.sleep(Duration::from_millis(60)).await;
    let found = used(&connection, "unsent bytes");
    client.check(|_| {
        Limits
            .require(found <= unsent, || format!("a watch raises {unsent} unread bytes to {found}"))
    });
    let stall = Duration::from_millis(STALL_MILLIS.get() as u64);
    if stall < Duration::from_secs(1) {
        client.process.sleep(2 * stall).await;
        let open = used(&connection, "connections");
        client
            .check(|_| Limits.require(open == 0, || "a stalled connection stays open".to_owned()));
    }
    Some(())
}

async fn expect(
    connection: &Connection<'_>,
    path: &str,
    bytes: Vec<u8>,
    refusal: Option<Code>,
) -> Option<()> {
    let status = connection.api.status_of(path, bytes).await?;
    let is_right = is_shed(&status).then(|| status.code()) == refusal;
    let load = connection.api.server.load.busy();
    connection.client.check(|_| {
        Limits.require(is_right, || {
            format!("with {load:?}, {path} should be refused by {refusal:?}, but got {status}")
        })
    });
    Some(())
}

/// Waits until the requests that were sent have arrived.
async fn reach(connection: &Connection<'_>, resource: &str, amount: usize) -> Option<()> {
    let client = connection.client;
    let arrived = async {
        while used(connection, resource) != amount {
            client.process.sleep(Duration::from_millis(5)).await;
        }
    };
    client.executor().timeout(Duration::from_secs(1), arrived).await
}

fn used(connection: &Connection<'_>, resource: &str) -> usize {
    let busy = connection.api.server.load.busy();
    busy.into_iter().find(|(name, _)| *name == resource).map_or(0, |(_, amount)| amount)
}
