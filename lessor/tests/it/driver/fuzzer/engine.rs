//! One run of the driver, from `Driver::open` to its end, and the rules for that end.

use std::sync::Arc;

use lessor::backend::Backend;
use lessor::driver::{CallError, Driver, DriverError, Handle, WeakHandle};
use lessor::{RequestError, Ttl};
use tokio::task::JoinHandle;

use super::log::TestLog;
use super::observer::{FuzzObserver, ObserverState};
use super::runtime::Stepped;
use super::store::TestStore;
use super::world::{Shared, World, expect_eq};

#[derive(Default)]
pub(super) struct Engine {
    pub(super) is_running: bool,
    /// `None` before the driver is open, and once the last handle is to be dropped.
    pub(super) handle: Option<Handle>,
    pub(super) weak: Option<WeakHandle>,
    /// Whether the driver closes its store as in production. Its handle's executor then reads the system's boot
    /// clock, so clients that need an executor are remote.
    pub(super) has_threads: bool,
    pub(super) open_fault: Option<OpenFault>,
    pub(super) is_stopping: bool,
    pub(super) is_aborted: bool,
    pub(super) has_store_failed: bool,
    pub(super) has_lock_failed: bool,
    pub(super) has_log_failed: bool,
    pub(super) observer: ObserverState,
    /// The servers of remote clients, which end with the engine.
    pub(super) servers: Vec<JoinHandle<()>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OpenFault {
    Config,
    Load,
    Digest,
    Log,
}

impl Engine {
    pub(super) fn is_serving(&self) -> bool {
        self.is_running && self.handle.is_some() && !self.is_stopping && !self.must_fail()
    }

    pub(super) fn must_fail(&self) -> bool {
        self.is_aborted || self.has_store_failed || self.has_lock_failed || self.has_log_failed
    }

    /// Whether the end of the engine explains an error.
    pub(super) fn explains(&self, error: &CallError) -> bool {
        match error {
            CallError::Failed(error) => self.may_fail_with(error),
            CallError::Request(RequestError::Stopped) => self.is_stopping || self.is_aborted,
            CallError::Request(_) | CallError::Rejected(_) | CallError::Unattended => false,
            _ => unreachable!("{error:?}"),
        }
    }

    fn may_fail_with(&self, error: &DriverError) -> bool {
        match error {
            DriverError::Aborted => self.is_aborted,
            DriverError::Backend(_) => self.has_store_failed || self.has_lock_failed,
            DriverError::Log(_) => self.has_log_failed,
            DriverError::Config(_) => self.open_fault == Some(OpenFault::Config),
            DriverError::Digest { .. } => self.open_fault == Some(OpenFault::Digest),
            DriverError::State(_) => false,
            _ => unreachable!("{error:?}"),
        }
    }
}

pub(super) fn start(shared: &Shared, open_fault: Option<OpenFault>) -> JoinHandle<()> {
    let store: Box<dyn Backend> = Box::new(TestStore::open(shared));
    let mut world = shared.lock();
    let mut config = world.config.clone();
    if open_fault == Some(OpenFault::Config) {
        config.min_ttl = Ttl::from_millis(u64::MAX);
    }
    world.engine = Engine {
        is_running: true,
        has_threads: world.one_in(3),
        open_fault,
        has_store_failed: open_fault == Some(OpenFault::Load),
        has_log_failed: open_fault == Some(OpenFault::Log),
        ..Engine::default()
    };
    world.disrupt();
    drop(world);
    let running = shared.on_drop(|world| {
        world.engine.is_running = false;
        world.engine.servers.iter().for_each(JoinHandle::abort);
    });
    let this = shared.clone();
    shared.spawn(async move {
        let _running = running;
        let outcome =
            match Driver::open(&config, Stepped::new(&this), store, TestLog(this.clone())).await {
                Ok((handle, driver)) => {
                    expect_eq("the fault with which a driver has opened", &None, &open_fault);
                    this.lock().engine.weak = Some(handle.downgrade());
                    this.lock().engine.handle = Some(handle);
                    driver.observe(FuzzObserver(this.clone())).run().await
                }
                Err(error) => Err(error.into()),
            };
        check_outcome(&mut this.lock(), "the driver", &outcome);
    })
}

pub(super) async fn stop(shared: Shared, handle: Handle) {
    shared.lock().engine.is_stopping = true;
    let rule = |world: &mut World| expect_running(world, "`stop`");
    let outcome = shared.checking(handle.stop(), rule).await;
    check_outcome(&mut shared.lock(), "`stop`", &outcome);
}

/// The rule for everything that still waits at the end of a step.
#[track_caller]
pub(super) fn expect_running(world: &World, waiter: impl std::fmt::Display) {
    assert!(world.engine.is_running, "expected {waiter} to end with the engine, but it waits");
}

/// The rules for an idle runtime.
pub(super) fn check(world: &World) {
    let World { engine, store, log, .. } = world;
    assert!(
        !store.has_blocked_runtime,
        "expected the store and its lock check to be dropped in a blocking job, but one was not"
    );
    assert!(
        !engine.is_aborted || log.is_dropped,
        "expected an aborted engine to end immediately, but it still has its log"
    );
    if world.jobs > 0 || !world.delayed.is_empty() {
        return;
    }
    if engine.is_running {
        assert!(!engine.must_fail(), "expected the engine to end after a failure, but it runs");
        let has_handle = engine.weak.as_ref().and_then(WeakHandle::upgrade).is_some();
        assert!(
            has_handle && !engine.is_stopping || engine.observer.has_requests(),
            "expected the engine to stop, because no request is left, but it runs"
        );
    } else {
        expect_eq("the stores and lock checks that outlive the engine", &0, &store.open_resources);
    }
}

fn check_outcome(world: &mut World, subject: &str, outcome: &Result<(), Arc<DriverError>>) {
    match outcome {
        Ok(()) => world.say(format_args!("  {subject} returns")),
        Err(error) => world.say(format_args!("  {subject} fails: {error}")),
    }
    world.reach("the store ends the engine", world.engine.has_store_failed);
    let World { engine, store, log, .. } = world;
    if let Err(error) = outcome {
        assert!(engine.may_fail_with(error), "expected {subject} not to fail, but got: {error}");
    } else {
        let was_asked = engine.is_stopping || engine.handle.is_none();
        assert!(was_asked, "expected the engine to run until a stop, but {subject} returns `Ok`");
        let has_failed = engine.has_store_failed || engine.has_log_failed;
        assert!(!has_failed, "expected {subject} to report the failure, but got `Ok`");
        expect_eq("the durable index after a stop", &engine.observer.applied, &store.durable);
    }
    // An abort does not wait for a job in flight.
    assert!(
        store.open_resources == 0 || engine.is_aborted && world.jobs > 0,
        "expected the store to be closed when {subject} returns, but it is open"
    );
    assert!(
        log.is_closed || engine.is_aborted || engine.open_fault.is_some(),
        "expected the log to be closed when {subject} returns, but it is open"
    );
}
