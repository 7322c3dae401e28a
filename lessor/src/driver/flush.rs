//! When the driver stores the commits that its backend has [deferred](crate::backend::Backend::defer).

use std::time::Duration;

use crate::{Instant, LogIndex};

/// The same as etcd's batch interval. One transaction then stores many commits, and a restart replays only a few.
const FLUSH_DELAY: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct FlushTimer {
    /// The last deferred index, and the deadline of the first.
    unstored: Option<(LogIndex, Instant)>,
    is_due: bool,
}

impl FlushTimer {
    pub(super) fn handle_deferred(&mut self, now: Instant, applied: LogIndex) {
        let deadline = self.unstored.map_or(now.saturating_add(FLUSH_DELAY), |(_, first)| first);
        self.unstored = Some((applied, deadline));
        self.handle_timeout(now);
    }

    /// Notes that a commit or a flush has stored all deferred commits.
    pub(super) fn handle_stored(&mut self) {
        *self = Self::default();
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.is_due |= self.poll_timeout().is_some_and(|deadline| deadline <= now);
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.unstored.filter(|_| !self.is_due).map(|(_, deadline)| deadline)
    }

    /// The index that a flush will store, if one is due. A stopped engine does not wait for the deadline.
    pub(super) fn due(&self, is_stopped: bool) -> Option<LogIndex> {
        self.unstored.filter(|_| self.is_due || is_stopped).map(|(applied, _)| applied)
    }
}
