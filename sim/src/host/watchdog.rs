//! Notices a replay that is stuck in a loop or a deadlock. No checker can, since no further event comes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

/// A run hangs once its virtual clock has stood still for this much real time.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout is counted in polls, so that a suspended process does not exceed it.
const POLLS: u32 = 40;

/// The virtual time at which a run last used its world.
#[derive(Default)]
pub(super) struct Pulse(AtomicU64);

impl Pulse {
    pub(super) fn beat(&self, now: Duration) {
        self.0.store(u64::try_from(now.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Waits until the sender of `running` is dropped, or returns the virtual time at which the run hangs.
    pub(super) fn watch(&self, running: &Receiver<()>, timeout: Duration) -> Option<Duration> {
        let (mut last, mut unchanged) = (0, 0);
        while running.recv_timeout(timeout / POLLS) == Err(RecvTimeoutError::Timeout) {
            let now = self.0.load(Ordering::Relaxed);
            unchanged = if std::mem::replace(&mut last, now) == now { unchanged + 1 } else { 0 };
            if unchanged == POLLS {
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
    fn a_run_hangs_where_its_clock_stops_unless_it_has_ended() {
        let (pulse, (sender, running), at) = (Pulse::default(), channel(), Duration::from_secs(7));
        pulse.beat(at);
        assert_eq!(pulse.watch(&running, Duration::ZERO), Some(at));
        drop(sender);
        assert_eq!(pulse.watch(&running, Duration::ZERO), None);
    }
}
