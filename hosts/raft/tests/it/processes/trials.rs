//! Faults that operators meet, one each. Member 1 leads at the start.
//!
//! They assert outcomes and byte counts, and only print times and memory. `just trials` runs them at full size.

use std::time::Duration;

use lessor::{MemberId, Request, RequestError, Response};
use test_support::ports::free_address;
use test_support::timing::{assert_timely, eventually, within};
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, GRANT, Outcome, released};
use super::member::{GUARD_TTL, Op};
use super::network::Link;
use super::number;

const MIB: u64 = 1 << 20;

fn size(small: u64, full: u64) -> u64 {
    if number("TRIALS_FULL").is_some() { full } else { small }
}

/// A cluster with keep-alives at member 2.
async fn guarded(faulty_disk: bool) -> Cluster {
    let cluster = Cluster::start(released(), faulty_disk).await;
    cluster.run(2, Op::Guard(50)).await;
    cluster
}

async fn renewal(cluster: &Cluster) -> Request {
    let Ok(Response::Granted { id, .. }) = cluster.submit(&GRANT).await else { panic!("no grant") };
    Request::Renew { id }
}

/// The peak resident memory of each running member since the last call, in MiB. Empty except on Linux.
fn peak_memory(cluster: &Cluster) -> Vec<u64> {
    let peak = |id| {
        let process = format!("/proc/{}", cluster.pid(id));
        let status = std::fs::read_to_string(format!("{process}/status")).ok()?;
        std::fs::write(format!("{process}/clear_refs"), "5").ok()?;
        Some(status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse::<u64>().ok()? >> 10)
    };
    cluster.running().into_iter().filter_map(peak).collect()
}

fn memory(cluster: &Cluster) -> Vec<u64> {
    peak_memory(cluster);
    peak_memory(cluster)
}

fn files(cluster: &Cluster) -> Vec<u64> {
    cluster.running().into_iter().map(|id| cluster.file_bytes(id) / MIB).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_steps_down_on_hung_fsync() {
    let cluster = guarded(true).await;
    cluster.run(1, Op::Fsync(u64::MAX)).await;
    let start = Instant::now();
    eventually("a grant", async || cluster.request(2, GRANT).await.ok()).await;
    println!("served again after {:?}", start.elapsed());
    sleep(Duration::from_secs(size(5, 30))).await;
    cluster.assert_none_lost(&[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_fsync_keeps_renews_and_leader() {
    let cluster = guarded(true).await;
    let renew = renewal(&cluster).await;
    let term = cluster.status(1).await.term;
    cluster.run(1, Op::Load(100)).await;
    for (members, millis) in [(&[2, 3][..], 1_200), (&[1, 2, 3], 1_200), (&[1, 2, 3], u64::MAX)] {
        for id in members {
            cluster.run(*id, Op::Fsync(millis)).await;
        }
        let count = size(50, 200);
        let mut failed = 0;
        let mut slowest = Duration::ZERO;
        for _ in 0..count {
            let start = Instant::now();
            failed += u32::from(cluster.request(2, renew.clone()).await.is_err());
            slowest = slowest.max(start.elapsed());
            sleep(Duration::from_millis(50)).await;
        }
        println!(
            "fsync of {millis} ms at {members:?}: {failed} of {count} renews failed, the slowest took {slowest:?}"
        );
        let now = cluster.status(1).await.term;
        assert_timely(
            (failed, now) == (0, term),
            format_args!("{failed} renews failed, term {term} became {now}"),
        );
        if now != term {
            // Without disks there is no new leader.
            return;
        }
    }
    cluster.assert_none_lost(&[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn catch_up_over_slow_link() {
    let cluster = guarded(false).await;
    cluster.run(2, Op::Guard(size(200, 3_300))).await;
    cluster.kill(3).await;
    let count = 3_000;
    let size = 10_000;
    assert_eq!(cluster.run(1, Op::Put { count, size, keys: count }).await, 0);
    cluster.network.set(3, Link::Slow(10 << 20));
    cluster.network.take_received(3);
    let before = memory(&cluster);
    let start = Instant::now();
    cluster.launch(3);
    cluster.settle().await;
    let sent = cluster.network.take_received(3);
    println!(
        "caught up in {:?}, {sent} bytes sent, MiB resident {before:?} -> {:?}",
        start.elapsed(),
        peak_memory(&cluster)
    );
    assert_timely(sent <= 2 * count * size as u64, format_args!("{sent} bytes were sent"));
    cluster.assert_none_lost(&[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_under_load_with_one_snapshot() {
    let cluster = guarded(false).await;
    assert_eq!(cluster.run(1, Op::Fill(size(100_000, 1_000_000))).await, 0);
    let joiner = cluster.launch_joiner().await;
    // More than the log normally keeps is written during the transfer.
    cluster.network.set(joiner, Link::Slow(size(300 << 10, 10 * MIB).try_into().unwrap()));
    cluster.run(1, Op::Load(size(3_500, 9_000))).await;
    let start = Instant::now();
    cluster.change(Op::Add(joiner)).await;
    println!("joined in {:?}", start.elapsed());
    let snapshots = cluster.run(1, Op::Snapshots).await;
    assert_timely(snapshots == 1, format_args!("member 1 took {snapshots} snapshots"));
    cluster.assert_none_lost(&[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn host_data_streams_to_joiner() {
    let cluster = guarded(false).await;
    let count = size(260, 3_230);
    let size = 65_000;
    assert_eq!(cluster.run(1, Op::Put { count, size, keys: count }).await, 0);
    let joiner = cluster.launch_joiner().await;
    let before = (memory(&cluster), files(&cluster));
    let start = Instant::now();
    cluster.change(Op::Add(joiner)).await;
    cluster.settle().await;
    println!(
        "joined in {:?}, MiB (resident, file) {before:?} -> {:?}",
        start.elapsed(),
        (peak_memory(&cluster), files(&cluster))
    );
    // The store never holds the snapshot beside its content.
    assert!(cluster.file_bytes(joiner) <= 2 * count * size as u64 + 2 * MIB);
    cluster.assert_none_lost(&[2]).await;
    cluster.stop_and_compare().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stateless_learner_does_not_vote() {
    let cluster = Cluster::start(released(), true).await;
    cluster.run(1, Op::Put { count: 10, size: 1_000_000, keys: 10 }).await;
    let joiner = cluster.launch_joiner().await;
    // The joiner responds, but its snapshot takes 100 s.
    cluster.network.set(joiner, Link::Slow(100_000));
    let is_learning = async {
        eventually("a learner that responds", async || {
            let members = cluster.status(cluster.leader().await).await.members;
            members.get(3).filter(|learner| learner.is_heard).copied()
        })
        .await;
        // A leader that would promote it too early has time to do so.
        sleep(Duration::from_secs(2)).await;
    };
    tokio::select! {
        biased;
        () = cluster.change(Op::Add(joiner)) => panic!("it votes without its snapshot"),
        () = is_learning => {}
    }
    cluster.kill(joiner).await;
    cluster.kill(3).await;
    cluster.submit(&GRANT).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_transfers_leadership() {
    let cluster = guarded(true).await;
    let renew = renewal(&cluster).await;
    let term = cluster.status(1).await.term;
    // A slow fsync keeps the leader in its shutdown for a while.
    cluster.run(1, Op::Fsync(100)).await;
    let start = Instant::now();
    let stop = async {
        cluster.stop(1).await;
        assert_timely(
            cluster.status(2).await.term.max(cluster.status(3).await.term) > term,
            "no handover",
        );
    };
    let renews = async {
        while cluster.status(2).await.leader.is_none_or(|leader| leader.0 == 1) {
            assert_ne!(cluster.request(2, renew.clone()).await, Err(RequestError::Stopped));
        }
        println!("a successor leads after {:?}", start.elapsed());
    };
    tokio::join!(biased; stop, renews);
    sleep(GUARD_TTL * size(0, 1).try_into().unwrap()).await;
    cluster.assert_none_lost(&[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn demote_waits_for_successor() {
    let cluster = Cluster::start(released(), false).await;
    let mut slowest = Duration::ZERO;
    for _ in 0..size(4, 24) {
        let leader = cluster.leader().await;
        let start = Instant::now();
        let demoted = cluster.request(leader, Request::Demote).await;
        slowest = slowest.max(start.elapsed());
        let successor = cluster.status(leader).await.leader.filter(|it| it.0 != leader);
        cluster.stop(leader).await;
        let granted = match successor {
            Some(MemberId(successor)) => Some(cluster.request(successor, GRANT).await),
            None => None,
        };
        assert_timely(
            matches!((&demoted, &granted), (Ok(_), Some(Ok(_)))),
            format_args!("{demoted:?}, then {granted:?} at {successor:?}"),
        );
        cluster.launch(leader);
        cluster.settle().await;
    }
    println!("the slowest demote took {slowest:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_change_releases_forwarded_call() {
    let cluster = guarded(false).await;
    cluster.network.set(1, Link::BlackHole);
    let start = Instant::now();
    let call = cluster.try_call::<Outcome>(2, Op::Request(GRANT));
    let call = tokio::spawn(async move { (call.await, start.elapsed()) });
    eventually("a successor", async || {
        cluster.status(2).await.leader.filter(|leader| leader.0 != 1)
    })
    .await;
    eventually("a grant", async || cluster.request(2, GRANT).await.ok()).await;
    assert_timely(call.is_finished(), "it still waits for the old leader");
    let (outcome, took) = call.await.unwrap();
    println!("released after {took:?}, a successor serves after {:?}", start.elapsed());
    // After an early election the grant never went to member 1.
    assert_timely(
        outcome == Some(Err(RequestError::Unknown)),
        format_args!("a grant was repeated: {outcome:?}"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_at_new_address() {
    let cluster = Cluster::start(released(), false).await;
    // At first member 3 can send but cannot be reached, so it forms no quorum with the leader.
    cluster.kill(3).await;
    let spec = cluster.spec(3);
    cluster.launch_as(super::member::Spec { listen: free_address(), ..spec.clone() }).await;
    sleep(Duration::from_millis(500)).await;
    assert!(!within("a refusal", cluster.call::<bool>(1, Op::Remove(2))).await);

    cluster.kill(3).await;
    cluster.launch_at_new_address(spec).await;
    // No call shows the replicated address. Each round lets every member tick, gossip and apply.
    for _ in 0..10 {
        cluster.settle().await;
        sleep(Duration::from_millis(150)).await;
    }
    // Member 1 moves too. Neither list has the other's address, so only the replicated one connects them.
    cluster.kill(2).await;
    cluster.stop(1).await;
    cluster.launch_at_new_address(cluster.spec(1)).await;
    cluster.settle().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn overwrites_do_not_grow_store() {
    let cluster = guarded(false).await;
    for count in [size(900, 2_000), size(0, 18_000)] {
        assert_eq!(cluster.run(1, Op::Put { count, size: 250_000, keys: 1 }).await, 0);
        println!(
            "{count} more writes: MiB resident {:?}, file {:?}",
            peak_memory(&cluster),
            files(&cluster)
        );
        assert!(files(&cluster).iter().all(|size| *size < 200));
    }
    cluster.assert_none_lost(&[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_request_is_not_proposed() {
    let cluster = guarded(false).await;
    let before = memory(&cluster);
    let start = Instant::now();
    assert_eq!(cluster.run(2, Op::Put { count: 1, size: 64 << 20, keys: 1 }).await, 1);
    println!(
        "built and refused in {:?}, MiB resident {before:?} -> {:?}",
        start.elapsed(),
        peak_memory(&cluster)
    );
    assert!(cluster.network.take_received(1) < MIB);
    // This is the largest request that is allowed.
    assert_eq!(cluster.run(2, Op::Put { count: 1, size: (8 << 20) - 2, keys: 1 }).await, 0);
    cluster.assert_none_lost(&[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_renew_and_grant_at_follower() {
    let cluster = Cluster::start(released(), false).await;
    let renew = renewal(&cluster).await;
    let start = Instant::now();
    for _ in 0..50 {
        let outcomes =
            tokio::join!(biased; cluster.request(2, renew.clone()), cluster.request(2, GRANT));
        assert_timely(
            matches!(outcomes, (Ok(Response::Renewed { .. }), Ok(Response::Granted { .. }))),
            format_args!("{outcomes:?}"),
        );
    }
    println!("a pair takes {:?}", start.elapsed() / 50);
}
