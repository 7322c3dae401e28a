//! Three members, and their administration by `lessor-raft`.

use lessor::{LogIndex, MemberId};
use lessor_etcd::proto::etcdserverpb::{MemberListRequest, MemberListResponse, WatchCreateRequest};
use lessor_raft::{Admin, Security};
use tonic::Code;

use crate::process::{Server, eventually, free_address, within};
use crate::protocol::{next, prefix, watch};

fn member(id: usize, peers: &[String], flags: &str) -> Server {
    let all =
        Vec::from_iter(peers.iter().zip(1..).map(|(address, id)| format!("{id}=http://{address}")))
            .join(",");
    Server::new("http", &format!("--name {id} --data-dir . --initial-cluster {all} {flags}"))
}

async fn three() -> (Vec<Server>, Vec<String>) {
    let peers = Vec::from_iter((0..3).map(|_| free_address()));
    let mut servers = Vec::from_iter((1..=3).map(|id| member(id, &peers, "")));
    servers.iter_mut().for_each(|server| _ = server.spawn());
    for server in &mut servers {
        server.ready().await;
    }
    (servers, peers)
}

async fn leader(server: &Server) -> usize {
    eventually(async || server.client.status().await.leader != 0).await;
    usize::try_from(server.client.status().await.leader).unwrap() - 1
}

async fn listed(server: &Server) -> Vec<u64> {
    let list = server.client.call::<_, MemberListResponse>(
        "etcdserverpb.Cluster/MemberList",
        MemberListRequest { linearizable: true },
    );
    list.await
        .unwrap()
        .members
        .iter()
        .filter(|it| !it.client_ur_ls.is_empty() && !it.is_learner)
        .map(|it| it.id)
        .collect()
}

#[tokio::test]
async fn leases_and_watches_outlive_the_leader_and_no_quorum_is_unavailable() {
    let (mut servers, _) = three().await;
    let first = leader(&servers[0]).await;
    let mut old = servers.remove(first);
    let lease = servers[0].client.grant(30).await.unwrap();
    let (_requests, mut events) = watch(&servers[1].client, prefix("a")).await.unwrap();
    assert!(old.signal("TERM").await.success());
    assert_eq!(servers[0].client.renew(lease).await.unwrap(), 30);
    servers[0].client.put("a", "1", lease).await.unwrap();
    assert_eq!((next(&mut events).await.events.len(), servers[1].client.count("a").await), (1, 1));

    servers[1].signal("KILL").await;
    assert_eq!(within(servers[0].client.renew(lease)).await.unwrap_err().code(), Code::Unavailable);
    assert_eq!(servers[0].post("lease/keepalive", &format!(r#"{{"ID":{lease}}}"#)).await.0, 503);
    assert_eq!(servers[0].http("GET /health", "").await.0, 503);
    old.spawn().ready().await;
    assert_eq!((old.client.count("a").await, old.client.renew(lease).await.unwrap()), (1, 30));
}

#[tokio::test]
async fn members_are_replaced_and_restored() {
    let (mut servers, mut peers) = three().await;
    servers[0].client.put("a", "1", 0).await.unwrap();
    servers[0].client.put("a", "2", 0).await.unwrap();
    let leader = leader(&servers[0]).await;
    let admin = Admin::new(&Security::None, "leases", MemberId(leader as u64 + 1), &peers[leader]);

    peers.push(free_address());
    let mut joiner = member(4, &peers, "--initial-cluster-state existing");
    joiner.spawn();
    within(admin.add(MemberId(4))).await.unwrap();
    joiner.ready().await;
    let (_requests, mut events) =
        watch(&joiner.client, WatchCreateRequest { start_revision: 2, ..prefix("a") })
            .await
            .unwrap();
    assert_eq!(next(&mut events).await.events.len(), 2, "the snapshot has the history");
    let removed = (leader + 1) % 3;
    within(admin.remove(MemberId(removed as u64 + 1))).await.unwrap();
    assert_eq!(servers[removed].exit().await.code(), Some(1));
    let expected = Vec::from_iter((1..=4).filter(|id| *id != removed as u64 + 1));
    eventually(async || listed(&joiner).await == expected).await;

    let (mut restored, backup) =
        (member(1, &[free_address()], ""), joiner.directory.path().join("backup"));
    admin.backup(&backup).await.unwrap();
    lessor_raft::restore(
        backup,
        restored.directory.path().join("lessor.redb"),
        LogIndex(1 << 40),
        |store| store,
    )
    .unwrap();
    restored.spawn().ready().await;
    assert_eq!((restored.client.count("a").await, listed(&restored).await), (1, vec![1]));

    // Killed, so that its log has entries that its tables lack.
    joiner.client.put("ab", "1", 0).await.unwrap();
    assert_eq!(joiner.client.count("a").await, 2);
    joiner.signal("KILL").await;
    let flags = format!(
        "--name 4 --data-dir . --force-new-cluster --listen-peer-urls http://{}",
        free_address()
    );
    joiner.arguments.splice(2.., flags.split(' ').map(Into::into));
    joiner.spawn().ready().await;
    assert_eq!((joiner.client.count("a").await, listed(&joiner).await), (2, vec![4]));
    joiner.signal("TERM").await;
    assert_eq!(joiner.spawn().exit().await.code(), Some(2), "the flag was left in place");
}
