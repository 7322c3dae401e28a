//! The driver on a backend that defers its commits.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};
use lessor::driver::{CallError, Driver, Handle, LocalLog, TokioRuntime};
use lessor::{Config, LogIndex, Transaction, Ttl};
use tokio::time::sleep;

const TTL: Ttl = Ttl::from_secs(60);

/// The applied index of each flush.
type Flushes = Arc<Mutex<Vec<LogIndex>>>;

struct Deferring {
    deferred: LogIndex,
    flushes: Flushes,
    is_broken: bool,
}

impl Backend for Deferring {
    fn load(&mut self) -> Result<Stored, BackendError> {
        MemoryBackend::new().load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        assert_eq!(transaction.changes, [], "it defers all but the start's skip to the clock");
        Ok(())
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        self.deferred = transaction.applied;
        true
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        self.flushes.lock().unwrap().push(self.deferred);
        if self.is_broken { Err(BackendError::other("the disk is broken")) } else { Ok(()) }
    }
}

async fn open(is_broken: bool) -> (Handle, Flushes) {
    let flushes = Flushes::default();
    let backend = Deferring { deferred: LogIndex(0), flushes: flushes.clone(), is_broken };
    let config = Config::default();
    let opened = Driver::open(&config, TokioRuntime::new(), backend, LocalLog::new());
    let (handle, driver) = opened.await.unwrap();
    tokio::spawn(driver.run());
    (handle, flushes)
}

#[tokio::test(start_paused = true)]
async fn steady_commits_share_a_flush_without_delaying_it() {
    let (handle, flushes) = open(false).await;
    let mut indexes = Vec::new();
    for _ in 0..6 {
        indexes.push(handle.grant(None, TTL).await.unwrap().index);
        sleep(Duration::from_millis(40)).await;
    }
    sleep(Duration::from_secs(10)).await;
    assert_eq!(*flushes.lock().unwrap(), [indexes[2], indexes[5]]);
}

#[tokio::test(start_paused = true)]
async fn stop_flushes() {
    let (handle, flushes) = open(false).await;
    let granted = handle.grant(None, TTL).await.unwrap();
    assert_eq!(*flushes.lock().unwrap(), []);
    handle.stop().await.unwrap();
    assert_eq!(*flushes.lock().unwrap(), [granted.index]);
}

#[tokio::test(start_paused = true)]
async fn failed_flush_ends_the_engine() {
    let (handle, _) = open(true).await;
    let granted = handle.grant(None, TTL).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(matches!(handle.renew(granted.id).await, Err(CallError::Failed(_))));
}
