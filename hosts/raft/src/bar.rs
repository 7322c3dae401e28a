//! Why a store must not rejoin its group, until the operator resumes it.

use serde::{Deserialize, Serialize};

use crate::advice::{Advice, Diagnosis};

/// Why a store is [barred](crate::RaftError::Barred) from its group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bar {
    /// What has stopped the member.
    pub cause: BarCause,
    /// What had happened, for the operator. Nothing is decided on it.
    pub(crate) condition: String,
}

/// The cause of a [`Bar`]. Most variants stand for the [`RaftError`](crate::RaftError) of the same name.
// Stores have the variants' positions, so new ones go at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum BarCause {
    /// Any other error that a peer's message has caused.
    Other,
    /// The store has applied uncommitted entries while it left its group. This bar cannot be lifted.
    HalfLeft,
    /// The log lacks entries that the member has acknowledged.
    Truncated,
    /// The group knows the member with a different store.
    StoreMismatch,
    /// Another group has a different store at the member's address.
    StoreLost,
    /// The group was recovered without the member.
    Superseded,
    /// The store was recovered, but its old group still serves.
    StillServing,
    /// As `StillServing`, but each side may have writes that the other lacks. Only release 0.1.4 has stored it.
    Diverged,
}

impl Bar {
    pub(crate) fn half_left() -> Self {
        Self { cause: BarCause::HalfLeft, condition: "the store has half left its group".into() }
    }

    /// The advice is repeated at each start, so it must also cover what the operator has done to the peers since.
    pub(crate) fn diagnosis(&self) -> Diagnosis {
        let diagnosis = Diagnosis::new(&self.condition);
        match self.cause {
            BarCause::HalfLeft => diagnosis.advise(Advice::RepeatLeave),
            BarCause::Other | BarCause::Truncated | BarCause::StoreMismatch => diagnosis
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
            BarCause::StoreLost => diagnosis
                .advise(Advice::ReplaceEmpty)
                .advise_after(
                    "If that group is unrelated, stop it, never start it with these addresses again, and",
                    Advice::Resume,
                ),
            BarCause::Superseded => diagnosis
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
            BarCause::StillServing => diagnosis
                .advise_after("to stay with the old group,", Advice::Replace)
                .advise_after("That loses any write since the recovery; to read those first,", Advice::ReadCopy)
                .advise_after(
                    "To go on from this store, or if the old members have been emptied since, stop any that still has \
                    its old store, move that away, and",
                    Advice::Resume,
                ),
            BarCause::Diverged => diagnosis
                .advise_after(
                    "each may have writes that the other lacks. To keep this store's, stop all old members, move \
                    their files away, and",
                    Advice::Resume,
                )
                .advise_after("To give them up,", Advice::Replace),
        }
    }
}
