//! What a host promises its clients.

use std::ops::{RangeBounds, RangeInclusive};

use crate::scenario::MOST_MEMBERS;

/// The guarantees that a [`Host`](super::Host) gives. By default it gives all.
///
/// ```
/// use lessor_sim::host::Guarantees;
///
/// // One process that keeps its leases in memory.
/// let cache = Guarantees::default().without_replication().without_durability();
/// assert_ne!(cache, Guarantees::default());
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Guarantees {
    pub(crate) durability: bool,
    fewest_members: u8,
    most_members: u8,
}

impl Guarantees {
    /// The host may lose its leases, IDs and fencing tokens when a process ends. Processes still crash and restart, but
    /// the checkers then disregard the responses from before.
    #[must_use]
    pub const fn without_durability(self) -> Self {
        Self { durability: false, ..self }
    }

    /// The host runs alone. Generated scenarios have one member, and scenario files with more are rejected.
    #[must_use]
    pub const fn without_replication(self) -> Self {
        Self { fewest_members: 1, most_members: 1, ..self }
    }

    /// The host runs only in groups of these sizes, such as `2..` or `3..=5`. Generated and shrunk scenarios stay in the
    /// range, and scenario files outside it are rejected. `1..=1` equals
    /// [`without_replication`](Self::without_replication).
    ///
    /// # Panics
    ///
    /// If the range has no size that a scenario can have.
    #[must_use]
    pub fn with_members(self, members: impl RangeBounds<u8>) -> Self {
        let mut sizes = (1..=MOST_MEMBERS).filter(|size| members.contains(size));
        let Some(fewest_members) = sizes.next() else {
            panic!("the range of members must include a size from 1 to {MOST_MEMBERS}");
        };
        Self { fewest_members, most_members: sizes.next_back().unwrap_or(fewest_members), ..self }
    }

    pub(crate) fn members(self) -> RangeInclusive<u8> {
        self.fewest_members..=self.most_members
    }

    pub(crate) fn replicates(self) -> bool {
        self.most_members > 1
    }

    /// The names of the guarantees that the host does not give.
    pub(crate) fn waived(self) -> impl Iterator<Item = &'static str> {
        let all = [("durability", self.durability), ("replication", self.replicates())];
        all.into_iter().filter(|(_, is_given)| !is_given).map(|(name, _)| name)
    }
}

impl Default for Guarantees {
    fn default() -> Self {
        Self { durability: true, fewest_members: 1, most_members: MOST_MEMBERS }
    }
}
