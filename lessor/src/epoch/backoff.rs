//! When to send a message that the log may have lost.

use core::time::Duration;

use crate::Instant;

/// Bounds how late a lost message is repeated after a long outage.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The first repeat comes after one timeout, and each further pause is twice as long. At a fixed interval, the repeats
/// would pile up in a log that takes longer than that for an entry.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    due: Instant,
    pause: Duration,
}

impl Backoff {
    pub(super) fn starting_at(due: Instant) -> Self {
        Self { due, pause: Duration::ZERO }
    }

    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Returns whether to send the message now.
    pub(super) fn poll_transmit(&mut self, now: Instant, timeout: Duration) -> bool {
        let is_due = self.due <= now;
        if is_due {
            self.pause = self.pause.saturating_mul(2).min(MAX_PAUSE).max(timeout);
            self.due = now + self.pause;
        }
        is_due
    }

    /// Forgets the earlier repeats, so that the next message is due within one timeout.
    pub(super) fn reset(&mut self, now: Instant, timeout: Duration) {
        *self = Self::starting_at(self.due.min(now + timeout));
    }
}
