//! A store with a blocking client is never called or dropped on an async thread, however its engine ends.
#![expect(clippy::disallowed_methods, reason = "the tests are about threads")]

use std::sync::{Arc, Mutex};
use std::thread::{self, ThreadId};
use std::time::Duration;

use lessor::backend::{Backend, BackendError, LockCheck, MemoryBackend, Stored, Undeleted};
use lessor::driver::{Driver, DriverError, Handle, LocalLog, TokioRuntime};
use lessor::{Config, Digest, LogIndex, Transaction, Ttl};

#[tokio::test]
async fn stop_and_abort() {
    for aborts in [false, true] {
        let calls = Calls::default();
        let (handle, driver) = open(&calls, None).await.unwrap();
        let engine = tokio::spawn(driver.run());
        use_engine(&handle).await;
        if aborts {
            handle.abort();
        }
        assert_eq!(handle.stop().await.is_err(), aborts);
        calls.assert_off_thread(&[
            "take_replies",
            "undeleted",
            "check",
            "drop store",
            "drop check",
        ]);
        assert_eq!(engine.await.unwrap().is_err(), aborts);
    }
}

#[tokio::test]
async fn task_is_aborted() {
    let calls = Calls::default();
    let (handle, driver) = open(&calls, None).await.unwrap();
    let engine = tokio::spawn(driver.run());
    use_engine(&handle).await;
    engine.abort();
    assert!(engine.await.unwrap_err().is_cancelled());
    calls.assert_off_thread(&["drop store", "drop check"]);
}

#[tokio::test]
async fn driver_never_runs() {
    let calls = Calls::default();
    drop(open(&calls, None).await.unwrap());
    calls.assert_off_thread(&["drop store", "drop check"]);

    let calls = Calls::default();
    let config = Config::default();
    drop(Driver::open(&config, TokioRuntime::new(), Store::new(&calls, None), LocalLog::new()));
    calls.assert_off_thread(&["drop store"]);
}

#[test]
fn runtime_shuts_down() {
    let calls = Calls::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let (_handle, driver) = runtime.block_on(open(&calls, None)).unwrap();
    runtime.spawn(driver.run());
    drop(runtime);
    calls.assert_off_thread(&["drop store", "drop check"]);
}

#[tokio::test]
async fn open_fails() {
    let calls = Calls::default();
    let opened = open(&calls, Some(Fault::WrongDigest)).await;
    assert!(matches!(opened, Err(DriverError::Digest { .. })));
    calls.assert_off_thread(&["drop store", "drop check"]);

    let calls = Calls::default();
    assert!(matches!(open(&calls, Some(Fault::Unreadable)).await, Err(DriverError::Backend(_))));
    calls.assert_off_thread(&["drop store"]);

    let calls = Calls::default();
    let config = Config::default().with_min_ttl(Duration::MAX);
    let opened =
        Driver::open(&config, TokioRuntime::new(), Store::new(&calls, None), LocalLog::new());
    assert!(matches!(opened.await, Err(DriverError::Config(_))));
    calls.assert_off_thread(&["drop store"]);
}

async fn open(
    calls: &Calls,
    fault: Option<Fault>,
) -> Result<(Handle, Driver<TokioRuntime, Store, LocalLog>), DriverError> {
    let store = Store::new(calls, fault);
    Driver::open(&Config::default(), TokioRuntime::new(), store, LocalLog::new()).await
}

async fn use_engine(handle: &Handle) {
    let id = handle.grant(None, Ttl::from_secs(86_400)).await.unwrap().id;
    handle.renew(id).await.unwrap();
}

/// The calls of a store, each with its thread.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<(&'static str, ThreadId)>>>);

impl Calls {
    fn note(&self, call: &'static str) {
        self.0.lock().unwrap().push((call, thread::current().id()));
    }

    /// The tests use current-thread runtimes, so the test's thread is the async one.
    #[track_caller]
    fn assert_off_thread(&self, expected: &[&str]) {
        let calls = self.0.lock().unwrap().clone();
        for (call, thread) in &calls {
            assert_ne!(*thread, thread::current().id(), "{call} ran on the async thread");
        }
        for expected in expected {
            assert!(calls.iter().any(|(call, _)| call == expected), "{expected} has not run");
        }
    }
}

struct Connection(Calls, &'static str);

impl Connection {
    fn note(&self, call: &'static str) {
        self.0.note(call);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.note(self.1);
    }
}

#[derive(Clone, Copy)]
enum Fault {
    WrongDigest,
    Unreadable,
}

struct Store {
    leases: MemoryBackend,
    connection: Connection,
    fault: Option<Fault>,
}

impl Store {
    fn new(calls: &Calls, fault: Option<Fault>) -> Self {
        Self {
            leases: MemoryBackend::new(),
            connection: Connection(calls.clone(), "drop store"),
            fault,
        }
    }
}

impl Backend for Store {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.connection.note("load");
        match self.fault {
            Some(Fault::WrongDigest) => {
                Ok(Stored { digest: Digest::from_u64(7), ..Stored::default() })
            }
            Some(Fault::Unreadable) => Err(BackendError::other("injected")),
            None => self.leases.load(),
        }
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.connection.note("commit");
        self.leases.commit(transaction)
    }

    fn lock_check(&mut self) -> Option<LockCheck> {
        self.connection.note("lock_check");
        let connection = Connection(self.connection.0.clone(), "drop check");
        Some(LockCheck::new(move || {
            connection.note("check");
            Ok(())
        }))
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        self.connection.note("take_replies");
        Vec::new()
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.connection.note("undeleted");
        Vec::new()
    }
}
