//! A recovered cluster and its old one run at the same time.

use std::slice;

use test_support::ports::free_address;
use test_support::timing::assert_timely;

use crate::bystanders::{assert_refuses, assert_serve, copied, production, restored, start_all};
use crate::cluster::{member, put};
use crate::pasts::{JOIN, Name, add, kill_all};
use crate::process::{Server, eventually};
use crate::recovery::{STORE, file, put_keys};

/// Two old members with 41 keys, and a forced one with 60 that they cannot reach.
struct Conflict {
    old: Vec<Server>,
    forced: Server,
    advertised: String,
    listening: String,
}

impl Conflict {
    async fn new(old_lose_power: bool) -> Self {
        let (mut old, peers, _) = production().await;
        assert_serve(&old, 40).await;
        kill_all(&mut old[..if old_lose_power { 3 } else { 1 }]).await;
        let listening = free_address();
        let flags = format!("--force-new-cluster --listen-peer-urls http://{listening}");
        let mut forced = copied(&old.remove(0), member(1, &peers[..1], &flags));
        forced.spawn().ready().await;
        forced.arguments.retain(|it| it != "--force-new-cluster");
        put_keys(&forced, "ac").await;
        if old_lose_power {
            start_all(&mut old).await;
        }
        put(&old[0], "ad", "", 0).await;
        Self { old, forced, advertised: peers[0].clone(), listening }
    }

    async fn link(&self) {
        Name::new(self.advertised.clone(), &self.listening).await;
    }
}

async fn assert_waits(server: &Server, choice: &str) {
    server.logged(choice).await;
    eventually(async || server.http("GET /health", "").await.0 == 503).await;
}

/// Waits until the status and the metric both say whether a conflicting cluster serves.
async fn assert_split(server: &Server, is_split: bool) {
    let gauge = format!("\nlessor_raft_split_brain {}", u8::from(is_split));
    eventually(async || {
        server.client.status().await.errors.iter().any(|it| it.contains("split brain")) == is_split
            && server.http("GET /metrics", "").await.1.contains(&gauge)
    })
    .await;
}

#[tokio::test]
async fn cluster_is_restored_host_by_host() {
    let (mut old, peers, backup) = production().await;
    let mut servers = [1, 2, 3].map(|id| restored(&backup, member(id, &peers, "")));
    for (position, server) in servers.iter_mut().enumerate() {
        old[position].signal("TERM").await;
        server.spawn().logged("member started").await;
        if position == 0 {
            assert_waits(server, "Going on with the recovery").await;
            assert_serve(&old[1..], 40).await;
        }
    }
    servers[2].ready().await;
    assert_serve(&servers, 20).await;
}

/// The losers exit, and stay out while the winners reboot. Then the operator follows their message: reads a copy, and
/// chooses them after all. Each side comes with its number of keys.
async fn assert_loses(
    (losers, lost): (&mut [Server], i64),
    (winners, won): (&mut [Server], i64),
    reason: &str,
) {
    for server in &mut *losers {
        assert_refuses(server, reason).await;
    }
    assert_serve(winners, won).await;
    assert_split(&winners[0], false).await;
    kill_all(winners).await;
    for server in &mut *losers {
        assert_refuses(server.spawn(), "give the copy other addresses").await;
    }
    start_all(winners).await;
    assert_serve(winners, won).await;

    let id = if losers.len() == 1 { 1 } else { 2 };
    let flags = format!(
        "--name {id} --data-dir . --initial-cluster {id}=http://{} --force-new-cluster",
        free_address()
    );
    let mut copy = copied(&losers[0], Server::new("http", &flags));
    copy.spawn().ready().await;
    assert_serve(&[copy], lost).await;
    assert_serve(winners, won).await;

    kill_all(winners).await;
    for server in &*losers {
        assert!(lessor_raft::resume_after_rehearsal(file(server, STORE)).unwrap());
    }
    start_all(losers).await;
    assert_serve(losers, lost).await;
}

#[tokio::test]
async fn restarted_majority_loses_to_the_forced_member() {
    let mut conflict = Conflict::new(true).await;
    conflict.link().await;
    let forced = slice::from_mut(&mut conflict.forced);
    assert_loses((&mut conflict.old, 41), (forced, 60), "by a recovered one").await;
}

#[tokio::test]
async fn forced_member_loses_to_a_majority_that_never_stopped() {
    let mut conflict = Conflict::new(false).await;
    conflict.link().await;
    let has_lost = |server: &Server| server.times_logged("lessor-raft resume") > 0;
    eventually(async || has_lost(&conflict.forced) || has_lost(&conflict.old[0])).await;
    if !has_lost(&conflict.forced) {
        // An election of ten timeouts counts as an outage.
        return assert_timely(false, "the old members exit");
    }
    let forced = slice::from_mut(&mut conflict.forced);
    assert_loses((forced, 60), (&mut conflict.old, 41), "its old group still serves").await;
}

#[tokio::test]
async fn chosen_clusters_report_a_split() {
    let mut conflict = Conflict::new(false).await;
    // The partner reaches the forced member only over the link, so the old members must not meet that one before.
    for server in &conflict.old {
        server.send("STOP").await;
    }
    conflict.link().await;
    let peers = [conflict.advertised.clone(), free_address()];
    let mut partner = member(2, &peers, JOIN);
    add(&peers[0], partner.spawn(), &peers[1]).await;
    for server in &conflict.old {
        server.send("CONT").await;
    }
    for server in conflict.old.iter().chain([&conflict.forced]) {
        assert_split(server, true).await;
    }
    assert_serve(&conflict.old, 41).await;
    assert_serve(slice::from_ref(&partner), 60).await;
    kill_all(&mut conflict.old).await;
    assert_split(&conflict.forced, false).await;
}
