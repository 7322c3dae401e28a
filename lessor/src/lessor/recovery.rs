//! The wait of a lessor whose state [announces a recovery](crate::Snapshot::announce_recovery).

use core::time::Duration;

use super::Lessor;
use crate::{Effect, Instant, LeaseId, LeaseRecord, Write};

/// How often the time waited is stored, so that a supervisor that restarts the process cannot prolong the wait forever.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct Recovery {
    /// The ID of the announcement's row.
    id: LeaseId,
    length: Duration,
    waited: Duration,
    promotion: Option<Promotion>,
}

/// A promotion that takes effect when the wait is over.
#[derive(Clone, Copy, Debug)]
struct Promotion {
    /// The time up to which `waited` counts.
    counted_at: Instant,
    extend: Duration,
}

impl Recovery {
    pub(super) fn new(announcement: &LeaseRecord, length: Duration) -> Self {
        let waited = Duration::from_millis(announcement.waited_ms());
        Self { id: announcement.id, length, waited, promotion: None }
    }

    pub(super) fn announcement(&self) -> LeaseRecord {
        LeaseRecord::announcement(self.id, self.waited)
    }

    pub(super) fn handle_demoted(&mut self) {
        self.promotion = None;
    }

    fn poll_timeout(&self) -> Option<Instant> {
        Some(self.promotion?.counted_at.saturating_add(self.left().min(SAVE_INTERVAL)))
    }

    fn left(&self) -> Duration {
        self.length.saturating_sub(self.waited)
    }
}

impl Lessor {
    /// The rest of [the wait](crate::Config::lock_ttl), if the state [announces a
    /// recovery](crate::Snapshot::announce_recovery). It falls in steps of 5 s. Commands and renews get
    /// [`Error::NotPrimary`](crate::Error::NotPrimary) meanwhile, so log it.
    #[must_use]
    pub fn recovery_wait(&self) -> Option<Duration> {
        self.recovery.as_ref().map(|recovery| recovery.left())
    }

    /// Whether a recovery has retired this lease. It keeps its ID and its items until it ends, but cannot be renewed.
    #[must_use]
    pub fn is_retired(&self, id: LeaseId) -> bool {
        self.table.find(id).is_some_and(|slot| self.table.row(slot).record().is_retired())
    }

    pub(super) fn recovery_timeout(&self) -> Option<Instant> {
        self.recovery.as_ref()?.poll_timeout()
    }

    /// Starts the wait, at whose end every lease is retired and this member is promoted.
    #[cold]
    pub(super) fn promote_after_wait(&mut self, extend: Duration) {
        let Some(recovery) = self.recovery.as_mut().filter(|it| it.promotion.is_none()) else {
            return;
        };
        recovery.promotion = Some(Promotion { counted_at: self.now, extend });
        self.count_wait();
    }

    /// Stores the time waited, or ends the wait.
    #[cold]
    pub(super) fn count_wait(&mut self) {
        let Some(recovery) = &mut self.recovery else { return };
        let Some(promotion) = &mut recovery.promotion else { return };
        let since = core::mem::replace(&mut promotion.counted_at, self.now);
        let extend = promotion.extend;
        recovery.waited = recovery.waited.saturating_add(self.now.saturating_since(since));
        if !recovery.left().is_zero() {
            return self.effects.push_back(Effect::Write(Write::PutLease(recovery.announcement())));
        }
        let id = recovery.id;
        self.recovery = None;
        self.retire_all();
        self.effects.push_back(Effect::Write(Write::DeleteLease(id)));
        self.promote(self.now, extend);
    }

    fn retire_all(&mut self) {
        for slot in 0..self.slots() {
            let row = self.table.row_mut(slot);
            let before = row.record();
            let after = before.retired();
            if before != after {
                row.cold_mut().remaining = after.remaining;
                self.digest.remove_lease(&before);
                self.digest.add_lease(&after);
                self.effects.push_back(Effect::Write(Write::PutLease(after)));
            }
        }
    }
}
