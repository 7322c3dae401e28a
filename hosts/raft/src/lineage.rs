//! The groups from which a group was recovered.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::identity::Stores;

/// Stored and gossiped in this layout. It is the default in a group that was never recovered.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The random IDs of the earlier groups' stores.
    pub(crate) ancestors: BTreeSet<u32>,
    /// The log index of the recovery. Of two related groups, the newer has the higher one.
    pub(crate) founded_at: u64,
    /// The previous group's configured ID, if nothing else is known of it, as with a backup of release 0.1.3.
    pub(crate) parent: Option<u64>,
}

impl Lineage {
    /// Adds what a member of the same group knows. Returns whether any of it is new.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let before = self.clone();
        self.ancestors.extend(&other.ancestors);
        self.founded_at = self.founded_at.max(other.founded_at);
        self.parent = self.parent.max(other.parent);
        *self != before
    }

    /// Whether this group was recovered from the other, or from one of its ancestors.
    pub(crate) fn descends_from(&self, stores: &Stores, lineage: &Self) -> bool {
        let mut ids = stores.ids().chain(lineage.ancestors.iter().copied());
        ids.any(|id| self.ancestors.contains(&id)) || self.parent == Some(stores.group)
    }
}

#[cfg(test)]
impl Lineage {
    pub(crate) fn recovered_from(stores: &Stores) -> Self {
        Self { ancestors: stores.ids().collect(), founded_at: 1, parent: None }
    }
}
