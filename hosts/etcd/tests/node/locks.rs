//! What a Lock call costs.

use std::pin::pin;
use std::time::Duration;

use lessor_etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use tokio::time::timeout;

use crate::setup::{Round, lock, node, observed_node};

#[tokio::test(start_paused = true)]
async fn free_lock_takes_one_quorum_round() {
    let (node, rounds) = observed_node().await;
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
    let (node, rounds) = observed_node().await;
    let mut waiter = pin!(node.lock(lock(2)));
    assert!(timeout(Duration::from_secs(1), waiter.as_mut()).await.is_err());
    assert_eq!(Vec::from_iter(rounds.try_iter()), [Round::Write]);
    node.unlock(UnlockRequest { key: "lock/1".into() }).await.unwrap();
    waiter.await.unwrap();
    assert_eq!(Vec::from_iter(rounds.try_iter()), [Round::Write, Round::ReadIndex]);
}
