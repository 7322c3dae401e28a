//! A runtime whose blocking work takes time on tokio's paused clock.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::Instant;
use lessor::driver::{Runtime, TokioRuntime};

#[derive(Clone, Default)]
pub(super) struct SlowDisk {
    clock: TokioRuntime,
    latency: Duration,
    next_stall: Arc<Mutex<Duration>>,
}

impl SlowDisk {
    /// Delays every blocking call.
    pub(super) fn with_latency(latency: Duration) -> Self {
        Self { latency, ..Self::default() }
    }

    /// Delays the next blocking call.
    pub(super) fn stall_next(&self, stall: Duration) {
        *self.next_stall.lock().unwrap() = stall;
    }
}

impl Runtime for SlowDisk {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send {
        self.clock.sleep_until(deadline)
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let delay = self.latency + std::mem::take(&mut *self.next_stall.lock().unwrap());
        async move {
            tokio::time::sleep(delay).await;
            work()
        }
    }
}
