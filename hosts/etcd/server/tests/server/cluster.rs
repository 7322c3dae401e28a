//! Three members, and their administration by `lessor-raft`.

use std::time::Duration;

use futures_util::future::join_all;
use lessor::{LogIndex, MemberId};
use lessor_etcd::proto::etcdserverpb::{
    MemberListRequest, MemberListResponse, RangeRequest, RangeResponse, WatchCreateRequest,
};
use lessor_etcd::proto::v3lockpb::{LockRequest, LockResponse};
use lessor_raft::{Admin, Security};
use test_support::ports::free_address;
use test_support::timing::{self, assert_timely};
use tonic::Code;

use crate::process::{Server, eventually, is_renewed, served, within};
use crate::protocol::{next, prefix, watch};

const DAY: i64 = 86_400;

pub(crate) fn member(id: usize, peers: &[String], flags: &str) -> Server {
    let all =
        Vec::from_iter(peers.iter().zip(1..).map(|(address, id)| format!("{id}=http://{address}")))
            .join(",");
    Server::new("http", &format!("--name {id} --data-dir . --initial-cluster {all} {flags}"))
}

pub(crate) async fn three(flags: &str) -> (Vec<Server>, Vec<String>) {
    let peers = Vec::from_iter((0..3).map(|_| free_address()));
    let mut servers = Vec::from_iter((1..=3).map(|id| member(id, &peers, flags)));
    servers.iter_mut().for_each(|server| _ = server.spawn());
    for server in &mut servers {
        server.ready().await;
    }
    (servers, peers)
}

pub(crate) async fn leader(server: &Server) -> usize {
    let known = async || server.client.status().await.leader.checked_sub(1);
    usize::try_from(timing::eventually("a leader", known).await).unwrap()
}

pub(crate) async fn put(server: &Server, key: &str, value: &str, lease: i64) {
    served(async || server.client.put(key, value, lease).await).await.unwrap();
}

pub(crate) async fn listed(server: &Server) -> Vec<u64> {
    let request = MemberListRequest { linearizable: true };
    let list = served(async || {
        server
            .client
            .call::<_, MemberListResponse>("etcdserverpb.Cluster/MemberList", request)
            .await
    });
    list.await
        .unwrap()
        .members
        .iter()
        .filter(|it| !it.client_ur_ls.is_empty() && !it.is_learner)
        .map(|it| it.id)
        .collect()
}

#[tokio::test]
async fn leader_failover_and_quorum_loss() {
    let (mut servers, _) = three("").await;
    let first = leader(&servers[0]).await;
    let mut old = servers.remove(first);
    let lease = served(async || servers[0].client.grant(DAY).await).await.unwrap();
    let (_requests, mut events) =
        served(async || watch(&servers[1].client, prefix("a")).await).await.unwrap();
    assert_timely(old.signal("TERM").await.success(), "the leader did not stop in time");
    let renewed = servers[0].client.renew(lease).await;
    assert_timely(
        renewed.as_ref().is_ok_and(|ttl| is_renewed(*ttl, DAY)),
        format_args!("after the handover: {renewed:?}"),
    );
    put(&servers[0], "a", "1", lease).await;
    let event = next(&mut events).await.events.remove(0).kv.unwrap();
    assert_eq!((event.version, servers[1].client.count("a").await), (1, 1));

    servers[1].signal("KILL").await;
    assert_eq!(within(servers[0].client.renew(lease)).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(servers[0].post("lease/keepalive", &format!(r#"{{"ID":{lease}}}"#)).await.0, 503);
    assert_eq!(servers[0].http("GET /health", "").await.0, 503);
    old.spawn().ready().await;
    let renewed = served(async || old.client.renew(lease).await).await.unwrap();
    assert!(old.client.count("a").await == 1 && is_renewed(renewed, DAY));
}

#[tokio::test]
async fn replace_and_restore_members() {
    let (mut servers, mut peers) = three("").await;
    put(&servers[0], "a", "1", 0).await;
    put(&servers[0], "a", "2", 0).await;
    // Member 1 is promoted before each membership change, since the leader may change at any time.
    let admin = Admin::new(&Security::None, "leases", MemberId(1), &peers[0]);

    peers.push(free_address());
    let mut joiner = member(4, &peers, "--initial-cluster-state existing");
    joiner.spawn();
    eventually(async || admin.promote().await.is_ok() && admin.add(MemberId(4)).await.is_ok())
        .await;
    joiner.ready().await;
    let (_requests, mut events) = served(async || {
        watch(&joiner.client, WatchCreateRequest { start_revision: 2, ..prefix("a") }).await
    })
    .await
    .unwrap();
    let history = next(&mut events).await.events.into_iter().map(|event| event.kv.unwrap().version);
    assert_eq!(Vec::from_iter(history.take(2)), [1, 2], "the snapshot has the history");
    eventually(async || admin.promote().await.is_ok() && admin.remove(MemberId(2)).await.is_ok())
        .await;
    assert_eq!(servers[1].exit().await.code(), Some(1));
    eventually(async || listed(&joiner).await == [1, 3, 4]).await;

    let mut restored = member(1, &[free_address()], "");
    let backup = joiner.directory.path().join("backup");
    eventually(async || admin.backup(&backup).await.is_ok()).await;
    lessor_raft::restore(
        backup,
        restored.directory.path().join("lessor.redb"),
        LogIndex(1 << 40),
        |store| store,
    )
    .unwrap();
    let last = served(async || joiner.client.put("later", "", 0).await)
        .await
        .unwrap()
        .header
        .unwrap()
        .revision;
    restored.spawn().ready().await;
    assert_revisions_rise(&restored, last).await;
    assert_eq!((restored.client.count("a").await, listed(&restored).await), (1, vec![1]));

    // The joiner is killed, so that its log has entries that its tables lack.
    put(&joiner, "ab", "1", 0).await;
    assert_eq!(joiner.client.count("a").await, 2);
    joiner.signal("KILL").await;
    let flags = format!(
        "--name 4 --data-dir . --force-new-cluster --listen-peer-urls http://{}",
        free_address()
    );
    joiner.respawn(&flags).ready().await;
    assert_revisions_rise(&joiner, last + 100).await;
    assert_eq!((joiner.client.count("a").await, listed(&joiner).await), (2, vec![4]));
    joiner.signal("TERM").await;
    assert_eq!(joiner.spawn().exit().await.code(), Some(2), "the flag was left in place");
}

/// `last` is a revision that the old cluster has reached.
pub(crate) async fn assert_revisions_rise(server: &Server, last: i64) {
    let written = served(async || server.client.put("z", "", 0).await).await.unwrap();
    assert!(written.header.unwrap().revision > last);
    let resumed = WatchCreateRequest { start_revision: last + 1, ..prefix("quiet") };
    let (_requests, mut events) =
        served(async || watch(&server.client, resumed.clone()).await).await.unwrap();
    assert!(next(&mut events).await.compact_revision > last);
}

#[tokio::test]
async fn last_member_reads_own_writes() {
    let (mut servers, _) = three("").await;
    let last = servers.remove((leader(&servers[0]).await + 1) % 3);
    for key in 0..50 {
        put(&last, &format!("a{key}"), "", 0).await;
    }
    for server in &servers {
        server.send("KILL").await;
    }
    let key = "a".into();
    let range_end = "b".into();
    let read = RangeRequest { key, range_end, serializable: true, ..Default::default() };
    let read = last.client.call::<_, RangeResponse>("etcdserverpb.KV/Range", read).await;
    // On a busy machine the last write may have been acknowledged before this member applied it.
    assert_timely(
        read.is_ok() && watch(&last.client, prefix("a")).await.is_ok(),
        format_args!("{read:?}"),
    );
    assert!(read.ok().is_none_or(|read| read.count == 50));
    eventually(async || last.http("GET /health", "").await.0 == 503).await;
    assert_eq!(last.http("GET /health?exclude=NOSPACE&serializable=true", "").await.0, 200);
}

#[tokio::test]
async fn cluster_token_mismatch_exits() {
    let (mut servers, peers) = three("--initial-cluster-token right").await;
    servers[2].signal("TERM").await;
    *servers[2].arguments.last_mut().unwrap() = "wrong".to_owned();
    let peers = [peers, vec![free_address()]].concat();
    servers.push(member(
        4,
        &peers,
        "--initial-cluster-state existing --initial-cluster-token wrong",
    ));
    for server in &mut servers[2..] {
        assert_eq!(server.spawn().exit().await.code(), Some(2));
        let message = server.logged("--initial-cluster-token").await;
        assert!(message.contains("\"right\"") && message.contains("\"wrong\""), "{message}");
    }
    put(&servers[0], "a", "", 0).await;
}

#[tokio::test]
async fn idle_watch_resumes_after_compaction() {
    let mut server = Server::start("--auto-compaction-retention 200ms").await;
    for key in ["quiet", "a", "b", "a"] {
        put(&server, key, "", 0).await;
    }
    assert_eq!(server.post("kv/deleterange", r#"{"key":"Yg=="}"#).await.0, 200);
    put(&server, "a", "", 0).await;
    eventually(async || {
        server.post("kv/range", r#"{"key":"YQ==","revision":6}"#).await.1["code"] == 11
    })
    .await;
    server.signal("KILL").await;
    server.spawn().ready().await;
    let resume = async |key| {
        let request = WatchCreateRequest { start_revision: 3, ..prefix(key) };
        served(async || watch(&server.client, request.clone()).await).await.unwrap()
    };
    let mut quiet = resume("quiet").await;
    let mut deleted = resume("b").await;
    put(&server, "quiet", "", 0).await;
    assert_eq!(next(&mut quiet.1).await.events.len(), 1);
    assert!(next(&mut deleted.1).await.compact_revision >= 7);
}

/// With the short hang the leader keeps its term, and with the long one the writes' outcome is unknown to it.
#[tokio::test]
async fn locks_that_time_out_at_hung_followers_are_free() {
    let (servers, _) = three("").await;
    let lease = served(async || servers[0].client.grant(DAY).await).await.unwrap();
    for (name, millis) in [("short", 200), ("long", 1_500)] {
        let at = leader(&servers[0]).await;
        let signal = async |name| {
            for follower in (0..3).filter(|other| *other != at) {
                servers[follower].send(name).await;
            }
        };
        signal("STOP").await;
        let request = LockRequest { name: name.into(), lease };
        let lock =
            || servers[at].client.call::<_, LockResponse>("v3lockpb.Lock/Lock", request.clone());
        let calls = [(); 2].map(|()| tokio::time::timeout(Duration::from_millis(millis), lock()));
        assert!(join_all(calls).await.iter().all(|result| !matches!(result, Ok(Ok(_)))));
        // The server has seen both cancellations once it responds to a later call on their connection.
        servers[at].client.status().await;
        signal("CONT").await;
        put(&servers[at], "barrier", "", 0).await;
        eventually(async || servers[at].client.count(name).await == 0).await;
    }
}
