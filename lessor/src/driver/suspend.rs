//! A clock that counts system suspend. A client needs one, because its lease runs out at the leader while the client's
//! machine is suspended.

use std::sync::Mutex;
use std::time::Duration;

use super::{Runtime, TokioRuntime};
use crate::Instant;

/// Tokio's clock plus the time that the system has spent suspended.
pub(super) struct SuspendAware {
    runtime: TokioRuntime,
    boot_clock: fn() -> Duration,
    start: (std::time::Instant, Duration),
    suspended: Mutex<Duration>,
}

impl SuspendAware {
    pub(super) fn new() -> Self {
        Self::on(boot_clock)
    }

    #[expect(clippy::disallowed_methods, reason = "a runtime reads the clock")]
    fn on(boot_clock: fn() -> Duration) -> Self {
        let start = (std::time::Instant::now(), boot_clock());
        Self { runtime: TokioRuntime::new(), boot_clock, start, suspended: Mutex::default() }
    }
}

impl Runtime for SuspendAware {
    fn now(&self) -> Instant {
        // Both reads of the boot clock lie between those of the monotonic one, so preemption never looks like suspend.
        let total = (self.boot_clock)().saturating_sub(self.start.1);
        let awake = self.start.0.elapsed();
        let mut suspended = self.suspended.lock().expect("no holder panics");
        *suspended = total.saturating_sub(awake).max(*suspended);
        self.runtime.now().saturating_add(*suspended)
    }

    async fn sleep_until(&self, deadline: Instant) {
        while self.now() < deadline {
            tokio::time::sleep(deadline.saturating_since(self.now()).min(MAX_SLEEP)).await;
        }
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.runtime.run_blocking(work)
    }
}

#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn boot_clock() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    // Apple's CLOCK_MONOTONIC counts suspend; std reads CLOCK_UPTIME_RAW, which does not.
    #[cfg(target_vendor = "apple")]
    let clock = ClockId::Monotonic;
    #[cfg(not(target_vendor = "apple"))]
    let clock = ClockId::Boottime;
    clock_gettime(clock).try_into().unwrap_or_default()
}

/// Elsewhere, suspend counts if the monotonic clock counts it.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn boot_clock() -> Duration {
    Duration::ZERO
}

/// Tokio's timers stop during suspend, so this bounds how late a sleep ends after a resume.
const MAX_SLEEP: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn suspend_counts_as_elapsed_time() {
        static BOOT: AtomicU64 = AtomicU64::new(0);
        let clock = SuspendAware::on(|| Duration::from_secs(BOOT.load(Ordering::Relaxed)));
        let deadline = Instant::from_secs(3_600);
        let suspend = async { BOOT.store(86_400, Ordering::Relaxed) };
        tokio::join!(biased; clock.sleep_until(deadline), suspend);
        assert!(clock.now() >= deadline);
        assert_eq!(clock.runtime.now(), Instant::ZERO + MAX_SLEEP);
    }
}
