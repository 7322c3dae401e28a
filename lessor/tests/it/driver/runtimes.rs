//! A session that is used from tokio runtimes that shut down before it does.
//!
//! Each runtime has one thread and runs only inside its `block_on`, so the tests decide what runs when.

use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use lessor::concurrency::{Election, Error, Mutex, Session};
use lessor::driver::{CallError, Handle};
use lessor::{Item, Ttl};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::concurrency::engine;

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

/// An engine and a session on one runtime.
struct Owner {
    runtime: Runtime,
    leases: Handle,
    session: Session,
}

impl Owner {
    fn new() -> Self {
        let runtime = runtime();
        let leases = runtime.block_on(engine());
        let session = runtime.block_on(Session::new(&leases, Ttl::from_secs(86_400))).unwrap();
        Self { runtime, leases, session }
    }

    /// The paused clock advances only when no task and no blocking work is left.
    fn run_until_idle(&self) {
        self.runtime.block_on(async { sleep(Duration::from_millis(1)).await });
    }

    fn items(&self) -> Vec<Item> {
        self.run_until_idle();
        self.runtime.block_on(self.leases.items(self.session.lease(), None, 9)).unwrap().unwrap()
    }

    /// Runs `work` on a new runtime for `turns` turns, and shuts that runtime down. Returns the output if `work` has
    /// finished.
    fn run_elsewhere<T: Send + 'static>(
        &self,
        turns: usize,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let other = runtime();
        let (sender, mut output) = oneshot::channel();
        other.spawn(async move { drop(sender.send(work.await)) });
        for _ in 0..turns {
            other.block_on(tokio::task::yield_now());
            self.run_until_idle();
        }
        drop(other);
        output.try_recv().ok()
    }
}

/// Enough for a contender to run until it blocks.
const TURNS: usize = 40;

#[test]
fn shutdown_during_acquire_leaves_no_item() {
    for (is_contended, is_campaign) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let owner = Owner::new();
        let mutex = Mutex::new(&owner.session, "a").unwrap();
        let election = Election::new(&owner.session, "a").unwrap();
        let hold = async { (mutex.lock().await.unwrap(), election.campaign("").await.unwrap()) };
        let _held = is_contended.then(|| owner.runtime.block_on(hold));
        let before = owner.items();
        for turns in 0..TURNS {
            let mutex = mutex.clone();
            let election = election.clone();
            owner.run_elsewhere(turns, async move {
                let _leadership =
                    if is_campaign { Some(election.campaign("").await) } else { None };
                let _guard = mutex.lock().await;
                std::future::pending::<()>().await;
            });
            assert_eq!(owner.items(), before, "after {turns} turns");
        }
        assert!(owner.session.is_valid());
    }
}

#[test]
fn guard_outlives_acquiring_runtime() {
    let owner = Owner::new();
    let mutex = Mutex::new(&owner.session, "a").unwrap();
    let guard = owner.run_elsewhere(TURNS, async move { mutex.lock().await }).unwrap().unwrap();
    assert_eq!((guard.is_valid(), owner.items().len()), (true, 1));
    // The guard is dropped outside any runtime.
    drop(guard);
    assert_eq!(owner.items(), []);
}

#[test]
fn session_ends_with_its_runtime() {
    let owner = Owner::new();
    let leases = owner.leases.clone();
    let open = async move { Session::new(&leases, Ttl::from_secs(86_400)).await };
    let mutex = Mutex::new(&owner.run_elsewhere(TURNS, open).unwrap().unwrap(), "a").unwrap();
    let error = owner.runtime.block_on(mutex.lock()).unwrap_err();
    assert_eq!(error, Error::SessionLost(CallError::Unattended));
}

#[test]
fn pinned_executor_falls_back_to_caller() {
    let owner = Owner::new();
    let pinned = runtime().block_on(async { owner.leases.executor().pinned() });
    let run = async || {
        let (sender, ran) = oneshot::channel();
        pinned.spawn(async { sender.send(()).unwrap() });
        ran.await.is_ok()
    };
    assert!(owner.runtime.block_on(run()));
    let without_runtime = pin!(run()).poll(&mut Context::from_waker(Waker::noop()));
    assert_eq!(without_runtime, false.into());
}
