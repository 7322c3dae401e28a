//! Wall-clock limits for searches.
#![expect(clippy::disallowed_methods, reason = "budgets are in real time, outside the replays")]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// Runs `work` with a cancellation flag, which is set once `limit` has passed or `interrupted` is set.
pub(crate) fn within<T>(
    limit: Duration,
    interrupted: &AtomicBool,
    work: impl FnOnce(&Arc<AtomicBool>) -> T,
) -> T {
    let start = Instant::now();
    let expired = || interrupted.load(Ordering::Relaxed) || start.elapsed() >= limit;
    let cancelled = &Arc::new(AtomicBool::new(expired()));
    watched(|| work(cancelled), expired, || cancelled.store(true, Ordering::Relaxed))
}

/// Runs `work`. Meanwhile another thread calls `cancel` once `is_over` holds, which must make `work` return.
pub(super) fn watched<T>(
    work: impl FnOnce() -> T,
    is_over: impl Fn() -> bool + Send,
    cancel: impl FnOnce() + Send,
) -> T {
    std::thread::scope(|scope| {
        // Dropping the sender ends the watchdog, also if `work` panics.
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            while !is_over() {
                if ended.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
            cancel();
        });
        work()
    })
}

const POLL_INTERVAL: Duration = Duration::from_millis(50);
