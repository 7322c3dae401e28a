//! The driver's runtime: tokio's paused clock, and blocking jobs that start and end as steps.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use lessor::Instant;
use lessor::driver::{Runtime, TokioRuntime};
use lessor::internal::simulation::{ExecutorPlatform, Task};
use tokio::sync::oneshot;

use super::world::{Fault, Shared};

#[derive(Clone)]
pub(super) struct Stepped {
    shared: Shared,
    clock: TokioRuntime,
}

impl Stepped {
    pub(super) fn new(shared: &Shared) -> Self {
        Self { shared: shared.clone(), clock: shared.lock().clock.clone() }
    }
}

impl Runtime for Stepped {
    fn now(&self) -> Instant {
        let reads = self.shared.clock_reads.fetch_add(1, Ordering::Relaxed);
        assert!(reads < 200_000, "expected every task to wait, but one reads the clock in a loop");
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
        let (sender, result) = oneshot::channel();
        let shared = self.shared.clone();
        shared.lock().jobs += 1;
        self.shared.spawn(async move {
            shared.delay(Fault::SlowJobs, "a blocking job starts").await;
            shared.lock().store.is_in_job = true;
            let output = work();
            shared.lock().store.is_in_job = false;
            shared.delay(Fault::SlowJobs, "a blocking job ends").await;
            drop(sender.send(output));
            shared.lock().jobs -= 1;
        });
        async { result.await.expect("a blocking job has panicked") }
    }

    fn simulated_platform(&self) -> Option<Arc<dyn ExecutorPlatform>> {
        (!self.shared.lock().engine.has_threads).then(|| Arc::new(self.clone()) as _)
    }
}

impl ExecutorPlatform for Stepped {
    fn now(&self) -> Instant {
        Runtime::now(self)
    }

    fn sleep_until(&self, deadline: Instant) -> Task<'_> {
        Box::pin(self.clock.sleep_until(deadline))
    }

    fn spawn(&self, task: Task<'static>) {
        self.shared.spawn(task);
    }

    fn random(&self) -> u64 {
        self.shared.lock().random
    }
}
