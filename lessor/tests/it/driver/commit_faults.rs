//! A commit that fails, or whose process dies, before or after it is stored.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};
use lessor::driver::{CallError, Driver, DriverError, Handle, LocalLog, Runtime};
use lessor::{Config, Instant, LeaseId, RequestError, Transaction, Ttl};
use tokio::sync::Notify;

use super::slow_disk::SlowDisk;

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_commit_faults() {
    for failure in [Failure::Error, Failure::Crash] {
        for is_stored in [false, true] {
            let machine = Machine::default();
            let (handle, driver) = start(&machine).await;
            handle.grant(Some(id(1)), TTL).await.unwrap();

            *machine.fault.lock().unwrap() = Some(Fault { failure, is_stored });
            let grant = handle.grant(Some(id(2)), TTL);
            let (granted, ()) = tokio::join!(grant, end(&machine, driver, failure));
            assert!(is_unknown(&granted.unwrap_err()), "{failure:?}");

            let (handle, _driver) = start(&machine).await;
            assert_eq!(handle.renew(id(1)).await.unwrap(), TTL);
            assert_eq!(handle.renew(id(2)).await.is_ok(), is_stored, "{failure:?}");
            handle.grant(Some(id(3)), TTL).await.unwrap();
            handle.stop().await.unwrap();
        }
    }
}

const TTL: Ttl = Ttl::from_secs(60);

type Running = tokio::task::JoinHandle<Result<(), Arc<DriverError>>>;

async fn start(machine: &Machine) -> (Handle, Running) {
    let config = Config::default();
    let opened = Driver::open(&config, machine.clone(), machine.clone(), LocalLog::new()).await;
    let (handle, driver) = opened.unwrap();
    (handle, tokio::spawn(driver.run()))
}

async fn end(machine: &Machine, driver: Running, failure: Failure) {
    match failure {
        Failure::Error => {
            assert!(matches!(*driver.await.unwrap().unwrap_err(), DriverError::Backend(_)));
        }
        Failure::Crash => {
            machine.crashed.notified().await;
            // A driver that responded before its commit returned would do so now.
            tokio::time::sleep(Duration::from_secs(1)).await;
            driver.abort();
        }
    }
}

fn is_unknown(error: &CallError) -> bool {
    matches!(error, CallError::Request(RequestError::Unknown) | CallError::Failed(_))
}

fn id(number: i64) -> LeaseId {
    LeaseId::new(number).unwrap()
}

#[derive(Clone, Copy)]
struct Fault {
    failure: Failure,
    is_stored: bool,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Failure {
    Error,
    /// The commit never returns.
    Crash,
}

/// A store and a runtime that outlive their drivers.
#[derive(Clone, Default)]
struct Machine {
    store: Arc<Mutex<MemoryBackend>>,
    runtime: SlowDisk,
    /// The fault to inject into the next commit.
    fault: Arc<Mutex<Option<Fault>>>,
    crashed: Arc<Notify>,
}

impl Backend for Machine {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.store.lock().unwrap().load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        let fault = self.fault.lock().unwrap().take();
        if fault.is_none_or(|fault| fault.is_stored) {
            self.store.lock().unwrap().commit(transaction)?;
        }
        fault.map_or(Ok(()), |_| Err(BackendError::other("injected")))
    }
}

impl Runtime for Machine {
    fn now(&self) -> Instant {
        self.runtime.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send {
        self.runtime.sleep_until(deadline)
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let crashes = self.fault.lock().unwrap().is_some_and(|it| it.failure == Failure::Crash);
        let crashed = self.crashed.clone();
        let running = self.runtime.run_blocking(work);
        async move {
            let result = running.await;
            if crashes {
                crashed.notify_one();
                pending::<()>().await;
            }
            result
        }
    }
}
