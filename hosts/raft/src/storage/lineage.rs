//! The groups from which a group was recovered. It outlasts the log, so it has a table of its own, whose one row is the
//! format and then the [`Lineage`], in postcard.

use std::collections::BTreeSet;

use redb::{Database, WriteTransaction};
use serde::{Deserialize, Serialize};

use super::disk;
use super::origin::Origin;
use super::row::Row;
use crate::RaftError;
use crate::identity::Stores;

const ROW: Row = Row { table: "raft.lineage", format: 1 };

/// Stored and gossiped in this layout. It is the default in a group that was never recovered.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// The random IDs of the earlier groups' stores.
    ancestors: BTreeSet<u32>,
    /// The log index of the recovery. Of two related groups, the newer has the higher one.
    pub(crate) founded_at: u64,
    /// The previous group's configured ID, if nothing else is known of it, as with a backup of release 0.1.3.
    parent: Option<u64>,
}

impl Lineage {
    pub(crate) fn load(database: &Database) -> Result<Self, RaftError> {
        let mut lineage: Self = ROW.load(database)?.unwrap_or_default();
        if let Some(origin) = Origin::load(database)? {
            lineage.founded_at = lineage.founded_at.max(origin.index);
            lineage.parent =
                Some(origin.parent).filter(|id| *id != 0 && lineage.ancestors.is_empty());
        }
        Ok(lineage)
    }

    /// The lineage of a store that leaves its group at this index.
    pub(crate) fn after_leaving(database: &Database, index: u64) -> Result<Self, RaftError> {
        let mut ancestors = Self::load(database)?.ancestors;
        ancestors.extend(disk::saved_stores(database)?.iter().flat_map(Stores::ids));
        Ok(Self { ancestors, founded_at: index, parent: None })
    }

    pub(crate) fn save(&self, write: &WriteTransaction) -> Result<(), redb::Error> {
        ROW.save(write, self)
    }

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
mod tests {
    use super::*;

    impl Lineage {
        pub(crate) fn recovered_from(stores: &Stores) -> Self {
            Self { ancestors: stores.ids().collect(), founded_at: 1, parent: None }
        }
    }

    #[test]
    fn format_1() {
        let lineage: Lineage =
            ROW.decode(include_bytes!("../../tests/fixtures/lineage-1")).unwrap();
        assert_eq!(lineage, Lineage { ancestors: [7, 300].into(), founded_at: 9, parent: Some(5) });
    }
}
