//! Exponential backoff for failed range deletions.

use core::time::Duration;

use crate::Instant;

/// Schedules [`delete_again`](super::Backend::delete_again). The delay starts at 1 s and doubles
/// with each attempt, up to 5 min. An attempt that deletes something resets it.
///
/// The driver has a built-in `DeletionRetry`. A host that calls a backend directly needs its own.
///
/// ```
/// use std::time::Duration;
/// use lessor::Instant;
/// use lessor::backend::DeletionRetry;
///
/// let mut retry = DeletionRetry::default();
/// retry.handle_committed(Instant::ZERO, 1);
/// assert_eq!(retry.poll_timeout(), Some(Instant::from_secs(1)));
/// assert!(retry.handle_timeout(Instant::from_secs(1)));
/// retry.handle_tried(Instant::from_secs(1), 1);
/// assert_eq!(retry.poll_timeout(), Some(Instant::from_secs(3)));
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletionRetry {
    wait: Duration,
    at: Option<Instant>,
    /// An attempt is in flight.
    trying: bool,
    undeleted: usize,
}

impl Default for DeletionRetry {
    fn default() -> Self {
        Self { wait: SHORTEST, at: None, trying: false, undeleted: 0 }
    }
}

impl DeletionRetry {
    /// Notes that the store was opened or a commit finished. `undeleted` counts the leases with undeleted items.
    pub fn handle_committed(&mut self, now: Instant, undeleted: usize) {
        self.undeleted = undeleted;
        if undeleted == 0 {
            *self = Self { trying: self.trying, ..Self::default() };
        } else if self.at.is_none() && !self.trying {
            self.at = Some(now.saturating_add(self.wait));
        }
    }

    /// Notes that an attempt finished. `undeleted` counts the leases that still have undeleted items.
    pub fn handle_tried(&mut self, now: Instant, undeleted: usize) {
        self.wait =
            if undeleted < self.undeleted { SHORTEST } else { (self.wait * 2).min(LONGEST) };
        self.trying = false;
        self.handle_committed(now, undeleted);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); `None` if there is nothing to wait for.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.at
    }

    /// Returns whether to try now. If so, call [`handle_tried`](Self::handle_tried) when the attempt ended.
    pub fn handle_timeout(&mut self, now: Instant) -> bool {
        let due = self.at.is_some_and(|at| at <= now);
        if due {
            self.at = None;
            self.trying = true;
        }
        due
    }
}

const SHORTEST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_five_minutes() {
        let mut retry = DeletionRetry::default();
        let mut now = Instant::ZERO;
        retry.handle_committed(now, 2);
        let mut waits = Vec::new();
        for _ in 0..11 {
            // Commits do not move the timer.
            retry.handle_committed(now.saturating_add(Duration::from_millis(1)), 2);
            let at = retry.poll_timeout().unwrap();
            assert!(!retry.handle_timeout(now));
            waits.push(at.saturating_since(now).as_secs());
            now = at;
            assert!(retry.handle_timeout(now));
            assert!(!retry.handle_timeout(now), "an attempt is in flight");
            retry.handle_committed(now, 2);
            assert_eq!(retry.poll_timeout(), None, "an attempt is in flight");
            retry.handle_tried(now, 2);
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
    }

    #[test]
    fn progress_resets_the_backoff() {
        let mut retry = DeletionRetry::default();
        let mut now = Instant::ZERO;
        retry.handle_committed(now, 20);
        for _ in 0..4 {
            now = retry.poll_timeout().unwrap();
            assert!(retry.handle_timeout(now));
            retry.handle_tried(now, 20);
        }
        now = retry.poll_timeout().unwrap();
        assert!(retry.handle_timeout(now));
        retry.handle_tried(now, 4);
        let soon = now.saturating_add(SHORTEST);
        assert_eq!(retry.poll_timeout(), Some(soon));
        assert!(retry.handle_timeout(soon));
        retry.handle_tried(soon, 0);
        assert_eq!(retry, DeletionRetry::default());
    }

    #[test]
    fn reattached_items_need_no_retry() {
        let mut retry = DeletionRetry::default();
        retry.handle_committed(Instant::ZERO, 1);
        retry.handle_committed(Instant::ZERO, 0);
        assert_eq!(retry.poll_timeout(), None);
        assert!(!retry.handle_timeout(Instant::from_secs(9)));
    }
}
