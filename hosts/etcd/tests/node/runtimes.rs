//! A node that is used from tokio runtimes that shut down before it does.
//!
//! Each runtime has one thread and runs only inside its `block_on`, so the tests decide what runs when.

use std::time::Duration;

use lessor_etcd::Node;
use lessor_etcd::proto::etcdserverpb::RangeRequest;
use tokio::runtime::{Builder, Runtime};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::setup::{lock, node};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// The number of keys, once the runtime is idle.
async fn keys(node: &Node) -> i64 {
    sleep(Duration::from_secs(1)).await;
    let all = RangeRequest { key: vec![0], range_end: vec![0], ..RangeRequest::default() };
    node.range(all).await.unwrap().count
}

#[test]
fn shutdown_during_lock_leaves_no_key() {
    let own = runtime();
    let node = own.block_on(node());
    let mut has_waited = false;
    for turns in 1..10 {
        let other = runtime();
        let caller = node.clone();
        other.spawn(async move { caller.lock(lock(2)).await });
        other.block_on(yield_now());
        for _ in 1..turns {
            has_waited |= own.block_on(keys(&node)) == 2;
            other.block_on(yield_now());
        }
        drop(other);
        assert_eq!((own.block_on(keys(&node)), node.has_waiters()), (1, false), "{turns} turns");
    }
    assert!(has_waited);
}

#[test]
fn drop_lock_call_outside_runtime() {
    let own = runtime();
    let node = own.block_on(node());
    let mut call = Box::pin(node.lock(lock(2)));
    own.block_on(async {
        tokio::select! {
            biased;
            _ = &mut call => panic!("lease 1 holds the lock"),
            keys = keys(&node) => assert_eq!(keys, 2),
        }
    });
    drop(call);
    assert_eq!(own.block_on(keys(&node)), 1);
}
