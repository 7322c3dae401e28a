//! The table as the two timing wheels see it.

use super::table::Table;
use super::timer::due::{Due, Source};
use crate::{Instant, LeaseId};

/// The table as the expiry wheel sees it: a renew may have postponed a deadline since it was armed.
pub(super) struct Expiries<'a>(pub(super) &'a Table);

impl Source for Expiries<'_> {
    fn id(&self, slot: u32) -> LeaseId {
        self.0.row(slot).id
    }

    fn slot(&self, due: &Due) -> u32 {
        self.0.slot(due)
    }

    fn due(&self, slot: u32) -> Instant {
        self.0.row(slot).expiry()
    }
}

/// The table as the checkpoint wheel sees it: a deadline is never postponed, so it is due at its armed time.
pub(super) struct Checkpoints<'a>(pub(super) &'a Table);

impl Source for Checkpoints<'_> {
    fn id(&self, slot: u32) -> LeaseId {
        self.0.row(slot).id
    }

    fn slot(&self, due: &Due) -> u32 {
        self.0.slot(due)
    }

    fn due(&self, _: u32) -> Instant {
        Instant::ZERO
    }
}
