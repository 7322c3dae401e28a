//! What rightly makes a lease last longer than its TTL.

use std::time::Duration;

use lessor::{Config, Ttl};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Delays {
    min_ttl: Ttl,
    extend: Duration,
    /// When a process last became the primary, which restarts every lease. `None` while there is no primary.
    promoted_at: Option<Duration>,
    /// When the host was last denied a turn. `None` until its next turn.
    stalled_until: Option<Duration>,
}

impl Delays {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            min_ttl: config.min_ttl,
            extend: config.extend,
            promoted_at: Some(Duration::ZERO),
            stalled_until: Some(Duration::ZERO),
        }
    }

    pub(crate) fn handle_vacancy(&mut self) {
        self.promoted_at = None;
    }

    pub(crate) fn handle_promotion(&mut self, now: Duration) {
        self.promoted_at = Some(now);
    }

    pub(crate) fn handle_stall(&mut self) {
        self.stalled_until = None;
    }

    pub(crate) fn handle_turn(&mut self, now: Duration) {
        self.stalled_until.get_or_insert(now);
    }

    /// The latest time at which a lease may end. It has no bound during a vacancy or a stall.
    pub(crate) fn latest_end(&self, renewed: Duration, ttl: Ttl) -> Duration {
        let Some((promoted_at, stalled_until)) = self.promoted_at.zip(self.stalled_until) else {
            return Duration::MAX;
        };
        let since = renewed.max(promoted_at.saturating_add(self.extend));
        since.saturating_add(ttl.max(self.min_ttl).into()).max(stalled_until)
    }
}
