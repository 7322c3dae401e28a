//! Time, tasks and random numbers for code that runs both on tokio and under the simulator.

use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::pinned::Pinned;
use super::platform::{ExecutorPlatform, Milestone, Task};
use super::runtime::Runtime;
use super::suspend::SuspendAware;
use crate::Instant;

/// An application's clock, tasks and random numbers; see [`Handle::executor`](super::Handle::executor).
///
/// In production these are the current tokio runtime's and the system's, and the clock counts system suspend as
/// [`keep_alive`](super::Handle::keep_alive) does. Under the simulator they are those of a simulated process.
#[derive(Clone)]
pub struct Executor(pub(super) Arc<dyn ExecutorPlatform>);

impl Executor {
    pub(super) fn tokio() -> Self {
        Self(Arc::new(Tokio(LazyLock::new(SuspendAware::new))))
    }

    /// The time on a monotonic clock. Its origin is arbitrary, and shared only by clones of one handle.
    #[must_use]
    pub fn now(&self) -> Instant {
        self.0.now()
    }

    /// Returns after `duration`, or later.
    pub async fn sleep(&self, duration: Duration) {
        self.0.sleep_until(self.now().saturating_add(duration)).await;
    }

    /// Runs a future for at most `duration`. Drops it and returns `None` if it takes longer.
    pub async fn timeout<T>(&self, duration: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            output = work => Some(output),
            () = self.sleep(duration) => None,
        }
    }

    /// Runs a detached task. Use a channel for its result.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(Box::pin(task));
    }

    /// An executor that spawns on the current tokio runtime, whichever thread calls it later. Use it for clean-up that
    /// must outlive its caller's runtime, or that starts in a destructor.
    ///
    /// Once that runtime has shut down, new tasks run on the caller's runtime, and are dropped if there is none.
    /// Outside of a tokio runtime and under the simulator, this method returns a plain clone.
    #[must_use]
    pub fn pinned(&self) -> Self {
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if self.0.spawns_on_current_runtime() => {
                Self(Arc::new(Pinned::new(self.0.clone(), runtime)))
            }
            Ok(_) | Err(_) => self.clone(),
        }
    }

    /// Returns a uniformly distributed random number. Under the simulator it is derived from the seed.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.0.random()
    }

    pub(crate) fn report(&self, milestone: Milestone<'_>) {
        self.0.report(milestone);
    }
}

impl fmt::Debug for Executor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Executor")
    }
}

/// An executor's clock, for a keep-alive.
pub(super) struct Timer(pub(super) Executor);

impl Runtime for Timer {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send {
        self.0.0.sleep_until(deadline)
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        std::future::ready(work())
    }

    fn simulated_platform(&self) -> Option<Arc<dyn ExecutorPlatform>> {
        Some(self.0.0.clone())
    }
}

/// The platform on tokio. Its clock is created lazily, because an engine on another runtime may have no system clock.
struct Tokio(LazyLock<SuspendAware>);

impl ExecutorPlatform for Tokio {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn sleep_until(&self, deadline: Instant) -> Task<'_> {
        Box::pin(self.0.sleep_until(deadline))
    }

    fn spawn(&self, task: Task<'static>) {
        drop(tokio::spawn(task));
    }

    fn spawns_on_current_runtime(&self) -> bool {
        true
    }

    fn random(&self) -> u64 {
        getrandom::u64().expect("the system provides random numbers")
    }
}
