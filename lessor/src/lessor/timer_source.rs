//! The table as the two timing wheels see it.

use super::table::Table;
use super::timer::due::{Due, Source};
use crate::{Instant, LeaseId};

/// The expiries as the deadline queue sees them: a renew has moved them later.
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

/// The checkpoints as the deadline queue sees them: they are due when they were armed for.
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
