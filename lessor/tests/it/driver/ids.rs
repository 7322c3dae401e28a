//! Generated lease IDs are unique across engines and across restarts.

use std::fs;
use std::path::Path;
use std::time::Duration;

use lessor::backend::{Backend, MemoryBackend, RedbBackend};
use lessor::driver::{Driver, Handle, LocalLog, TokioRuntime};
use lessor::{Config, LeaseId};

use super::recovery::SetClock;

#[tokio::test]
async fn fresh_stores_generate_distinct_ids() {
    let directory = tempfile::tempdir().unwrap();
    let mut picked = Vec::new();
    for name in ["one.redb", "two.redb"] {
        let path = directory.path().join(name);
        picked.push(picked_by(lessor::open(&path, Config::default()).await.unwrap()).await);
    }
    assert_ne!(picked[0], picked[1]);
}

/// A driver on a manual clock draws no salt, but its stores do.
#[tokio::test]
async fn fresh_drivers_generate_distinct_ids() {
    let directory = tempfile::tempdir().unwrap();
    let mut picked = Vec::new();
    for name in ["one.redb", "two.redb"] {
        let store = RedbBackend::open(directory.path().join(name)).unwrap();
        picked.push(picked_by(driven(store, &Config::default()).await).await);
    }
    assert_ne!(picked[0], picked[1]);
}

#[tokio::test]
async fn no_id_reuse_after_restore() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.redb");
    let copy = directory.path().join("copy");
    let granted = picked_by(open(&path).await).await;
    fs::copy(&path, &copy).unwrap();
    let held = picked_by(open(&path).await).await;
    fs::copy(&copy, &path).unwrap();

    let leases = open(&path).await;
    let new = leases.grant(None, DAY).await.unwrap().id;
    assert!(new != granted && new != held, "{new} again");
    // The holder of a lease that the copy lacks gets an error, and affects no other lease.
    assert!(leases.renew(held).await.is_err());
    assert!(leases.revoke(held).await.is_err());
    assert!(leases.lookup(new).await.unwrap().is_some());
    leases.stop().await.unwrap();
}

/// A commit of many grants then writes a few pages, instead of one per grant.
#[tokio::test]
async fn concurrent_grants_get_adjacent_ids() {
    let leases = driven(MemoryBackend::new(), &Config::default()).await;
    let mut ids = Vec::new();
    for _ in 0..100 {
        ids.push(leases.grant(None, DAY).await.unwrap().id.get());
    }
    let first = ids[0];
    assert_eq!(ids, (first..first + 100).collect::<Vec<_>>());
}

#[tokio::test]
async fn same_salt_same_ids() {
    for salt in [0, 7, u64::MAX] {
        let config = Config::default().with_id_salt(salt);
        let store = MemoryBackend::new().with_id_salt(salt);
        let mut picked = vec![
            picked_by(driven(MemoryBackend::new(), &config).await).await,
            picked_by(driven(store.clone(), &Config::default()).await).await,
            picked_by(driven(store.with_id_salt(9), &config).await).await,
        ];
        picked.dedup();
        assert_eq!(picked.len(), 1, "{picked:?}");
    }
}

async fn open(path: &Path) -> Handle {
    lessor::open(path, Config::default()).await.unwrap()
}

async fn driven(store: impl Backend, config: &Config) -> Handle {
    let runtime = SetClock(TokioRuntime::new(), None);
    let log = LocalLog::new();
    let (handle, driver) = Driver::open(config, runtime, store, log).await.unwrap();
    drop(tokio::spawn(driver.run()));
    handle
}

/// Returns the first ID that the engine generates, and stops it.
async fn picked_by(leases: Handle) -> LeaseId {
    let id = leases.grant(None, DAY).await.unwrap().id;
    leases.stop().await.unwrap();
    id
}

const DAY: Duration = Duration::from_secs(86_400);
