//! Aborting an engine's task during a commit, and reopening its store.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use lessor::backend::{BackendError, RedbBackend};
use lessor::driver::{Driver, DriverError, LocalLog, TokioRuntime};
use lessor::{Config, LeaseId};

/// The commit continues on its thread, so the store stays locked until it ends. The next opener sees the whole commit.
#[tokio::test]
async fn abort_holds_lock_until_commit_ends() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.redb");
    let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
    let (let_go, gate) = mpsc::channel::<()>();
    let (closed, mut closes) = tokio::sync::mpsc::unbounded_channel();
    let closing = Closing(closed);
    let store = RedbBackend::open(&path).unwrap().range_deleter(move |_, _| {
        let _kept_with_the_store = &closing;
        started.send(()).unwrap();
        gate.recv().map_err(|error| error.to_string())
    });
    let runtime = TokioRuntime::new();
    let log = LocalLog::new();
    let (leases, driver) = Driver::open(&Config::default(), runtime, store, log).await.unwrap();
    let engine = tokio::spawn(driver.run());
    let kept = LeaseId::new(7).unwrap();
    let revoked = LeaseId::new(8).unwrap();
    for id in [kept, revoked] {
        leases.grant(Some(id), DAY).await.unwrap();
        leases.attach(id, [format!("item of {id}")]).await.unwrap();
    }
    let revoke = tokio::spawn(async move { leases.revoke(revoked).await });
    starts.recv().await.unwrap();

    engine.abort();
    assert!(engine.await.unwrap_err().is_cancelled());
    assert!(revoke.await.unwrap().is_err(), "it was not acknowledged");
    for _ in 0..3 {
        assert!(is_locked(&path).await);
    }
    let_go.send(()).unwrap();
    closes.recv().await.unwrap();
    let leases = lessor::open(&path, Config::default()).await.unwrap();
    assert!(leases.lookup(kept).await.unwrap().is_some());
    assert_eq!(leases.lookup(revoked).await.unwrap(), None);
    assert_eq!(leases.lease_of(format!("item of {revoked}")).await.unwrap(), None);
    leases.stop().await.unwrap();
}

async fn is_locked(path: &Path) -> bool {
    let opened = lessor::open(path, Config::default()).await;
    matches!(opened, Err(DriverError::Backend(BackendError::Locked { .. })))
}

/// Signals that the store is closed: a store drops its deleter last.
struct Closing(tokio::sync::mpsc::UnboundedSender<()>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.send(()).unwrap();
    }
}

const DAY: Duration = Duration::from_secs(86_400);
