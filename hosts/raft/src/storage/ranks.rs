//! The stored [`Ranks`] of a group. They have a table of their own, whose one row is the format and then the ranks, in
//! postcard.

use std::collections::BTreeMap;

use redb::{Database, WriteTransaction};
use serde::{Deserialize, Serialize};

use super::row::Row;
use crate::RaftError;
use crate::identity::Store;
use crate::rank::Rank;

const ROW: Row = Row { table: "raft.stakes", format: 1 };

/// Stored in this layout.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Ranks {
    /// The number of the start that has written the row. Earlier releases do not update the row, and a recovery leaves
    /// it behind, so it holds only if that start was the store's last.
    pub(crate) start: u32,
    /// The rank since the group was founded or recovered.
    pub(crate) own: Rank,
    /// For each voter that has been absent, the rank since it was last heard. It counts against a group that is
    /// recovered at that voter's address.
    pub(crate) without: BTreeMap<u64, Rank>,
}

impl Ranks {
    pub(crate) fn load(database: &Database) -> Result<Option<Self>, RaftError> {
        ROW.load(database)
    }

    pub(crate) fn save(&self, write: &WriteTransaction) -> Result<(), redb::Error> {
        ROW.save(write, self)
    }

    /// The ranks of a store that the operator resumes, so that what has stopped it does not stop it again.
    pub(crate) fn resumed(store: Store, others: impl Iterator<Item = u64>) -> Self {
        let without = others.map(|member| (member, Rank::Chosen)).collect();
        Self { start: store.number, own: Rank::Writes, without }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use flate2::read::GzDecoder;

    use super::*;

    #[test]
    fn format_1() {
        let ranks: Ranks = ROW.decode(include_bytes!("../../tests/fixtures/stakes-1")).unwrap();
        let without = [(2, Rank::Nothing), (3, Rank::Chosen)].into();
        assert_eq!(ranks, Ranks { start: 300, own: Rank::Writes, without });
    }

    #[test]
    fn load_released_ranks() {
        for (name, start, own) in [
            ("d512dda/member-1", 1_709_060_172, Rank::Chosen),
            ("d512dda/member-2", 261_080_046, Rank::Chosen),
            ("d512dda/restored", 807_599_250, Rank::Writes),
            ("c090396/member-1", 3_758_361_612, Rank::Chosen),
            ("c090396/member-2", 1_593_190_089, Rank::Chosen),
            ("c090396/restored", 3_958_712_644, Rank::Writes),
            ("9d770a2/member-1", 4_063_977_590, Rank::Chosen),
            ("9d770a2/member-2", 2_847_479_795, Rank::Chosen),
            ("9d770a2/restored", 2_306_488_674, Rank::Writes),
        ] {
            let fixture = File::open(format!("tests/fixtures/{name}.redb.gz")).unwrap();
            let mut store = tempfile::NamedTempFile::new().unwrap();
            std::io::copy(&mut GzDecoder::new(fixture), &mut store).unwrap();
            let ranks = Ranks::load(&Database::open(store.path()).unwrap()).unwrap();
            assert_eq!(ranks, Some(Ranks { start, own, without: BTreeMap::new() }), "{name}");
        }
    }
}
