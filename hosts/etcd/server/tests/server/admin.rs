//! The administrative RPCs that `etcdctl` sends to a cluster.

use lessor::LogIndex;
use lessor_etcd::proto::etcdserverpb::{
    HashKvRequest, HashKvResponse, MemberAddRequest, MemberAddResponse, MemberRemoveRequest,
    MoveLeaderRequest, SnapshotRequest, SnapshotResponse,
};
use test_support::ports::free_address;
use tonic::Code;

use crate::cluster::{assert_revisions_rise, leader, listed, member, put, three};
use crate::process::{Server, eventually, is_renewed, served};

/// Removes a member. A retry after a timeout may find that the member is already removed.
async fn remove(server: &Server, id: u64) {
    let remove = async || {
        server
            .client
            .call::<_, ()>("etcdserverpb.Cluster/MemberRemove", MemberRemoveRequest { id })
            .await
    };
    let removed = served(remove).await.map_err(|status| status.code());
    assert!(matches!(removed, Ok(()) | Err(Code::NotFound)), "{removed:?}");
}

async fn add(server: &Server, address: &str) -> Result<MemberAddResponse, Code> {
    let request =
        MemberAddRequest { peer_ur_ls: vec![format!("http://{address}")], is_learner: false };
    let add = async || server.client.call("etcdserverpb.Cluster/MemberAdd", request.clone()).await;
    served(add).await.map_err(|status| status.code())
}

#[tokio::test]
async fn admin_api_requires_flag() {
    let server = Server::start("").await;
    for path in [
        "cluster/member/add",
        "cluster/member/remove",
        "maintenance/snapshot",
        "maintenance/defragment",
        "maintenance/transfer-leadership",
    ] {
        let (status, error) = server.post(path, "{}").await;
        assert!(
            status == 403 && error.to_string().contains("--enable-admin-api"),
            "{path}: {error}"
        );
    }
}

#[tokio::test]
async fn rejoin_after_disk_loss() {
    let (mut servers, peers) = three("--enable-admin-api").await;
    put(&servers[0], "a", "1", 0).await;
    assert_eq!(add(&servers[0], "nowhere").await, Err(Code::InvalidArgument));
    let mut lost = servers.remove(2);
    let mut id = 3;
    // The lost member keeps a founder's flags, as in a StatefulSet.
    for starts_first in [false, true] {
        assert_eq!(lost.client.count("a").await, 1);
        lost.signal("KILL").await;
        lost.directory = tempfile::tempdir().unwrap();
        assert_eq!(lost.spawn().exit().await.code(), Some(1));
        lost.logged(&format!("(ID {id}, in hexadecimal {id:x}) has lost its store")).await;
        assert_eq!(add(&servers[0], &peers[2]).await, Err(Code::FailedPrecondition));
        remove(&servers[1], id).await;
        eventually(async || listed(&servers[0]).await == [1, 2]).await;
        if starts_first {
            // If no peer responds at startup, the member tries its original ID, and leaves no store behind.
            for server in &servers {
                server.send("STOP").await;
            }
            lost.spawn().logged("member started").await;
            for server in &servers {
                server.send("CONT").await;
            }
            assert_eq!(lost.exit().await.code(), Some(1));
            lost.spawn().logged("member started").await;
        }
        let added = add(&servers[0], &peers[2]).await;
        if !starts_first {
            lost.spawn();
        }
        lost.ready().await;
        let earlier =
            std::mem::replace(&mut id, lost.client.status().await.header.unwrap().member_id);
        assert_ne!(id, earlier);
        assert!(
            added
                .ok()
                .is_none_or(|added| added.member.unwrap().id == id && added.members.len() == 3)
        );
        eventually(async || listed(&servers[0]).await == [1, 2, id]).await;
        lost.signal("TERM").await;
        lost.spawn().ready().await;
    }
    // The leader can be removed too, even by a request to itself.
    eventually(async || {
        move_leader(&lost, 1).await
            || move_leader(&servers[1], 1).await
            || move_leader(&servers[0], 1).await
    })
    .await;
    let _ = servers[0]
        .client
        .call::<_, ()>("etcdserverpb.Cluster/MemberRemove", MemberRemoveRequest { id: 1 })
        .await;
    assert_eq!(servers[0].exit().await.code(), Some(1));
    eventually(async || listed(&lost).await == [2, id]).await;
}

async fn move_leader(server: &Server, target_id: u64) -> bool {
    let request = MoveLeaderRequest { target_id };
    server.client.call::<_, ()>("etcdserverpb.Maintenance/MoveLeader", request).await.is_ok()
}

#[tokio::test]
async fn move_leader_and_hash_kv() {
    let (servers, _) = three("--enable-admin-api").await;
    let old = leader(&servers[0]).await;
    let new = (old + 1) % 3;
    assert!(!move_leader(&servers[old], 9).await);
    eventually(async || move_leader(&servers[leader(&servers[0]).await], new as u64 + 1).await)
        .await;
    test_support::timing::assert_timely(leader(&servers[old]).await == new, "another member leads");

    let hash = async |server: &Server, revision| {
        server.client.count("a").await;
        let hash = async || {
            server
                .client
                .call::<_, HashKvResponse>(
                    "etcdserverpb.Maintenance/HashKV",
                    HashKvRequest { revision },
                )
                .await
        };
        served(hash).await.map(|it| (it.hash, it.hash_revision)).map_err(|status| status.code())
    };
    put(&servers[0], "a", "1", 0).await;
    let (first, revision) = hash(&servers[0], 0).await.unwrap();
    put(&servers[0], "a", "1", 0).await;
    for server in &servers {
        assert_eq!(hash(server, revision).await, Ok((first, revision)));
        assert_ne!(hash(server, 0).await.unwrap().0, first);
        assert_eq!(hash(server, 999).await, Err(Code::OutOfRange));
    }
}

#[tokio::test]
async fn defragment_and_restore_snapshot() {
    let server = Server::start("--enable-admin-api").await;
    let lease = served(async || server.client.grant(86_400).await).await.unwrap();
    for _ in 0..40 {
        put(&server, "a", &"x".repeat(500_000), lease).await;
    }
    put(&server, "a", "small", lease).await;
    let before = server.client.status().await;
    let revision = before.header.unwrap().revision;
    assert_eq!(server.post("kv/compaction", &format!(r#"{{"revision":{revision}}}"#)).await.0, 200);
    assert_eq!(server.post("maintenance/defragment", "{}").await.0, 200);
    assert!(server.client.status().await.db_size < before.db_size - 15_000_000);
    assert!(is_renewed(served(async || server.client.renew(lease).await).await.unwrap(), 86_400));
    assert_eq!(server.client.status().await.header.unwrap().revision, revision);

    let download = async || {
        let snapshot = server
            .client
            .stream::<_, SnapshotResponse>("etcdserverpb.Maintenance/Snapshot", SnapshotRequest {});
        let (_requests, mut chunks) = snapshot.await?;
        let mut file = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            file.extend(chunk.blob);
        }
        Ok(file)
    };
    // This put reaches the store only with the next flush.
    put(&server, "a-last", "", 0).await;
    let file = served(download).await.unwrap();
    let (store, hash) = file.split_at(file.len() - 32);
    assert_eq!(
        (store.len() % 512, hash),
        (0, ring::digest::digest(&ring::digest::SHA256, store).as_ref())
    );
    let peer = free_address();
    let mut restored = member(1, std::slice::from_ref(&peer), "--enable-admin-api");
    let [backup, store] =
        ["backup", "lessor.redb"].map(|name| restored.directory.path().join(name));
    std::fs::write(&backup, file).unwrap();
    lessor_raft::restore(backup, store, LogIndex(0), |store| store).unwrap();
    restored.spawn().ready().await;
    assert_eq!(restored.client.count("a").await, 2);
    assert_revisions_rise(&restored, revision + 1_000).await;

    // The other members join with founders' flags.
    let peers = [peer, free_address(), free_address()];
    let mut second = member(2, &peers, "");
    second.spawn().logged("member started").await;
    assert!(matches!(add(&restored, &peers[1]).await, Ok(_) | Err(Code::FailedPrecondition)));
    second.ready().await;
    assert_eq!(second.client.count("a").await, 2);
}
