//! A platform whose tasks run on one tokio runtime, wherever they are spawned.

use std::sync::Arc;

use tokio::runtime::Handle;

use super::platform::{ExecutorPlatform, Task};
use crate::Instant;

pub(super) struct Pinned {
    platform: Arc<dyn ExecutorPlatform>,
    runtime: Handle,
}

impl Pinned {
    pub(super) fn new(platform: Arc<dyn ExecutorPlatform>, runtime: Handle) -> Self {
        Self { platform, runtime }
    }
}

impl ExecutorPlatform for Pinned {
    fn now(&self) -> Instant {
        self.platform.now()
    }

    fn sleep_until(&self, deadline: Instant) -> Task<'_> {
        self.platform.sleep_until(deadline)
    }

    fn spawn(&self, task: Task<'static>) {
        let mut unstarted = Unstarted(Some(task));
        drop(self.runtime.spawn(async move { unstarted.start().await }));
    }

    fn random(&self) -> u64 {
        self.platform.random()
    }
}

/// A task that was not polled yet. A runtime that has shut down drops a new task without polling it, and this wrapper
/// then moves the task to the caller's runtime.
struct Unstarted(Option<Task<'static>>);

impl Unstarted {
    fn start(&mut self) -> Task<'static> {
        self.0.take().expect("a task starts once")
    }
}

impl Drop for Unstarted {
    fn drop(&mut self) {
        if let (Some(task), Ok(current)) = (self.0.take(), Handle::try_current()) {
            drop(current.spawn(task));
        }
    }
}
