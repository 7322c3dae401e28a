//! What a Lock call sends to the log.

use std::pin::pin;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::RangeRequest;
use lessor_etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use tokio::time::{sleep, timeout};

use crate::setup::{Round, Setup, lock, node, setup};

#[tokio::test(start_paused = true)]
async fn free_lock_takes_one_quorum_round() {
    let Setup { node, rounds, .. } = setup().await;
    node.lock(LockRequest { name: "free".into(), lease: 2 }).await.unwrap();
    assert_eq!(Vec::from_iter(rounds.try_iter()), [Round::Write]);
}

#[tokio::test(start_paused = true)]
async fn repeated_lock_keeps_the_revision() {
    let node = node().await;
    let before = node.header();
    assert_eq!(node.lock(lock(1)).await.unwrap().header, before);
}

#[tokio::test(start_paused = true)]
async fn waiter_confirms_only_its_turn() {
    let Setup { node, rounds, .. } = setup().await;
    let mut waiter = pin!(node.lock(lock(2)));
    assert!(timeout(Duration::from_secs(1), waiter.as_mut()).await.is_err());
    assert_eq!(Vec::from_iter(rounds.try_iter()), [Round::Write]);
    node.unlock(UnlockRequest { key: "lock/1".into() }).await.unwrap();
    waiter.await.unwrap();
    assert_eq!(Vec::from_iter(rounds.try_iter()), [Round::Write, Round::ReadIndex]);
}

#[tokio::test(start_paused = true)]
async fn lock_cancelled_during_an_election_writes_no_key() {
    for is_cancelled in [false, true] {
        let Setup { node, handle, .. } = setup().await;
        handle.demote().await.unwrap();
        let mut call = Box::pin(node.lock(LockRequest { name: "free".into(), lease: 2 }));
        assert!(timeout(Duration::from_secs(1), &mut call).await.is_err());
        let _call = (!is_cancelled).then_some(call);
        handle.promote().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let own = RangeRequest { key: "free/2".into(), ..RangeRequest::default() };
        assert_eq!(node.range(own).await.unwrap().kvs.is_empty(), is_cancelled);
        assert_eq!(node.has_waiters(), !is_cancelled);
    }
}
