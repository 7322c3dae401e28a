//! Runtimes on the clocks of members and of herds' clients.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use lessor::driver::Runtime;
use lessor::internal::simulation;
use lessor::{Instant, MemberId};

use super::task::spawn;
use super::{POLL_INTERVAL, Shared, spin};

/// A member's runtime: virtual time on its own clock, and one thread.
#[derive(Clone)]
pub struct SimRuntime {
    pub(super) shared: Shared,
    pub(super) member: MemberId,
}

impl simulation::ExecutorPlatform for SimRuntime {
    fn now(&self) -> Instant {
        Runtime::now(self)
    }

    fn sleep_until(&self, deadline: Instant) -> simulation::Task<'_> {
        Box::pin(Runtime::sleep_until(self, deadline))
    }

    fn spawn(&self, task: simulation::Task<'static>) {
        spawn(spin::detect(self.shared.clone(), self.member, task));
    }

    fn random(&self) -> u64 {
        madsim::rand::random()
    }
}

impl Runtime for SimRuntime {
    fn simulated_platform(&self) -> Option<Arc<dyn simulation::ExecutorPlatform>> {
        Some(Arc::new(self.clone()))
    }

    fn now(&self) -> Instant {
        self.shared.world().clock(self.member).read(self.shared.now())
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send {
        let member = self.member;
        self.shared.clone().sleep_until(deadline, move |world| world.clock(member))
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let shared = self.shared.clone();
        let member = self.member;
        let process = shared.world().process_number(member);
        shared.world().blocked(member, process, true);
        // The work gets a task of its own, because a worker thread continues after the caller stops waiting.
        let task = spawn(async move {
            while !shared.check_cancelled() && shared.world().has_pending_injection() {
                madsim::task::yield_now().await;
            }
            while shared.world().store_is_held(member) {
                shared.time.sleep(POLL_INTERVAL).await;
            }
            // The commits of a host with its own files can be anywhere in its blocking work.
            let is_commit = shared.world().has_own_files();
            if is_commit {
                shared.world().before_commit(member);
            }
            let result = work();
            shared.world().emit_disk_operations(member);
            if is_commit {
                shared.world().after_commit(member, true);
            }
            if shared.world().power_is_off(member) {
                // A machine without power never sees the result.
                shared.update(|world| world.power_lost(member));
                std::future::pending::<()>().await;
            }
            let has_failed = shared.world().take_write_failure(member);
            let latency = shared.world().disk_latency(member);
            shared.time.sleep(latency).await;
            shared.world().blocked(member, process, false);
            // A later process never learns the result.
            if has_failed && shared.world().process_number(member) == process {
                shared.world().write_failed(member);
            }
            result
        });
        let shared = self.shared.clone();
        async move {
            match task.await {
                // After a power loss within a poll, the engine runs on until it yields. It must acknowledge nothing.
                Ok(result) if !shared.world().power_is_off(member) => result,
                // The member's machine has lost its power, or its process was killed.
                Ok(_) | Err(_) => std::future::pending().await,
            }
        }
    }
}

/// The clock of a herd's client.
#[derive(Clone)]
pub(super) struct HerdClock {
    shared: Shared,
    client: usize,
    muted: Arc<AtomicBool>,
}

impl HerdClock {
    pub(super) fn new(shared: Shared, client: usize) -> Self {
        Self { shared, client, muted: Arc::default() }
    }

    /// Runs a future without reporting its clock reads. S18 dates each renew by the last reported read, so only
    /// those of the renewing task may count.
    pub(super) async fn unobserved<T>(&self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        poll_fn(|cx| {
            self.muted.store(true, Ordering::Relaxed);
            let polled = future.as_mut().poll(cx);
            self.muted.store(false, Ordering::Relaxed);
            polled
        })
        .await
    }
}

impl Runtime for HerdClock {
    fn now(&self) -> Instant {
        if self.muted.load(Ordering::Relaxed) {
            return self.shared.world().herd_clock(self.client).read(self.shared.now());
        }
        self.shared.world().read_guard_clock(self.client)
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send {
        let client = self.client;
        self.shared.clone().sleep_until(deadline, move |world| world.herd_clock(client))
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        std::future::ready(work())
    }
}
