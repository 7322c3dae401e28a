//! A cluster that has grown, has replaced members or has been recovered meets its past, or has wrong names for a while.

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::MemberId;
use lessor_raft::{Admin, MemberState, RosterEntry, Security};
use test_support::ports::free_address;
use test_support::timing::{self, assert_timely};
use tokio::net::{TcpListener, TcpStream};

use crate::bystanders::{
    addresses, assert_refuses, assert_serve, copied, production, restored, start_all,
};
use crate::cluster::{member, put, three};
use crate::process::{Server, eventually};
use crate::recovery::{STORE, file, put_keys};

pub(crate) const JOIN: &str = "--initial-cluster-state existing";

pub(crate) fn admin(address: &str) -> Admin {
    Admin::new(&Security::None, "leases", MemberId(0), address)
}

/// Adds a member that has just been started, through the member at `leader`.
pub(crate) async fn add(leader: &str, server: &mut Server, address: &str) {
    server.logged("member started").await;
    let id = admin(address).roster().await.unwrap().member;
    let leader = admin(leader);
    eventually(async || leader.promote().await.is_ok() && leader.add(id).await.is_ok()).await;
    server.ready().await;
    // Clusters conflict only at a committed address, which follows the member's next gossip.
    let is_listed = |entry: &RosterEntry| entry.member == id && entry.address.is_some();
    eventually(async || leader.roster().await.is_ok_and(|it| it.members.iter().any(is_listed)))
        .await;
}

async fn remove(leader: &str, id: MemberId) {
    let leader = admin(leader);
    eventually(async || leader.promote().await.is_ok() && leader.remove(id).await.is_ok()).await;
}

async fn replace(servers: &mut [Server], peers: &[String], id: usize) {
    servers[id - 1].signal("KILL").await;
    remove(&peers[1], MemberId(id as u64)).await;
    servers[id - 1] = member(id, peers, JOIN);
    add(&peers[1], servers[id - 1].spawn(), &peers[id - 1]).await;
}

pub(crate) async fn kill_all(servers: &mut [Server]) {
    for server in &*servers {
        server.send("KILL").await;
    }
    for server in servers {
        server.exit().await;
    }
}

/// Kills production, and forces member 1, which then has 40 keys. Returns the other two, the addresses and that member.
pub(crate) async fn forced() -> (Vec<Server>, Vec<String>, Server) {
    let (mut servers, peers, _) = production().await;
    kill_all(&mut servers).await;
    let mut forced = copied(&servers.remove(0), member(1, &peers[..1], "--force-new-cluster"));
    forced.spawn().ready().await;
    forced.arguments.pop();
    (servers, peers, forced)
}

#[tokio::test]
async fn old_majority_stops_for_a_recovery_with_writes() {
    let (mut old, _, mut forced) = forced().await;
    put_keys(&forced, "ac").await;
    forced.signal("KILL").await;
    start_all(&mut old).await;
    assert_eq!(old[0].client.count("a").await, 40);
    forced.spawn();
    for server in &mut old {
        assert_refuses(server, "by a recovered one").await;
        let error = server.logged("`lessor-raft resume --after-rehearsal '/").await;
        let advice = "/lessor.redb'`. Set --initial-cluster-state existing";
        assert!(error.contains(advice) && !error.contains("restore"), "{error}");
    }
    forced.ready().await;
    assert_serve(&[forced], 60).await;
}

#[tokio::test]
async fn old_majority_with_writes_stops_for_a_regrown_cluster() {
    let (mut old, peers, mut forced) = forced().await;
    let new_peers = [peers[0].clone(), free_address(), free_address()];
    let mut new = Vec::from_iter([2, 3].map(|id| member(id, &new_peers, JOIN)));
    for (server, address) in new.iter_mut().zip(&new_peers[1..]) {
        add(&peers[0], server.spawn(), address).await;
    }
    forced.signal("TERM").await;
    start_all(&mut old).await;
    put(&old[0], "ac", "", 0).await;
    forced.spawn();
    for server in &mut old {
        assert_refuses(server, "by a recovered one").await;
    }
    new.push(forced);
    assert_serve(&new, 40).await;
}

#[tokio::test]
async fn recovery_without_writes_stops_for_the_old_majority() {
    let (mut old, _, mut forced) = forced().await;
    forced.signal("KILL").await;
    start_all(&mut old).await;
    assert_refuses(forced.spawn(), "its old group still serves").await;
    assert_serve(&old, 40).await;
}

#[tokio::test]
async fn starting_side_waits_if_both_have_writes() {
    let (mut old, _, mut forced) = forced().await;
    put_keys(&forced, "ac").await;
    forced.signal("KILL").await;
    start_all(&mut old).await;
    put(&old[0], "ad", "", 0).await;
    // What the old members have acknowledged counts after their restart too.
    kill_all(&mut old).await;
    start_all(&mut old).await;
    forced.spawn();
    let outcomes = ["replacing this member loses", "ready to serve"];
    eventually(async || outcomes.iter().any(|text| forced.times_logged(text) > 0)).await;
    if forced.times_logged("ready to serve") > 0 {
        return assert_timely(false, "the recovered member serves beside the old ones");
    }
    assert_eq!(forced.http("GET /health", "").await.0, 503);
    assert_serve(&old, 41).await;

    kill_all(&mut old).await;
    forced.ready().await;
    assert_serve(std::slice::from_ref(&forced), 60).await;
    let warning = old[0].spawn().logged("joining it loses").await;
    assert!(warning.contains("Stop one side now"), "{warning}");
    assert_eq!(old[0].http("GET /health", "").await.0, 503);
}

#[tokio::test]
async fn majority_that_never_stopped_goes_on() {
    let (mut servers, peers, _) = production().await;
    servers[0].signal("KILL").await;
    // The member is forced and takes writes where its peers cannot reach it.
    let hidden = format!("--force-new-cluster --listen-peer-urls http://{}", free_address());
    let mut forced = copied(&servers[0], member(1, &peers[..1], &hidden));
    forced.spawn().ready().await;
    put_keys(&forced, "ac").await;
    forced.signal("TERM").await;
    let mut forced = copied(&forced, member(1, &peers[..1], ""));
    forced.spawn();
    let outcomes = ["replacing this member loses", "ready to serve"];
    eventually(async || outcomes.iter().any(|text| forced.times_logged(text) > 0)).await;
    assert_timely(forced.times_logged("ready to serve") == 0, "the forced member serves");
    assert_serve(&servers[1..], 40).await;
}

#[tokio::test]
async fn first_member_of_a_grown_cluster_loses_its_disk() {
    let peers = addresses();
    let mut servers = vec![member(1, &peers[..1], "")];
    servers[0].spawn().ready().await;
    put_keys(&servers[0], "a").await;
    for id in [2, 3] {
        servers.push(member(id, &peers[..id], JOIN));
        add(&peers[0], servers[id - 1].spawn(), &peers[id - 1]).await;
    }
    servers[0].signal("KILL").await;
    let mut emptied = member(1, &peers[..1], "");
    for _ in 0..2 {
        assert_refuses(emptied.spawn(), "has lost its store").await;
        assert_timely(
            emptied.times_logged("ready to serve") == 0,
            "it has served an empty cluster",
        );
    }

    // An unrelated member with the same name has data of its own.
    let mut unrelated = member(1, &[free_address()], "");
    unrelated.spawn().ready().await;
    put(&unrelated, "a", "", 0).await;
    unrelated.signal("KILL").await;
    let mut unrelated = copied(&unrelated, member(1, &peers[..1], ""));
    unrelated.spawn().logged("it is of another group").await;
    assert_serve(&[unrelated], 1).await;
    assert_serve(&servers[1..], 20).await;
}

#[tokio::test]
async fn replaced_member_is_restored_alone() {
    let (mut servers, peers, backup) = production().await;
    replace(&mut servers, &peers, 1).await;
    servers[0].signal("KILL").await;
    let mut drill = restored(&backup, member(1, &[free_address()], ""));
    drill.spawn();
    let mut alone = restored(&backup, member(1, &peers[..1], ""));
    assert_refuses(alone.spawn(), "its old group still serves").await;
    assert_serve(&servers[1..], 40).await;
    assert_serve(&[drill], 20).await;
}

/// Stands for a host name: its address forwards each new connection to wherever the name now leads.
pub(crate) struct Name {
    address: String,
    target: Arc<Mutex<String>>,
}

impl Name {
    pub(crate) async fn new(address: String, target: &str) -> Self {
        let listener = TcpListener::bind(&address).await.unwrap();
        let target = Arc::new(Mutex::new(target.to_owned()));
        let current = target.clone();
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let target = current.lock().unwrap().clone();
                tokio::spawn(async move {
                    let mut far = TcpStream::connect(target).await?;
                    tokio::io::copy_bidirectional(&mut near, &mut far).await
                });
            }
        });
        Self { address, target }
    }

    fn lead_to(&self, target: &str) {
        target.clone_into(&mut self.target.lock().unwrap());
    }
}

#[tokio::test]
async fn names_lead_to_other_clusters_during_a_restart() {
    let ports = addresses();
    let mut names = Vec::new();
    for port in &ports {
        names.push(Name::new(free_address(), port).await);
    }
    let peers = Vec::from_iter(names.iter().map(|name| name.address.clone()));
    let listening = |id: usize| format!("--listen-peer-urls http://{}", ports[id - 1]);
    let mut servers = [1, 2, 3].map(|id| member(id, &peers, &listening(id)));
    start_all(&mut servers).await;
    put_keys(&servers[0], "a").await;
    let backup = file(&servers[0], "backup");
    eventually(async || admin(&ports[0]).backup(&backup).await.is_ok()).await;

    for (is_staging, token) in [(true, "leases"), (false, "leases"), (false, "other")] {
        let other_peers = addresses();
        let other = |id| member(id, &other_peers, &format!("--initial-cluster-token {token}"));
        let mut others =
            [1, 2, 3].map(|id| if is_staging { restored(&backup, other(id)) } else { other(id) });
        start_all(&mut others).await;
        put(&others[0], "b", "", 0).await;
        kill_all(&mut servers).await;
        // Member 3 reaches neither peer, and they do not start yet.
        (0..2).for_each(|at| names[at].lead_to(&other_peers[at]));
        servers[2].spawn().logged("cannot reach a member").await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        (0..2).for_each(|at| names[at].lead_to(&ports[at]));
        start_all(&mut servers[..2]).await;
        servers[2].ready().await;
        assert_serve(&servers, 20).await;
        assert_serve(&others, if is_staging { 20 } else { 0 }).await;
    }
}

#[tokio::test]
async fn learner_is_not_ready() {
    // A leader promotes a learner only at a tick, so slow ticks give its probe the time to succeed.
    let slow = "--heartbeat-interval 1000 --election-timeout 5000";
    let peers = [free_address(), free_address()];
    let mut founder = member(1, &peers[..1], slow);
    founder.spawn().logged("member started").await;
    let leader = admin(&peers[0]);
    eventually(async || leader.promote().await.is_ok()).await;
    let mut joiner = member(2, &peers, &format!("{JOIN} {slow}"));
    joiner.spawn().logged("member started").await;
    let register = async || leader.register(MemberId(2), &peers[1]).await.is_ok();
    let ready = async {
        while joiner.http("GET /health", "").await.0 != 200 {
            assert_eq!(joiner.http("GET /livez", "").await.0, 200);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        admin(&peers[1]).status().await.unwrap().state
    };
    let ((), state) =
        tokio::join!(biased; eventually(register), timing::within("readiness", ready));
    assert_eq!(state, MemberState::Voter);
}

#[tokio::test]
async fn founder_first_starts_after_a_replacement() {
    let peers = Vec::from_iter((0..5).map(|_| free_address()));
    let mut servers =
        Vec::from_iter((1..=4).map(|id| member(id, &peers, "--require-all-founders=false")));
    start_all(&mut servers).await;
    put_keys(&servers[0], "a").await;
    replace(&mut servers, &peers, 1).await;

    let longer = [&peers[..], &[free_address()]].concat();
    let mut mistaken = member(5, &longer, "");
    assert_refuses(mistaken.spawn(), "a different list").await;
    assert!(!fs::exists(file(&mistaken, STORE)).unwrap());
    let mut late = member(5, &peers, "");
    late.spawn().ready().await;
    assert_serve(&[late], 20).await;
}

/// The old members have their token only in their data directories, and the restored one has no flag.
#[tokio::test]
async fn backup_carries_the_token() {
    let (mut old, peers) = three("--initial-cluster-token=west").await;
    put_keys(&old[0], "a").await;
    let backup = file(&old[0], "backup");
    let west = |address| Admin::new(&Security::None, "west", MemberId(1), address);
    eventually(async || west(&peers[0]).backup(&backup).await.is_ok()).await;
    kill_all(&mut old).await;

    let elsewhere = [free_address()];
    let mut drill = restored(&backup, member(1, &elsewhere, "--initial-cluster-token=leases"));
    drill.spawn().ready().await;
    eventually(async || admin(&elsewhere[0]).status().await.is_ok()).await;

    let mut alone = restored(&backup, member(1, &peers[..1], ""));
    alone.spawn().ready().await;
    put(&alone, "ab", "", 0).await;
    for server in &mut old[1..] {
        server.arguments.pop();
        server.spawn();
    }
    for server in &mut old[1..] {
        assert_refuses(server, "by a recovered one").await;
    }
    assert_serve(&[alone], 21).await;
}
