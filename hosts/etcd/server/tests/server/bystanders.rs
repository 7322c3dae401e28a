//! A healthy cluster is exposed to another cluster, a recovery drill, copies of its disks, and operator mistakes.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use lessor::{LogIndex, MemberId};
use lessor_raft::{Admin, Security};
use test_support::ports::free_address;
use test_support::timing::assert_timely;

use crate::cluster::{member, put, three};
use crate::process::{Server, eventually};
use crate::recovery::{JOURNAL, STORE, file, put_keys};
use crate::released::unpack;

pub(crate) fn addresses() -> Vec<String> {
    (0..3).map(|_| free_address()).collect()
}

/// A cluster with 40 keys, its peer addresses, and a backup with 20.
pub(crate) async fn production() -> (Vec<Server>, Vec<String>, PathBuf) {
    let (servers, peers) = three("").await;
    put_keys(&servers[0], "a").await;
    let backup = file(&servers[1], "backup");
    let admin = Admin::new(&Security::None, "leases", MemberId(1), &peers[0]);
    assert_eq!(servers[0].client.count("a").await, 20);
    eventually(async || admin.backup(&backup).await.is_ok()).await;
    put_keys(&servers[0], "ab").await;
    (servers, peers, backup)
}

pub(crate) fn restored(backup: &PathBuf, server: Server) -> Server {
    lessor_raft::restore(backup, file(&server, STORE), LogIndex(1 << 40), |store| store).unwrap();
    server
}

/// Copies the store and the journal of `source`, which must be stopped or paused, to `server`.
pub(crate) fn copied(source: &Server, server: Server) -> Server {
    for name in [STORE, JOURNAL].into_iter().filter(|name| file(source, name).exists()) {
        fs::copy(file(source, name), file(&server, name)).unwrap();
    }
    server
}

pub(crate) async fn start_all(servers: &mut [Server]) {
    servers.iter_mut().for_each(|server| _ = server.spawn());
    for server in servers {
        server.ready().await;
    }
}

pub(crate) async fn assert_serve(servers: &[Server], keys: i64) {
    for server in servers {
        put(server, "probe", "", 0).await;
        assert_eq!(server.client.count("a").await, keys);
    }
}

pub(crate) async fn assert_refuses(server: &mut Server, text: &str) {
    server.logged(text).await;
    assert_eq!(server.exit().await.code(), Some(1));
}

#[tokio::test]
async fn namesake_takes_address() {
    let (mut ours, peers, _) = production().await;
    let (mut theirs, mut their_peers, backup) = production().await;
    put(&theirs[0], "ac", "", 0).await;
    let mut restored_peers = addresses();
    let mut recovered =
        Vec::from_iter((1..=3).map(|id| restored(&backup, member(id, &restored_peers, ""))));
    start_all(&mut recovered).await;
    ours[0].signal("KILL").await;
    for (other, list, keys) in
        [(&mut theirs, &mut their_peers, 41), (&mut recovered, &mut restored_peers, 20)]
    {
        other[0].signal("TERM").await;
        list[0].clone_from(&peers[0]);
        other[0] = copied(&other[0], member(1, list, ""));
        other[0].spawn().logged("it is of another group").await;
        ours[1].logged("it is of another group").await;
        assert_serve(other, keys).await;
        assert_serve(&ours[1..], 40).await;
        other[0].signal("KILL").await;
    }
}

#[tokio::test]
async fn drill_names_production() {
    let (mut servers, mut peers, backup) = production().await;
    peers[0] = free_address();
    let mut drill = restored(&backup, member(1, &peers[..1], ""));
    drill.spawn().ready().await;
    drill.signal("TERM").await;
    let mut drill = copied(&drill, member(1, &peers, ""));
    drill.spawn().ready().await;
    servers[0].signal("KILL").await;
    for server in &servers[1..] {
        assert!(server.logged("a process at a new address").await.contains(&peers[0]));
    }
    assert_serve(&servers[1..], 40).await;
    servers[0].spawn().ready().await;
    assert_serve(&servers, 40).await;
    assert_serve(&[drill], 20).await;
}

#[tokio::test]
async fn one_member_recovered_alone() {
    let (mut servers, peers, backup) = production().await;
    servers[0].signal("KILL").await;
    let forced = copied(&servers[0], member(1, &peers[..1], "--force-new-cluster"));
    for mut alone in [forced, restored(&backup, member(1, &peers[..1], ""))] {
        alone.spawn();
        let outcomes = ["replace it", "ready to serve"];
        eventually(async || outcomes.iter().any(|text| alone.times_logged(text) > 0)).await;
        assert_timely(alone.times_logged("ready to serve") == 0, "the recovered member serves");
        alone.signal("KILL").await;
        assert_serve(&servers[1..], 40).await;
    }
}

#[tokio::test]
async fn volume_snapshots_start_elsewhere() {
    let (mut servers, originals, _) = production().await;
    let mut copies = Vec::new();
    for (server, id) in servers.iter().zip(1..) {
        // A copy stops once a majority refuses it, and a store this new may not know each peer's address yet.
        let mut peers = originals.clone();
        peers[id - 1] = free_address();
        server.send("STOP").await;
        copies.push(copied(server, member(id, &peers, "")));
        server.send("CONT").await;
    }
    assert_serve(&servers, 40).await;
    for (copy, original) in copies.iter_mut().zip(&servers) {
        copy.spawn();
        // If an original is silent for an election timeout, its peers assume that it has moved.
        let is_noticed = || original.times_logged("a copy of this member's store") > 0;
        let is_displaced = || {
            original.times_logged("knows another store")
                + copy.times_logged("ready to serve")
                + copy.times_logged("its log ends")
                > 0
        };
        eventually(async || is_noticed() || is_displaced()).await;
        if !is_noticed() {
            return assert_timely(false, "a copy has displaced its original");
        }
        assert_refuses(copy, "an old copy").await;
    }
    assert_serve(&servers, 40).await;
    servers[0].signal("KILL").await;
    servers[0].spawn().ready().await;
}

#[tokio::test]
async fn founders_unlike_the_restored_one() {
    let (_servers, _, backup) = production().await;
    let peers = addresses();
    let mut servers = vec![restored(&backup, member(1, &peers, ""))];
    servers[0].spawn().logged("member started").await;
    for id in [2, 3] {
        assert_refuses(member(id, &peers, "").spawn(), "the same backup or none").await;
    }
    servers.push(restored(&backup, member(2, &peers, "")));
    servers[1].spawn();
    let mut raised = restored(&backup, member(3, &peers, "--min-revision 90000000000000"));
    assert_refuses(raised.spawn(), "--min-revision").await;
    servers.push(restored(&backup, member(3, &peers, "")));
    servers[2].spawn().ready().await;
    assert_serve(&servers, 20).await;
}

#[tokio::test]
async fn min_revision_at_every_founder() {
    let (_servers, _, backup) = production().await;
    let peers = addresses();
    let founder = |id| restored(&backup, member(id, &peers, "--min-revision 90000000000000"));
    let mut servers = [1, 2, 3].map(founder);
    start_all(&mut servers).await;
    assert!(servers[0].client.status().await.header.unwrap().revision >= 90_000_000_000_000);
}

#[tokio::test]
async fn force_on_busy_port_is_repeated() {
    let (mut servers, peers, _) = production().await;
    assert_serve(&servers, 40).await;
    for server in &mut servers {
        server.signal("KILL").await;
    }
    let mut forced = copied(&servers[0], member(1, &peers[..1], "--force-new-cluster"));
    let busy = TcpListener::bind(&peers[0]).unwrap();
    assert_refuses(forced.spawn(), "cannot listen").await;
    drop(busy);
    forced.spawn().ready().await;
    assert_serve(&[forced], 40).await;
}

#[tokio::test]
async fn store_barred_by_3c44aca() {
    resume_barred_store("3c44aca").await;
}

#[tokio::test]
async fn store_barred_by_5fea8c3() {
    resume_barred_store("5fea8c3").await;
}

#[tokio::test]
async fn store_barred_by_d512dda() {
    resume_barred_store("d512dda").await;
}

#[tokio::test]
async fn store_barred_by_c090396() {
    resume_barred_store("c090396").await;
}

#[tokio::test]
async fn store_barred_by_9d770a2() {
    resume_barred_store("9d770a2").await;
}

/// The fixture names the ports of its peers, so it must not run as a member of their group.
async fn resume_barred_store(release: &str) {
    let mut server = member(2, &addresses(), "");
    unpack(&format!("{release}/barred/lessor.redb.gz"), &file(&server, STORE));
    assert_refuses(server.spawn(), "`lessor-raft resume --after-rehearsal '").await;
    assert_eq!(server.times_logged("move all its files away"), 0);
    assert!(lessor_raft::resume_after_rehearsal(file(&server, STORE)).unwrap());
    assert!(!lessor_raft::resume(file(&server, STORE)).unwrap());
    let alone = format!(
        "--name 2 --data-dir . --force-new-cluster --listen-peer-urls http://{}",
        free_address()
    );
    server.respawn(&alone).ready().await;
    assert_serve(&[server], 20).await;
}
