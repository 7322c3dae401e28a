//! The log's request for a snapshot. A log asks once, so the driver retries until it succeeds.

use std::time::Duration;

use crate::Instant;

#[derive(Default)]
pub(super) struct SnapshotRequest {
    state: State,
    backoff: Duration,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum State {
    #[default]
    Idle,
    Due,
    RetryAt(Instant),
}

impl SnapshotRequest {
    pub(super) fn request(&mut self) {
        if self.state == State::Idle {
            self.state = State::Due;
        }
    }

    /// Whether to take a snapshot now.
    pub(super) fn poll_start(&mut self) -> bool {
        let is_due = self.state == State::Due;
        if is_due {
            self.state = State::Idle;
        }
        is_due
    }

    pub(super) fn handle_success(&mut self) {
        self.backoff = Duration::ZERO;
    }

    /// Returns the delay until the next attempt.
    pub(super) fn handle_failure(&mut self, now: Instant) -> Duration {
        self.backoff = (self.backoff * 2).clamp(Duration::from_secs(1), Duration::from_secs(60));
        self.state = State::RetryAt(now.saturating_add(self.backoff));
        self.backoff
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        if let State::RetryAt(at) = self.state { Some(at) } else { None }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_some_and(|at| at <= now) {
            self.state = State::Due;
        }
    }
}
