//! What a renew or a read waits for: a check of the store's lock, but no commit of items.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use lessor::backend::{Backend, BackendError, LockCheck, MemoryBackend, Stored};
use lessor::driver::{CallError, Driver, Handle, LocalLog, Runtime as _};
use lessor::{Config, LeaseId, LeaseOrder, Request, Transaction, Ttl};
use tokio::time::sleep;

use super::slow_disk::SlowDisk;

const ID: LeaseId = LeaseId::new(7).unwrap();
const TTL: Ttl = Ttl::from_secs(2);

#[tokio::test(start_paused = true)]
async fn lost_lock_ends_the_engine_before_any_response() {
    for request in [
        Request::Renew { id: ID },
        Request::Lookup { id: ID },
        Request::TimeToLive { id: ID },
        Request::Items { id: ID, after: None, limit: 1 },
        Request::Leases { order: LeaseOrder::Id, after: None, limit: 1 },
        Request::LeaseOf { item: "lock".into() },
        Request::Grant { id: Some(ID), ttl: TTL },
    ] {
        let session = Arc::<Session>::default();
        let handle = start(SlowDisk::default(), Some(&session)).await;
        assert!(!matches!(handle.request(request.clone()).await, Err(CallError::Failed(_))));
        session.is_lost.store(true, SeqCst);
        let error = handle.request(request.clone()).await.unwrap_err();
        assert_eq!(error.to_string(), "the lease engine has failed: the lock is lost", "{request}");
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_renews_share_checks() {
    let session = Arc::<Session>::default();
    let handle = start(SlowDisk::with_latency(Duration::from_millis(5)), Some(&session)).await;
    let mut renews = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let handle = handle.clone();
        renews.spawn(async move { handle.renew(ID).await });
    }
    assert_eq!(renews.join_all().await, vec![Ok(TTL); 100]);
    assert_eq!(session.checks.load(SeqCst), 2);
}

/// The member repeats a round that has timed out, so the second round queues behind the stalled check.
#[tokio::test(start_paused = true)]
async fn engine_serves_again_after_a_stalled_check() {
    let session = Arc::<Session>::default();
    let disk = SlowDisk::default();
    let handle = start(disk.clone(), Some(&session)).await;
    disk.stall_next(Duration::from_secs(10));
    handle.lease_of("lock").await.unwrap_err();
    assert_eq!(handle.lease_of("lock").await, Ok(None));
    assert_eq!(session.checks.load(SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn renew_overtakes_a_slow_attach() {
    for session in [None, Some(Arc::default())] {
        let disk = SlowDisk::default();
        let handle = start(disk.clone(), session.as_ref()).await;
        let alive = handle.keep_alive(ID).await.unwrap();
        disk.stall_next(Duration::from_secs(3));
        let started = disk.now();
        let meanwhile = async {
            sleep(Duration::from_millis(100)).await;
            handle.renew(ID).await.unwrap();
            let renewed = disk.now().saturating_since(started);
            assert_eq!(handle.lookup(ID).await.unwrap().unwrap().items.len(), 1);
            [renewed, disk.now().saturating_since(started)]
        };
        let (attached, times) = tokio::join!(handle.attach(ID, ["a"]), meanwhile);
        attached.unwrap();
        assert_eq!(times, [100, 3_000].map(Duration::from_millis), "the lookup reports the item");
        assert!(alive.is_valid());
    }
}

#[tokio::test(start_paused = true)]
async fn renew_awaits_its_grant() {
    let disk = SlowDisk::default();
    let handle = start(disk.clone(), None).await;
    let id = LeaseId::new(8).unwrap();
    disk.stall_next(Duration::from_secs(1));
    let started = disk.now();
    let renew = async {
        sleep(Duration::from_millis(100)).await;
        handle.renew(id).await.map(|_| disk.now().saturating_since(started))
    };
    let (_, _, renewed) =
        tokio::join!(handle.grant(Some(id), TTL), handle.attach(id, ["a"]), renew);
    assert_eq!(renewed, Ok(Duration::from_secs(1)));
}

/// Starts an engine that has the lease `ID`.
async fn start(disk: SlowDisk, session: Option<&Arc<Session>>) -> Handle {
    let store: Box<dyn Backend> = Box::new(Store(MemoryBackend::new(), session.cloned()));
    let (handle, driver) =
        Driver::open(&Config::default(), disk, store, LocalLog::new()).await.unwrap();
    tokio::spawn(driver.run());
    handle.grant(Some(ID), TTL).await.unwrap();
    handle
}

#[derive(Default)]
struct Session {
    is_lost: AtomicBool,
    checks: AtomicUsize,
}

struct Store(MemoryBackend, Option<Arc<Session>>);

impl Backend for Store {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.0.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.0.commit(transaction)
    }

    fn lock_check(&mut self) -> Option<LockCheck> {
        let session = self.1.take()?;
        Some(LockCheck::new(move || {
            session.checks.fetch_add(1, SeqCst);
            if session.is_lost.load(SeqCst) {
                Err(BackendError::other("the lock is lost"))
            } else {
                Ok(())
            }
        }))
    }
}
