//! The stored [`Lineage`]. It outlasts the log, so it has a table of its own, whose one row is the format and then the
//! lineage, in postcard.

use redb::{Database, WriteTransaction};

use super::disk;
use super::origin::Origin;
use super::row::Row;
use crate::RaftError;
use crate::identity::Stores;
use crate::lineage::Lineage;

const ROW: Row = Row { table: "raft.lineage", format: 1 };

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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1() {
        let lineage: Lineage =
            ROW.decode(include_bytes!("../../tests/fixtures/lineage-1")).unwrap();
        assert_eq!(lineage, Lineage { ancestors: [7, 300].into(), founded_at: 9, parent: Some(5) });
    }
}
