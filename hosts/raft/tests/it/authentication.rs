//! A cluster rejects foreign peers and stores with a reason, and is unaffected by them.

use std::collections::VecDeque;
use std::time::Duration;

use lessor::{MemberId, Request};
use lessor_raft::Config;
use test_support::machine;
use test_support::timing::{assert_timely, within};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::group::{DAY, Group, lease};

async fn exchange(group: &Group, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(&group.addresses[0].1).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut answer = Vec::new();
    let _ = within("a hang-up", stream.read_to_end(&mut answer)).await;
    String::from_utf8_lossy(answer.get(4..).unwrap_or_default()).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_peers_rejected() {
    let group = Group::bootstrap(3).await;
    let (leader, _) = group.submit(Request::Grant { id: Some(lease(1)), ttl: DAY }).await;

    assert_eq!(exchange(&group, b"GET / HTTP/1.1\r\n\r\n").await, "", "it announces a gigabyte");
    let refused = exchange(&group, b"\x05\0\0\0hello").await;
    assert_eq!(refused, "the handshake is not that of lessor-raft; check the address");
    let newer = exchange(&group, b"\x0d\0\0\0lessor-raft\0\x09").await;
    assert_eq!(newer, "protocol 9 is not supported, only 8; upgrade the older side");
    let cut = exchange(&group, b"\x0e\0\0\0lessor-raft\0\x04\x06").await;
    assert_eq!(cut, "malformed handshake");

    // More connections than a member accepts at once. If they had to time out first, a peer would wait behind them for
    // 6 s. Only the newest stay open; the member has closed the others by then.
    if !machine::has_open_files(1_024) {
        return;
    }
    let kept = 1_000.min(machine::raise_open_files() / 4);
    let mut idle = VecDeque::new();
    for _ in 0..10_000 {
        if idle.len() == kept {
            idle.pop_front();
        }
        idle.push_back(TcpStream::connect(&group.addresses[0].1).await.unwrap());
    }
    let answer = timeout(Duration::from_secs(3), exchange(&group, b"\x05\0\0\0hello")).await;
    assert_timely(
        answer.as_ref() == Ok(&refused),
        format_args!("a new connection was not accepted: {answer:?}"),
    );
    let (still, _) = group.submit(Request::Renew { id: lease(1) }).await;
    assert_timely(still == leader, "the leader has changed");
}

#[tokio::test(flavor = "multi_thread")]
async fn join_with_wrong_cluster_or_id() {
    let mut group = Group::prepare(3);
    group.open(1).await.unwrap();
    let mut other = group.config(2);
    other.group = "others".to_owned();
    let outsider = lessor_raft::open(other).await.unwrap();
    let asked = timeout(Duration::from_secs(3), async {
        while outsider.lookup(lease(1)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    assert!(asked.await.is_err(), "two of three lead, though they are of two groups");
    outsider.stop().await.unwrap();
    // The store stays bound to member 2.
    let mut third = group.config(3);
    third.path = group.store(2);
    let error = lessor_raft::open(third).await.expect_err("it is another member's");
    assert_eq!(error.remedy(), lessor_raft::Remedy::Reconfigure);
    let error = error.to_string();
    assert!(error.contains("the store belongs to member 2, not 3; open it as member 2"), "{error}");
}

/// A member's store is replaced by one from another cluster. It has data, so it is not stopped, but it never serves.
#[tokio::test(flavor = "multi_thread")]
async fn foreign_store_rejected() {
    let mut group = Group::bootstrap(3).await;
    let mut other = Group::bootstrap(3).await;
    let grant = |id| Request::Grant { id: Some(lease(id)), ttl: DAY };
    let (leader, _) = group.submit(grant(1)).await;
    for id in 2..20 {
        other.submit(grant(id)).await;
    }
    group.settle().await;
    let victim = leader % 3 + 1;
    group.kill(victim).await;
    // The store knows the addresses of its own cluster, and would rejoin that as a member that has moved.
    for member in 1..=3 {
        other.kill(member).await;
    }
    std::fs::copy(other.store(victim), group.store(victim)).unwrap();
    std::fs::copy(other.journal(victim), group.journal(victim)).unwrap();
    group.open(victim).await.unwrap();
    group.submit(Request::Renew { id: lease(1) }).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(group.membership(victim).status().await.unwrap().leader, None);
}

/// If the wiped member counted for a quorum, entries that only it and the leader had would be lost with the leader.
#[tokio::test(flavor = "multi_thread")]
async fn wiped_and_lagging_members_lack_quorum() {
    let mut group = Group::bootstrap(3).await;
    let grant = |id| Request::Grant { id: Some(lease(id)), ttl: DAY };
    let (leader, _) = group.submit(grant(1)).await;
    let away = leader % 3 + 1;
    let loses = (leader + 1) % 3 + 1;
    group.settle().await;
    group.kill(away).await;
    group.submit(grant(2)).await;
    group.kill(loses).await;
    group.kill(leader).await;
    std::fs::remove_file(group.store(loses)).unwrap();
    let orphaned = group.open(loses).await.unwrap_err().to_string();
    assert!(orphaned.contains("the store is missing"), "{orphaned}");
    std::fs::remove_file(group.store(loses).with_added_extension("journal")).unwrap();
    group.open(loses).await.unwrap();
    group.open(away).await.unwrap();
    let why = group.exit_reason(loses).await;
    assert!(why.contains("knows another store of member"), "{why}");
    let again = group.open(loses).await.unwrap_err().to_string();
    assert!(again.contains("knows another store of member"), "{again}");
    group.open(leader).await.unwrap();
    group.submit(Request::Renew { id: lease(2) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn inconsistent_member_list_rejected() {
    let mut group = Group::prepare(3);
    let all = group.addresses.clone();
    let mut twice = all.clone();
    twice[2].0 = MemberId(2);
    let refused = lessor_raft::open(Config::new(MemberId(1), group.store(1), twice)).await;
    let error = refused.expect_err("2 is there twice").to_string();
    assert_eq!(error, "member 2 is twice in the list of members; give each its own number");
    let mut same = all.clone();
    same[2].1 = same[0].1.clone();
    let refused = lessor_raft::open(Config::new(MemberId(1), group.store(1), same)).await;
    let error = refused.expect_err("1 and 3 are at one address").to_string();
    assert!(error.starts_with("members 1 and 3 have the same address"), "{error}");

    let mut zero = all.clone();
    zero[2].0 = MemberId(0);
    let refused = lessor_raft::open(Config::new(MemberId(1), group.store(1), zero)).await;
    let error = refused.expect_err("there is no member 0").to_string();
    assert!(error.ends_with("no member can have the number 0; count from 1"), "{error}");
    std::fs::remove_file(group.store(1)).unwrap();

    group.addresses.truncate(2);
    group.open(1).await.unwrap();
    group.open(2).await.unwrap();
    group.submit(Request::Grant { id: Some(lease(1)), ttl: DAY }).await;
    group.addresses = all;
    group.open(3).await.unwrap();
    let why = group.exit_reason(3).await;
    assert!(why.contains("was bootstrapped with a different list of members"), "{why}");
    group.submit(Request::Renew { id: lease(1) }).await;
}
