//! Why a store must not rejoin its group, until the operator resumes it.

use serde::{Deserialize, Serialize};

use crate::advice::{Advice, Diagnosis};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Bar {
    pub(crate) cause: Cause,
    /// What had happened, for the operator. Nothing is decided on it.
    pub(crate) condition: String,
}

/// Stored in this layout. Most variants stand for the [`RaftError`](crate::RaftError) of the same name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Cause {
    Other,
    /// The store has applied uncommitted entries while it left its group. This bar cannot be lifted.
    HalfLeft,
    Truncated,
    StoreMismatch,
    StoreLost,
    Superseded,
    StillServing,
    /// The `StillServing` of release 0.1.4, whose advice differs.
    Diverged,
}

impl Bar {
    pub(crate) fn half_left() -> Self {
        Self { cause: Cause::HalfLeft, condition: "the store has half left its group".into() }
    }

    /// The advice is repeated at each start, so it must also cover what the operator has done to the peers since.
    pub(crate) fn diagnosis(&self) -> Diagnosis {
        let diagnosis = Diagnosis::new(&self.condition);
        match self.cause {
            Cause::HalfLeft => diagnosis.advise(Advice::RepeatLeave),
            Cause::Other | Cause::Truncated | Cause::StoreMismatch => diagnosis
                .advise(Advice::Replace)
                .advise_after(
                    "If every member was rolled back to a copy, no leader will come: stop them all,",
                    Advice::ForceNewest,
                )
                .advise_after("To roll back to a backup instead, at every member", Advice::Restore)
                .advise_after(
                    "If this is the original, and a copy or another group is in its way, stop those, move their files \
                    away, and",
                    Advice::Resume,
                ),
            Cause::StoreLost => diagnosis
                .advise(Advice::ReplaceEmpty)
                .advise_after(
                    "If that group is unrelated, stop it, never start it with these addresses again, and",
                    Advice::Resume,
                ),
            Cause::Superseded => diagnosis
                .advise(Advice::Rejoin)
                .advise_after("To read what only this store has,", Advice::ReadCopy)
                .advise_after(
                    "If the recovery was a mistake, a resume would let fencing tokens fall. So stop both groups, move \
                    that one's files away,",
                    Advice::ForceNewest,
                )
                .advise_after(
                    "Only if no client has used that group, stop it, move its files away, and",
                    Advice::ResumeAfterRehearsal,
                ),
            Cause::StillServing => diagnosis
                .advise_after("to stay with the old group,", Advice::Replace)
                .advise_after("That loses any write since the recovery; to read those first,", Advice::ReadCopy)
                .advise_after(
                    "To go on from this store, or if the old members have been emptied since, stop any that still has \
                    its old store, move that away, and",
                    Advice::Resume,
                ),
            Cause::Diverged => diagnosis
                .advise_after(
                    "each may have writes that the other lacks. To keep this store's, stop all old members, move \
                    their files away, and",
                    Advice::Resume,
                )
                .advise_after("To give them up,", Advice::Replace),
        }
    }
}
