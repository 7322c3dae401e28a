//! One member, over gRPC and JSON.

use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, WatchCancelRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use lessor_etcd::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use lessor_etcd::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use serde_json::json;
use test_support::ports::free_address;
use test_support::timing::{self, assert_timely};
use tokio::sync::mpsc::UnboundedSender;
use tonic::{Code, Status, Streaming};

use crate::client::Client;
use crate::process::{Server, eventually, is_renewed, within};

pub(crate) async fn watch(
    client: &Client,
    create: WatchCreateRequest,
) -> Result<(UnboundedSender<WatchRequest>, Streaming<WatchResponse>), Status> {
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (requests, mut responses) =
        client.stream::<_, WatchResponse>("etcdserverpb.Watch/Watch", request).await?;
    assert!(within(responses.message()).await?.unwrap().created);
    Ok((requests, responses))
}

pub(crate) fn prefix(prefix: &str) -> WatchCreateRequest {
    WatchCreateRequest {
        key: prefix.into(),
        range_end: format!("{prefix}~").into(),
        ..WatchCreateRequest::default()
    }
}

pub(crate) async fn next<T>(responses: &mut Streaming<T>) -> T {
    within(responses.message()).await.unwrap().unwrap()
}

#[tokio::test]
async fn leased_key_survives_kill() {
    let mut server = Server::start("").await;
    // On a slow machine the lease may expire before the put.
    let lease = timing::eventually("a leased key", async || {
        let lease = server.client.grant(2).await.ok()?;
        server.client.put("a", "1", lease).await.ok().map(|_| lease)
    })
    .await;
    server.signal("KILL").await;
    server.spawn().ready().await;
    let (_requests, mut events) =
        watch(&server.client, WatchCreateRequest { start_revision: 1, ..prefix("a") })
            .await
            .unwrap();
    let mut versions = Vec::new();
    while versions.len() < 2 {
        versions.extend(
            next(&mut events).await.events.into_iter().map(|event| event.kv.unwrap().version),
        );
    }
    assert_eq!((versions, server.client.renew(lease).await.unwrap()), (vec![1, 0], 0));
    assert!(server.signal("TERM").await.success());
    assert_eq!(within(events.message()).await.unwrap_err().code(), Code::Unavailable);
}

/// jetcd cancels its watch, and then only half-closes the stream.
#[tokio::test]
async fn half_closed_stream_ends_with_its_last_task() {
    let server = Server::start("").await;
    let (requests, mut cancelled) = watch(&server.client, prefix("a")).await.unwrap();
    let cancel = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 });
    requests.send(WatchRequest { request_union: Some(cancel) }).unwrap();
    drop(requests);
    let (_, mut watching) = watch(&server.client, prefix("a")).await.unwrap();
    assert!(next(&mut cancelled).await.canceled);
    assert_eq!(within(cancelled.message()).await.unwrap(), None);
    crate::cluster::put(&server, "a", "", 0).await;
    assert_eq!(next(&mut watching).await.events.len(), 1);

    let renew = LeaseKeepAliveRequest { id: 7 };
    let stream = server
        .client
        .stream::<_, LeaseKeepAliveResponse>("etcdserverpb.Lease/LeaseKeepAlive", renew);
    let (_, mut renewed) = stream.await.unwrap();
    assert_eq!(next(&mut renewed).await.id, 7);
    assert_eq!(within(renewed.message()).await.unwrap(), None);
}

/// The fixture put `a` twice and `b` under lease 7, deleted `a`, and compacted at 3. It was then killed.
#[tokio::test]
async fn open_format_1_store() {
    let mut server =
        Server::new("http", &format!("--listen-peer-urls http://{} --data-dir .", free_address()));
    let mut fixture =
        flate2::read::GzDecoder::new(&include_bytes!("../fixtures/store-1.redb.gz")[..]);
    std::io::copy(
        &mut fixture,
        &mut std::fs::File::create(server.directory.path().join("lessor.redb")).unwrap(),
    )
    .unwrap();
    server.spawn().ready().await;
    let all = |revision| format!(r#"{{"key":"AA==","range_end":"AA==","revision":{revision}}}"#);
    let a = json!({ "key": "YQ==", "create_revision": "2", "mod_revision": "3", "version": "2", "value": "Mg==" });
    let b = json!({ "key": "Yg==", "create_revision": "4", "mod_revision": "4", "version": "1", "value": "Mw==", "lease": "7" });
    assert_eq!(server.post("kv/range", &all(2)).await.1["code"], 11);
    assert_eq!(server.post("kv/range", &all(4)).await.1["kvs"], json!([a, b]));
    assert_eq!(server.post("kv/range", &all(0)).await.1["kvs"], json!([b]));
    assert!(is_renewed(server.client.renew(7).await.unwrap(), 3_600));
}

#[tokio::test]
async fn gateway_matches_etcd() {
    let monitor = free_address();
    let server = Server::start(&format!("--listen-metrics-urls http://{monitor}")).await;
    let (status, granted) =
        server.post("lease/grant", r#"{"TTL":"3000","ID":-5,"unknown":1}"#).await;
    assert_eq!((status, &granted["ID"], &granted["TTL"]), (200, &json!("-5"), &json!("3000")));
    assert_eq!(
        server.post("kv/put", r#"{"key":"YQ==","lease":"-5"}"#).await.1["header"]["revision"],
        "2"
    );
    let renewed = server.post("lease/keepalive", r#"{"ID":-5}"#).await.1;
    assert!(is_renewed(renewed["result"]["TTL"].as_str().unwrap().parse().unwrap(), 3_000));
    assert_eq!(
        server.post("kv/lease/timetolive", r#"{"ID":-5,"keys":true}"#).await.1["keys"],
        json!(["YQ=="])
    );
    assert_eq!(server.post("lease/leases", "").await.1["leases"], json!([{ "ID": "-5" }]));
    let members = server.post("cluster/member/list", "{}").await.1;
    assert_eq!(members["members"][0]["clientURLs"], json!([format!("http://{}", server.address)]));
    let text = "etcdserver: requested lease not found";
    assert_eq!(
        server.post("lease/revoke", r#"{"ID":9}"#).await,
        (404, json!({ "code": 5, "error": text, "message": text }))
    );
    assert_eq!(server.post("auth/enable", "{}").await.0, 501);
    assert_eq!(
        server
            .client
            .call::<_, ()>("etcdserverpb.Maintenance/Downgrade", ())
            .await
            .unwrap_err()
            .code(),
        Code::Unimplemented
    );
    assert!(server.http("GET /version", "").await.1.contains(r#""etcdcluster":"3.5.0""#));
    assert!(server.http("GET /metrics", "").await.1.contains("\nlessor_server_keys 1\n"));
    let monitored = async |request| {
        crate::process::http(tokio::net::TcpStream::connect(&monitor).await.unwrap(), request, "")
            .await
    };
    assert_eq!(monitored("POST /v3/lease/leases").await.unwrap().0, 404);
    eventually(async || monitored("GET /health").await.unwrap().0 == 200).await;
}

#[tokio::test]
async fn lock_skips_cancelled_waiter() {
    let server = Server::start("").await;
    let mut waiters = Vec::new();
    for queued in 1..=3 {
        let client = server.client.clone();
        let request = LockRequest { name: "l".into(), lease: 0 };
        waiters.push(tokio::spawn(async move {
            client.call::<_, LockResponse>("v3lockpb.Lock/Lock", request).await
        }));
        eventually(async || server.client.count("l/").await == queued).await;
    }
    let [first, second, third] = <[_; 3]>::try_from(waiters).unwrap();
    second.abort();
    eventually(async || server.client.count("l/").await == 2).await;
    assert!(!third.is_finished());
    let key = within(first).await.unwrap().unwrap().key;
    let unlocked: UnlockResponse =
        server.client.call("v3lockpb.Lock/Unlock", UnlockRequest { key }).await.unwrap();
    assert_eq!(within(third).await.unwrap().unwrap().header, unlocked.header);
}

#[tokio::test]
async fn observe_leaders_and_values() {
    let server = Server::start("").await;
    let client = &server.client;
    let (_requests, mut leaders) = client
        .stream::<_, LeaderResponse>(
            "v3electionpb.Election/Observe",
            LeaderRequest { name: "e".into() },
        )
        .await
        .unwrap();
    let campaign = async |value: &str| {
        let request = CampaignRequest { name: "e".into(), lease: 0, value: value.into() };
        client
            .call::<_, CampaignResponse>("v3electionpb.Election/Campaign", request)
            .await
            .unwrap()
            .leader
    };
    let leader = campaign("a").await;
    assert_eq!(next(&mut leaders).await.kv.unwrap().value, b"a");
    let proclaim = || {
        client.call::<_, ProclaimResponse>(
            "v3electionpb.Election/Proclaim",
            ProclaimRequest { leader: leader.clone(), value: "b".into() },
        )
    };
    proclaim().await.unwrap();
    let resign = client.call::<_, ResignResponse>(
        "v3electionpb.Election/Resign",
        ResignRequest { leader: leader.clone() },
    );
    within(async { tokio::join!(campaign("c"), resign) }).await.1.unwrap();
    assert_eq!(
        [next(&mut leaders).await, next(&mut leaders).await].map(|it| it.kv.unwrap().value),
        [b"b", b"c"]
    );
    assert_eq!(proclaim().await.unwrap_err().message(), "election: not leader");
}

#[tokio::test]
async fn shutdown_dequeues_waiters() {
    let mut server = Server::start("").await;
    let lock = |client: Client| async move {
        client
            .call::<_, LockResponse>(
                "v3lockpb.Lock/Lock",
                LockRequest { name: "l".into(), lease: 0 },
            )
            .await
    };
    lock(server.client.clone()).await.unwrap();
    let waiter = tokio::spawn(lock(server.client.clone()));
    eventually(async || server.client.count("l/").await == 2).await;
    server.signal("TERM").await;
    assert_eq!(waiter.await.unwrap().unwrap_err().code(), Code::Unavailable);
    server.spawn().ready().await;
    // At shutdown the server waits only a limited time for its waiters to leave the queue.
    assert_timely(server.client.count("l/").await == 1, "the waiter's key is still there");
}
