//! Bad input and load. A bystander's lease must survive all of it.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt as _};
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::request_op::Request as Operation;
use lessor_etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, WatchCreateRequest,
};
use test_support::timing::assert_timely;
use tokio::net::TcpStream;
use tonic::Code;

use crate::client::Client;
use crate::process::{Server, eventually, http, is_renewed, served};
use crate::protocol::{next, prefix, watch};

/// Runs `abuse` while another client keeps a short lease alive.
async fn beside_a_lease(server: &Server, abuse: impl Future<Output = ()>) {
    let bystander = Client::new(&format!("http://{}", server.address));
    let lease = served(async || bystander.grant(5).await).await.unwrap();
    let renews = async {
        while bystander.renew(lease).await.is_ok_and(|ttl| ttl > 0) {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        assert_timely(false, "a renew of the bystander has failed");
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = renews => {}
        () = abuse => {}
    }
    let renewed = bystander.renew(lease).await;
    assert_timely(
        matches!(renewed, Ok(5)),
        format_args!("the bystander's last renew: {renewed:?}"),
    );
}

#[tokio::test]
async fn malformed_and_oversized_requests() {
    let server = Server::start("").await;
    beside_a_lease(&server, async {
        let deep = format!(
            "{}{{}}{}",
            r#"{"success":[{"request_txn":"#.repeat(10_000),
            "}]}".repeat(10_000)
        );
        for body in [
            "[]",
            "}",
            r#"{"compare":"#,
            r#"{"compare":7}"#,
            r#"{"compare":[{"key":"*"}]}"#,
            "{\0}",
            &deep,
        ] {
            let (status, error) = server.post("kv/txn", body).await;
            assert_eq!((status, &error["code"]), (400, &3.into()), "{error}");
        }
        // A wrapped string is field 1, which a transaction reads as a message.
        for method in
            ["etcdserverpb.KV/Txn", "etcdserverpb.Watch/Watch", "etcdserverpb.Lease/LeaseKeepAlive"]
        {
            assert_eq!(
                server.client.call::<_, ()>(method, vec![0xff_u8; 9]).await.unwrap_err().code(),
                Code::InvalidArgument
            );
        }
        let put = async |bytes| server.client.put("a", vec![0; bytes], 0).await.map(drop);
        put((3 << 19) - 100).await.unwrap();
        assert_eq!(put(3 << 19).await.unwrap_err().message(), "etcdserver: request is too large");
        assert_eq!(put(3 << 20).await.unwrap_err().code(), Code::ResourceExhausted);
    })
    .await;
}

#[tokio::test]
async fn stalled_watcher_is_compacted() {
    let server = Server::start("--quota-backend-bytes 16777216").await;
    let (_requests, mut events) =
        watch(&Client::new(&format!("http://{}", server.address)), prefix("a")).await.unwrap();
    beside_a_lease(&server, async {
        for _ in 0..200 {
            served(async || server.client.put("a", vec![0; 200_000], 0).await).await.unwrap();
        }
    })
    .await;
    assert!(server.client.status().await.db_size_in_use < 2 << 20);
    while next(&mut events).await.compact_revision == 0 {}
}

#[tokio::test]
async fn backpressure_is_per_connection() {
    let server = Server::start("").await;
    let [stalled, other] = [(); 2].map(|()| Client::new(&format!("http://{}", server.address)));
    for key in ["a0", "a1", "a2", "a3", "a4", "a5", "a6", "a7", "b"] {
        served(async || other.put(key, vec![0; 1 << 20], 0).await).await.unwrap();
    }
    let range = RangeRequest { key: "a".into(), range_end: "b".into(), ..Default::default() };
    let mut unread = Vec::new();
    while let Ok(response) =
        stalled.stream::<_, RangeResponse>("etcdserverpb.KV/Range", range.clone()).await
    {
        unread.push(response);
        assert!(unread.len() < 20, "the connection has no budget");
    }
    let replace = |value: &str| PutRequest {
        key: "b".into(),
        value: value.into(),
        prev_kv: true,
        ..Default::default()
    };
    let refused = stalled.call::<_, PutResponse>("etcdserverpb.KV/Put", replace("refused")).await;
    // If the machine is slow, the connection is closed by now, and the client has a new one.
    assert_timely(refused.is_err(), "a write was admitted");
    let put = async || other.call::<_, PutResponse>("etcdserverpb.KV/Put", replace("other")).await;
    let previous = served(put).await.unwrap().prev_kv.unwrap();
    assert_eq!(previous.value == b"refused", refused.is_ok());
    let read = served(async || {
        other.call::<_, RangeResponse>("etcdserverpb.KV/Range", range.clone()).await
    })
    .await;
    assert_eq!(read.unwrap().kvs.len(), 8);
    server.logged("does not read its responses").await;
}

#[tokio::test]
async fn large_revoke_is_one_revision() {
    let server = Server::start("").await;
    let client = &server.client;
    let id = server.client.grant(86_400).await.unwrap();
    let put = |key: u32| {
        Request::RequestPut(PutRequest {
            key: format!("k{key}").into(),
            lease: id,
            ..Default::default()
        })
    };
    let txn = |batch: u32| TxnRequest {
        success: (0..100).map(|key| put(batch * 100 + key).into()).collect(),
        ..Default::default()
    };
    let write = async |batch| {
        served(async || client.call::<_, ()>("etcdserverpb.KV/Txn", txn(batch)).await)
            .await
            .unwrap();
    };
    stream::iter(0..1_000).for_each_concurrent(50, write).await;
    assert_eq!(client.count("k").await, 100_000);
    let before = client.status().await.header.unwrap().revision;
    // A commit that takes too long ends a watch, which then resumes.
    let fragments = async || {
        let create =
            WatchCreateRequest { fragment: true, start_revision: before + 1, ..prefix("k") };
        let (_requests, mut events) = watch(client, create).await?;
        Ok((events.message().await?.unwrap(), events.message().await?.unwrap()))
    };
    beside_a_lease(&server, async {
        let revoke = LeaseRevokeRequest { id };
        let revoke = client.call::<_, ()>("etcdserverpb.Lease/LeaseRevoke", revoke);
        let (fragments, revoked) = tokio::join!(biased; served(fragments), revoke);
        assert_timely(revoked.is_ok(), format_args!("{revoked:?}"));
        let (first, last) = fragments.unwrap();
        assert_eq!(
            (first.fragment, last.fragment, first.events.len() + last.events.len()),
            (true, false, 100_000)
        );
        assert_eq!((client.count("k").await, last.header.unwrap().revision), (0, before + 1));
    })
    .await;
}

#[tokio::test]
async fn renew_and_delete_over_quota() {
    let server = Server::start("--quota-backend-bytes 1048576").await;
    beside_a_lease(&server, async {
        server.client.put("a", vec![0; 900_000], 0).await.unwrap();
        let put = || server.client.put("b", vec![0; 100_000], 0);
        assert_eq!(put().await.unwrap_err().message(), "etcdserver: mvcc: database space exceeded");
        assert_eq!(server.post("maintenance/alarm", "{}").await.1["alarms"][0]["alarm"], "NOSPACE");
        assert_eq!(server.post("kv/deleterange", r#"{"key":"YQ=="}"#).await.1["deleted"], "1");
        put().await.unwrap();
        assert!(server.post("maintenance/alarm", "{}").await.1["alarms"].is_null());
    })
    .await;
}

#[tokio::test]
async fn quota_alert_fires() {
    const QUOTA: u32 = 32 << 20;
    let server = Server::start(&format!("--quota-backend-bytes {QUOTA} --max-txn-ops 1000")).await;
    // The expression of `etcdDatabaseQuotaLowSpace`.
    let fires = async || {
        let text = server.http("GET /metrics", "").await.1;
        let value =
            |name| text.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
        Some(
            value("etcd_mvcc_db_total_size_in_bytes ")?
                / value("etcd_server_quota_backend_bytes ")?
                > 0.95,
        )
    };
    // Small keys take more memory than disk, so the file stays below the quota.
    let fill = async |batch: u32| {
        let put =
            |key| PutRequest { key: format!("{batch:03}{key:03}").into(), ..Default::default() };
        let success = (0..1_000).map(|key| Operation::RequestPut(put(key)).into()).collect();
        let txn = TxnRequest { success, ..Default::default() };
        served(async || server.client.call::<_, ()>("etcdserverpb.KV/Txn", txn.clone()).await)
            .await
            .unwrap();
    };
    let expect = async |expected| {
        let found = fires().await;
        test_support::timing::assert_timely(
            found == Some(expected),
            format_args!("the alert is {found:?}"),
        );
    };
    // There is room for 120 batches.
    for batch in 0..110 {
        fill(batch).await;
    }
    expect(false).await;
    for batch in 110..116 {
        fill(batch).await;
    }
    expect(true).await;
    let refused = served(async || server.client.put("a", vec![0; 1_500_000], 0).await).await;
    assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
    expect(true).await;
}

#[tokio::test]
async fn stream_and_connection_limits() {
    let server = Server::start("--max-streams 4 --max-connections 3").await;
    beside_a_lease(&server, async {
        let watches =
            join_all((0..4).map(|_| async { watch(&server.client, prefix("a")).await.unwrap() }))
                .await;
        assert_eq!(watch(&server.client, prefix("a")).await.unwrap_err().code(), Code::Unavailable);
        server.logged("raise --max-streams").await;
        drop(watches);
        eventually(async || watch(&server.client, prefix("a")).await.is_ok()).await;

        let connect = async || TcpStream::connect(&server.address).await.unwrap();
        let third = connect().await;
        assert_eq!(http(connect().await, "GET /version", "").await, None);
        server.logged("raise --max-connections").await;
        drop(third);
        eventually(async || http(connect().await, "GET /version", "").await.is_some()).await;
    })
    .await;
}

#[tokio::test]
async fn full_connection_is_reported() {
    let server = Server::start("--max-concurrent-streams 2").await;
    let _first = watch(&server.client, prefix("a")).await.unwrap();
    let metrics = async || server.http("GET /metrics", "").await.1;
    assert!(!metrics().await.contains("connections_full_total"));
    let _second = watch(&server.client, prefix("a")).await.unwrap();
    server.logged("a connection has 2 streams").await;
    assert!(metrics().await.contains("lessor_server_connections_full_total 1\n"));
}

/// etcd's Go client sends the renews that are due back to back, each in a frame of its own.
#[tokio::test]
async fn renew_burst_keeps_connection() {
    let server = Server::start("").await;
    let renew = LeaseKeepAliveRequest { id: server.client.grant(86_400).await.unwrap() };
    let stream = server
        .client
        .stream::<_, LeaseKeepAliveResponse>("etcdserverpb.Lease/LeaseKeepAlive", renew);
    let (renews, mut renewed) = stream.await.unwrap();
    server.send("STOP").await;
    for _ in 0..20_000 {
        renews.send(renew).unwrap();
        tokio::task::yield_now().await;
    }
    server.send("CONT").await;
    for _ in 0..=20_000 {
        assert!(is_renewed(next(&mut renewed).await.ttl, 86_400));
    }
}
