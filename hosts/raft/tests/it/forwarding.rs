//! Followers forward requests to the leader.

use std::num::NonZeroU32;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use lessor::backend::HostTables;
use lessor::driver::{CallError, Handle};
use lessor::{Error, HostCommand, LeaseId, LogIndex, RequestError, Ttl};
use redb::{ReadTransaction, WriteTransaction};
use test_support::timing::{assert_timely, eventually, within};
use tokio::time::{sleep, timeout};

use crate::group::{DAY, Group, lease, served};

async fn bootstrap() -> Group {
    bootstrap_with(lessor::Config::default()).await
}

async fn bootstrap_with(leases: lessor::Config) -> Group {
    let mut group = Group::prepare(3);
    for member in 1..=3 {
        let mut config = group.config(member);
        config.forwards = true;
        config.leases = leases.clone();
        group.open_as(member, config).await.unwrap();
    }
    group
}

/// The position of the leader.
async fn leader(group: &Group) -> usize {
    usize::try_from(group.leader().await - 1).unwrap()
}

async fn grant(handle: &Handle, id: LeaseId, ttl: Ttl) {
    if let Err(error) = served(|| handle.grant(Some(id), ttl)).await {
        assert_eq!(error.refusal(), Some(Error::LeaseExists), "only after a timeout");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_forward_all_requests() {
    let group = bootstrap().await;
    let handles: Vec<&Handle> = group.handles.iter().flatten().collect();
    for (handle, id) in handles.iter().zip([7, 8, 9]) {
        grant(handle, lease(id), DAY).await;
        assert_eq!(served(|| handle.renew(lease(id))).await, Ok(DAY));
        served(|| handle.attach(lease(id), [format!("k{id}")])).await.unwrap();
    }
    for handle in &handles {
        assert_eq!(served(|| handle.lease_of("k8")).await, Ok(Some(lease(8))));
        let refused = served(|| handle.claim(lease(9), ["k7"])).await.unwrap_err();
        assert_eq!(refused.refusal(), Some(Error::ItemHeld(lease(7))), "a refusal comes back");
    }
    // Many renews are in flight at once, over one connection.
    let renews = (0..500).map(|number| {
        let handle = handles[number % 3].clone();
        tokio::spawn(async move { served(|| handle.renew(lease(7))).await })
    });
    for renewed in renews.collect::<Vec<_>>() {
        assert_eq!(renewed.await.unwrap(), Ok(DAY));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_keep_alive_survives_failover() {
    let mut group = bootstrap().await;
    grant(group.handles[0].as_ref().unwrap(), lease(7), Ttl::from_secs(6)).await;
    let first = leader(&group).await;
    let other = group.handles[(first + 1) % 3].clone().unwrap();
    let Ok(mut guard) = served(|| other.keep_alive(lease(7))).await else {
        return assert_timely(false, "the lease expired before its first renew");
    };
    group.kill(first as u64 + 1).await;
    let lost = timeout(Duration::from_secs(9), guard.lost()).await;
    assert_ne!(leader(&group).await, first);
    let found = served(|| other.lookup(lease(7))).await.unwrap();
    assert_timely(lost.is_err() && found.is_some(), format_args!("the lease is lost: {lost:?}"));
}

/// A host whose commands block the disks of all members until an [`Unblock`] is dropped.
struct Slow;

static IS_BLOCKED: AtomicBool = AtomicBool::new(true);

struct Unblock;

impl Drop for Unblock {
    fn drop(&mut self) {
        IS_BLOCKED.store(false, Ordering::Relaxed);
    }
}

impl HostTables for Slow {
    #[expect(clippy::disallowed_methods, reason = "a slow disk")]
    fn apply(
        &mut self,
        _: &WriteTransaction,
        _: LogIndex,
        _: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        while IS_BLOCKED.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(Vec::new())
    }

    fn save(&mut self, _: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        Ok(Vec::new())
    }

    fn restore(&mut self, _: &WriteTransaction, _: &[u8]) -> Result<(), redb::Error> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timeout_cancels_forwarded_request() {
    let mut group = Group::prepare(3);
    let _unblock = Unblock;
    let config = |group: &Group, member| {
        let mut config = group.config(member);
        config.forwards = true;
        config.store = |store| store.host_tables(Slow);
        config
    };
    for member in 1..=3 {
        let mut config = config(&group, member);
        config.leases =
            config.leases.with_queue(NonZeroU32::MIN).with_request_timeout(DAY.as_duration());
        group.open_as(member, config).await.unwrap();
    }
    grant(group.handles[0].as_ref().unwrap(), lease(7), DAY).await;
    let leads = leader(&group).await;
    let other = (leads + 1) % 3;
    group.kill(other as u64 + 1).await;
    let mut short_timeout = config(&group, other as u64 + 1);
    short_timeout.leases = short_timeout.leases.with_request_timeout(Duration::from_millis(300));
    group.open_as(other as u64 + 1, short_timeout).await.unwrap();
    let handle = group.handles[other].as_ref().unwrap();
    served(|| handle.lookup(lease(7))).await.unwrap();
    let command = HostCommand { lease: None, items: Vec::new(), payload: Vec::new() };
    let answer =
        eventually("a forwarded request", async || match handle.host(command.clone()).await {
            Err(CallError::Request(RequestError::NotPrimary { .. })) => None,
            answer => Some(answer),
        });
    assert_eq!(answer.await, Err(RequestError::Unknown.into()));
    // The leader admits one request at a time, and frees that slot while its disk is still blocked.
    let leader = group.handles[leads].as_ref().unwrap();
    assert!(within("room", leader.attach(lease(7), [""])).await.is_err(), "a key is not empty");
}

/// Thousands of blocked renews must not stop the leader from reading this member's connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocked_renews_delay_no_others() {
    let leases = lessor::Config::default().with_revoke_rate(NonZeroU32::MIN);
    let group = bootstrap_with(leases.with_request_timeout(DAY.as_duration())).await;
    let other = group.handles[(leader(&group).await + 1) % 3].clone().unwrap();
    grant(&other, lease(7), DAY).await;
    // One of these leases is revoked each second, so the last one outlasts the test.
    let last = lease(2_000);
    let ttl = Ttl::from_secs(1);
    stream::iter(1_000..2_000).for_each_concurrent(None, |id| grant(&other, lease(id), ttl)).await;
    grant(&other, last, ttl).await;
    eventually("expiry", async || other.time_to_live(last).await.ok().filter(Duration::is_zero))
        .await;
    let late = (0..4_200).map(|_| {
        let other = other.clone();
        tokio::spawn(async move { other.renew(last).await })
    });
    let late: Vec<_> = late.collect();
    // The sleep lets the renews reach the leader. If some have not, the test is only weaker.
    sleep(Duration::from_secs(1)).await;
    assert_eq!(served(|| other.renew(lease(7))).await, Ok(DAY));
    let all_wait = late.iter().all(|late| !late.is_finished());
    assert_timely(all_wait, "the renews did not wait for the revoke");
}

/// Back-to-back requests must not starve the member's election.
#[tokio::test]
async fn back_to_back_requests() {
    let group = Group::bootstrap(1).await;
    let handle = group.handles[0].as_ref().unwrap();
    within("a grant", async { while handle.grant(None, DAY).await.is_err() {} }).await;
}
