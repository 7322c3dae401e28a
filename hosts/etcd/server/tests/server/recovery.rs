//! What a member does with lost or damaged files, and after the loss of its majority.

use std::fs;
use std::path::PathBuf;

use lessor::{LogIndex, MemberId};
use lessor_raft::{Admin, Security};

use crate::cluster::{member, put, three};
use crate::process::{Server, eventually, free_address};

const STORE: &str = "lessor.redb";
const JOURNAL: &str = "lessor.redb.journal";

fn file(server: &Server, name: &str) -> PathBuf {
    server.directory.path().join(name)
}

fn admin(address: &str) -> Admin {
    Admin::new(&Security::None, "leases", MemberId(1), address)
}

async fn put_keys(server: &Server, prefix: &str) {
    for key in 0..20 {
        put(server, &format!("{prefix}{key}"), "", 0).await;
    }
}

async fn only_member() -> Server {
    let server = Server::start("--data-dir .").await;
    put_keys(&server, "a").await;
    server
}

async fn force_new_cluster(server: &mut Server) {
    let list = format!("--initial-cluster 1=http://{}", free_address());
    server.respawn(&format!("--name 1 --data-dir . --force-new-cluster {list}")).ready().await;
}

#[tokio::test]
async fn journal_without_store() {
    let mut server = only_member().await;
    server.signal("KILL").await;
    fs::rename(file(&server, STORE), file(&server, "away")).unwrap();
    server.spawn();
    let outcomes = ["put the store back", "ready to serve"];
    eventually(async || outcomes.iter().any(|text| server.times_logged(text) > 0)).await;
    assert!(!file(&server, STORE).exists(), "it has started empty");
    assert_eq!(server.exit().await.code(), Some(1));
    fs::rename(file(&server, "away"), file(&server, STORE)).unwrap();
    server.spawn().ready().await;
    assert_eq!(server.client.count("a").await, 20);
}

#[tokio::test]
async fn journal_damaged_behind_its_records() {
    let mut server = only_member().await;
    server.signal("KILL").await;
    let mut journal = fs::read(file(&server, JOURNAL)).unwrap();
    journal[3 << 20] ^= 1;
    journal.extend(b"extra");
    fs::write(file(&server, JOURNAL), journal).unwrap();
    server.spawn().ready().await;
    assert_eq!(server.client.count("a").await, 20);
}

#[tokio::test]
async fn journal_deleted_while_running() {
    let mut server = only_member().await;
    fs::remove_file(file(&server, JOURNAL)).unwrap();
    put_keys(&server, "ab").await;
    server.signal("KILL").await;
    server.spawn().ready().await;
    assert_eq!(server.client.count("a").await, 40);
}

#[tokio::test]
async fn backup_without_leader() {
    let (mut servers, peers) = three("").await;
    put_keys(&servers[0], "a").await;
    assert_eq!(servers[0].client.count("a").await, 20);
    for server in &mut servers {
        server.signal("KILL").await;
    }
    let (survivor, admin) = (servers[0].spawn(), admin(&peers[0]));
    eventually(async || admin.status().await.is_ok()).await;
    let backup = admin.backup(file(survivor, "backup")).await;
    survivor.signal("KILL").await;
    // It may succeed, if an election has caused a checkpoint.
    if let Err(error) = backup {
        assert!(error.to_string().contains("--force-new-cluster"), "{error}");
    } else {
        let (backup, store) = (file(survivor, "backup"), file(survivor, STORE));
        fs::remove_file(&store).unwrap();
        lessor_raft::restore(backup, store, LogIndex(0), |store| store).unwrap();
    }
    force_new_cluster(survivor).await;
    assert_eq!(survivor.client.count("a").await, 20);
}

#[tokio::test]
async fn tokens_rise_at_lagging_survivor() {
    let (mut servers, _) = three("").await;
    servers[0].signal("KILL").await;
    put_keys(&servers[1], "a").await;
    let last = servers[1].client.status().await.raft_index;
    servers.truncate(1);
    force_new_cluster(&mut servers[0]).await;
    assert!(servers[0].client.status().await.raft_index > last);
}

/// The procedure of docs/SERVER.md.
#[tokio::test]
async fn restored_member_starts_last() {
    let mut old = only_member().await;
    old.signal("TERM").await;
    let peers = Vec::from_iter((0..3).map(|_| free_address()));
    let mut others = [2, 3].map(|id| member(id, &peers, "--initial-cluster-state existing"));
    for other in &mut others {
        other.spawn().logged("waiting for one").await;
    }
    let (mut restored, admin) = (member(1, &peers[..1], ""), admin(&peers[0]));
    lessor_raft::restore(file(&old, STORE), file(&restored, STORE), LogIndex(0), |store| store)
        .unwrap();
    restored.spawn().ready().await;
    for (other, id) in others.iter_mut().zip(2..) {
        other.logged("member started").await;
        eventually(async || admin.promote().await.is_ok() && admin.add(MemberId(id)).await.is_ok())
            .await;
        other.ready().await;
        assert_eq!(other.client.count("a").await, 20);
    }
}
