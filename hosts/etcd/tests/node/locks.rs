//! What a Lock call sends to the log.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::RequestError;
use lessor::internal::proxy::{Proxy, ProxyCall};
use lessor_etcd::proto::etcdserverpb::{CompactionRequest, PutRequest, RangeRequest};
use lessor_etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use lessor_etcd::{Error, Node, Settings};
use tokio::time::{sleep, timeout};

use crate::setup::{Round, Setup, lock, node, setup};

#[tokio::test(start_paused = true)]
async fn free_lock_takes_one_quorum_round() {
    let Setup { node, rounds, .. } = setup().await;
    node.lock(free()).await.unwrap();
    assert_eq!(Vec::from_iter(rounds.try_iter()), [Round::Write]);
}

#[tokio::test(start_paused = true)]
async fn repeated_lock_writes_nothing() {
    let Setup { node, rounds, .. } = setup().await;
    let before = node.header();
    assert_eq!(node.lock(lock(1)).await.unwrap().header, before);
    assert_eq!(Vec::from_iter(rounds.try_iter()), [Round::ReadIndex]);
}

#[tokio::test(start_paused = true)]
async fn lock_repeated_at_other_members_writes_once() {
    let Setup { node, peer, .. } = setup().await;
    for member in [&peer, &node, &peer] {
        member.lock(lock(1)).await.unwrap();
        assert_eq!(version(&node, "lock/1").await, Some(2));
    }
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
        let before = node.header();
        handle.demote().await.unwrap();
        let mut call = Box::pin(node.lock(free()));
        assert!(timeout(Duration::from_secs(1), &mut call).await.is_err());
        let _call = (!is_cancelled).then_some(call);
        handle.promote().await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(node.header() == before, is_cancelled);
        assert_eq!(node.has_waiters(), !is_cancelled);
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_call_releases_a_free_lock() {
    let node = node().await;
    let mut call = Box::pin(node.lock(free()));
    assert!(call.as_mut().now_or_never().is_none());
    assert_eq!(version(&node, "free/2").await, Some(1));
    drop(call);
    assert_eq!(version(&node, "free/2").await, None);
    assert!(!node.has_waiters());
}

#[tokio::test(start_paused = true)]
async fn cancelled_call_keeps_the_lock_of_its_retry() {
    for is_same_member in [false, true] {
        let Setup { node, peer, .. } = setup().await;
        let mut call = Box::pin(node.lock(free()));
        assert!(call.as_mut().now_or_never().is_none());
        assert_eq!(version(&node, "free/2").await, Some(1));
        let member = if is_same_member { &node } else { &peer };
        member.lock(free()).await.unwrap();
        drop(call);
        assert_eq!(version(&node, "free/2").await, Some(2));
    }
}

#[tokio::test(start_paused = true)]
async fn lock_that_was_taken_back_is_not_written_again() {
    let node = node().await;
    let mut calls = [Box::pin(node.lock(lock(2))), Box::pin(node.lock(lock(2)))];
    for call in &mut calls {
        assert!(timeout(Duration::from_secs(1), call).await.is_err());
    }
    node.unlock(UnlockRequest { key: "lock/1".into() }).await.unwrap();
    calls[0].as_mut().await.unwrap();
    drop(calls);
    let revision = node.lock(free()).await.unwrap().header.unwrap().revision;
    node.compact(CompactionRequest { revision, physical: false }).await.unwrap();
    node.lock(lock(2)).await.unwrap();
    assert_eq!(version(&node, "lock/2").await, Some(3));
}

#[tokio::test(start_paused = true)]
async fn clean_up_backs_off() {
    let Setup { node, handle, replica, .. } = setup().await;
    let (mut proxy, proxied) = Proxy::new(None);
    let caller = Node::new(proxied, replica, Settings::default());
    let mut call = Box::pin(caller.lock(lock(2)));
    assert!(call.as_mut().now_or_never().is_none());
    let mut relay = async |fails: bool| {
        let Some(ProxyCall::Request(_, request, responder, _)) = proxy.recv().await else {
            panic!("expected a request");
        };
        let response = if fails {
            Err(RequestError::Unknown)
        } else {
            Ok(handle.request(request).await.unwrap())
        };
        drop(responder.send(response));
        handle.executor().now()
    };
    relay(false).await;
    drop(call);
    let failed_at = relay(true).await;
    assert!(relay(false).await > failed_at);
    assert_eq!(version(&node, "lock/2").await, None);
}

/// The engine stalls while two calls with one lease are in flight, at one member or at two.
#[tokio::test(start_paused = true)]
async fn stalled_calls_that_are_cancelled_leave_the_lock_free() {
    for is_in_doubt in [false, true] {
        let Setup { node, handle, replica, .. } = setup().await;
        let (mut proxy, proxied) = Proxy::new(None);
        let members =
            [(); 2].map(|()| Node::new(proxied.clone(), replica.clone(), Settings::default()));
        for member in &members {
            assert!(timeout(Duration::from_millis(100), member.lock(free())).await.is_err());
        }
        tokio::spawn(async move {
            for count in 0.. {
                let Some(ProxyCall::Request(_, request, responder, _)) = proxy.recv().await else {
                    return;
                };
                let response = handle.request(request).await.unwrap();
                drop(responder.send(if is_in_doubt && count < 2 {
                    Err(RequestError::Unknown)
                } else {
                    Ok(response)
                }));
            }
        });
        assert_eq!(version(&node, "free/2").await, None);
        assert_eq!(node.header().unwrap().revision, 4, "the key was created and deleted");
    }
}

#[tokio::test(start_paused = true)]
async fn cancelled_repeat_keeps_the_lock() {
    let Setup { node, peer, .. } = setup().await;
    for member in [&node, &peer] {
        for polls in 1..20 {
            let mut call = Box::pin(member.lock(lock(1)));
            for _ in 0..polls {
                if call.as_mut().now_or_never().is_some() {
                    break;
                }
                tokio::task::yield_now().await;
            }
            drop(call);
            assert!(version(&node, "lock/1").await.is_some());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_lock_keeps_the_value() {
    let Setup { node, peer, .. } = setup().await;
    let mut waiter = pin!(node.lock(lock(2)));
    assert!(timeout(Duration::from_secs(1), &mut waiter).await.is_err());
    for lease in [1, 2] {
        write_value(&node, lease).await;
    }
    peer.lock(lock(1)).await.unwrap();
    node.unlock(UnlockRequest { key: "lock/1".into() }).await.unwrap();
    let key = peer.lock(lock(2)).await.unwrap().key;
    let found = node.range(RangeRequest { key, ..RangeRequest::default() }).await.unwrap();
    assert_eq!(found.kvs[0].value, b"value");
}

#[tokio::test(start_paused = true)]
async fn waiter_that_wrote_its_key_leaves_unless_a_retry_waits() {
    for has_retry in [false, true] {
        let Setup { node, peer, .. } = setup().await;
        let mut call = Box::pin(node.lock(lock(2)));
        assert!(timeout(Duration::from_secs(1), &mut call).await.is_err());
        let mut retry = Box::pin(peer.lock(lock(2)));
        if has_retry {
            assert!(timeout(Duration::from_secs(1), &mut retry).await.is_err());
        }
        write_value(&peer, 2).await;
        drop(call);
        assert_eq!(version(&node, "lock/2").await.is_some(), has_retry);
        drop(retry);
        assert_eq!(version(&node, "lock/2").await, None);
    }
}

async fn write_value(node: &Node, lease: i64) {
    let key = format!("lock/{lease}").into();
    node.put(PutRequest { key, value: "value".into(), lease, ..PutRequest::default() })
        .await
        .unwrap();
}

/// The write has three copies of the name: the key, and both ends of the queue's range.
#[tokio::test(start_paused = true)]
async fn longest_lock_name() {
    let node = node().await;
    let request = |len| LockRequest { name: vec![b'n'; len], lease: 2 };
    let third = Node::MAX_REQUEST_BYTES / 3;
    assert_eq!(node.lock(request(third - 20)).await.err(), None);
    assert_eq!(node.lock(request(third)).await.err(), Some(Error::RequestTooLarge));
}

fn free() -> LockRequest {
    LockRequest { name: "free".into(), lease: 2 }
}

/// Returns the version of a key, once the runtime is idle.
async fn version(node: &Node, key: &str) -> Option<i64> {
    sleep(Duration::from_secs(1)).await;
    let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
    node.range(request).await.unwrap().kvs.first().map(|kv| kv.version)
}
