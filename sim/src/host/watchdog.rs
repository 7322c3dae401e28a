//! Notices a replay that is stuck in a loop or a deadlock. No checker can, since no further event comes.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use crate::stopwatch::{Stopwatch, Thread};

/// A run hangs once its virtual clock has stood still for this long on a [`Stopwatch`].
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(20);
const POLLS: u32 = 40;

/// The virtual time at which a run last used its world, and the thread of the run.
#[derive(Default)]
pub(super) struct Pulse {
    now: AtomicU64,
    thread: OnceLock<Thread>,
    /// The index of the client whose code is running, plus one; 0 if there is none.
    client: AtomicUsize,
    /// Why the run was aborted.
    pub(super) aborted: OnceLock<String>,
}

impl Pulse {
    pub(super) fn beat(&self, now: Duration) {
        self.thread.get_or_init(Thread::current);
        self.now.store(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn set_client(&self, client: Option<usize>) {
        self.client.store(client.map_or(0, |it| it + 1), Ordering::Relaxed);
    }

    pub(super) fn client(&self) -> Option<usize> {
        self.client.load(Ordering::Relaxed).checked_sub(1)
    }

    /// Waits until the sender of `running` is dropped, or returns the virtual time at which the run hangs.
    pub(super) fn watch(&self, running: &Receiver<()>, timeout: Duration) -> Option<Duration> {
        let poll = timeout / POLLS;
        let mut stopwatch = Stopwatch::default();
        let mut last = 0;
        let mut stalled = Duration::ZERO;
        while running.recv_timeout(poll) == Err(RecvTimeoutError::Timeout) {
            let now = self.now.load(Ordering::Relaxed);
            let lap = self.thread.get().map_or(poll, |thread| stopwatch.lap(thread, poll));
            let has_moved = std::mem::replace(&mut last, now) != now;
            stalled = if has_moved { Duration::ZERO } else { stalled + lap };
            // Stepping through one event in a debugger can take any time.
            if stalled > timeout && !crate::debugger::is_attached() {
                return Some(Duration::from_nanos(now));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the watchdog watches another thread")]
    fn watchdog_detects_stopped_clock() {
        let pulse = Pulse::default();
        let (sender, running) = channel();
        let at = Duration::from_secs(7);
        let watch = || pulse.watch(&running, Duration::from_millis(40));
        let (end, ended) = channel::<()>();
        let (beat, has_beaten) = channel();
        std::thread::scope(|scope| {
            let pulse = &pulse;
            scope.spawn(move || {
                pulse.beat(at);
                beat.send(()).unwrap();
                ended.recv().unwrap_err();
            });
            has_beaten.recv().unwrap();
            let hangs_at = watch();
            drop(end);
            assert_eq!(hangs_at, Some(at));
        });
        drop(sender);
        assert_eq!(watch(), None);
    }
}
