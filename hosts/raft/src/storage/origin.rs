//! What a store remembers of the group that it has left. It outlasts the log, so it has a table of its own, whose one
//! row is the format and then the [`Origin`], in postcard.

use std::hash::Hasher as _;

use redb::{Database, ReadableDatabase as _, TableDefinition, TableError, WriteTransaction};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::disk::failed;
use crate::RaftError;
use crate::codec::to_postcard;

const FORMAT: u8 = 1;
const TABLE: TableDefinition<(), &[u8]> = TableDefinition::new("raft.origin");
/// The ID of a recovered group has these bits from its ancestor, and a checksum that tells it from a configured ID.
const LINEAGE: u64 = !0 << 40;
const CHECKSUM: u64 = 0xfff;

/// Stored in this layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The ID of the old group; 0 if it is unknown.
    pub(crate) parent: u64,
    /// The index at which the store has left it, and a new log starts.
    pub(crate) index: u64,
    /// If the store was restored, a hash that is equal for all restores of one backup.
    pub(crate) backup: Option<u64>,
    /// Whether the index was raised above those of all earlier groups.
    pub(crate) is_advanced: bool,
}

impl Origin {
    pub(crate) fn load(database: &Database) -> Result<Option<Self>, RaftError> {
        let table = match database.begin_read().map_err(failed)?.open_table(TABLE) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            table => table.map_err(failed)?,
        };
        table.get(()).map_err(failed)?.map(|row| Self::decode(row.value())).transpose()
    }

    pub(crate) fn save(&self, write: &WriteTransaction) -> Result<(), redb::Error> {
        write.open_table(TABLE)?.insert((), &*to_postcard(&(FORMAT, self)))?;
        Ok(())
    }

    /// The ID of the group that the store founds. Several founders agree on it only if they have the same backup.
    pub(crate) fn group_id(&self, configured: u64, is_alone: bool) -> u64 {
        let own = hash(&(configured, self.parent, self.backup, is_alone.then_some(self.index)));
        let ancestor = if self.parent == 0 { configured } else { self.parent };
        with_checksum(lineage(ancestor) | own & !LINEAGE).max(1)
    }

    /// Whether a related group is older, given the index of its last change of a member or an address. Every group
    /// commits its addresses first, unless its transport has none.
    pub(crate) fn replaces(&self, group: u64, last_change: Option<u64>) -> bool {
        match last_change {
            Some(index) if self.is_advanced => index < self.index,
            Some(_) | None => group == self.parent,
        }
    }

    fn decode(row: &[u8]) -> Result<Self, RaftError> {
        if let Some(format) = row.first().filter(|format| **format > FORMAT) {
            return Err(RaftError::Unsupported(format!(
                "origin format {format}, only up to {FORMAT}"
            )));
        }
        let origin = row.strip_prefix(&[FORMAT]).and_then(|rest| postcard::from_bytes(rest).ok());
        origin.ok_or_else(|| RaftError::Corrupt("its origin is malformed".into()))
    }
}

/// Whether two groups go back to the same bootstrap.
pub(crate) fn are_related(one: u64, other: u64) -> bool {
    other != 0 && (one == other || lineage(one) == lineage(other))
}

/// Configured IDs may be as close as 1 and 2.
fn lineage(group: u64) -> u64 {
    LINEAGE & if group == with_checksum(group) { group } else { hash(&group) }
}

fn with_checksum(group: u64) -> u64 {
    group & !CHECKSUM | hash(&(group & !CHECKSUM)) & CHECKSUM
}

/// Members compare these, so the algorithm must not change.
pub(crate) fn hash(value: &impl Serialize) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&to_postcard(value));
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn related_groups() {
        let child =
            |parent| Origin { parent, index: 9, backup: None, is_advanced: true }.group_id(5, true);
        assert!(are_related(child(1), 1) && are_related(child(child(1)), 1));
        assert!(
            !are_related(1, 2) && !are_related(child(1), 2) && !are_related(child(1), child(2))
        );
    }

    #[test]
    fn format_1() {
        let origin = Origin::decode(include_bytes!("../../tests/fixtures/origin-1")).unwrap();
        assert_eq!(
            origin,
            Origin { parent: 1 << 35, index: 300, backup: Some(7), is_advanced: true }
        );
        assert!(matches!(Origin::decode(&[2, 0]), Err(RaftError::Unsupported(_))));
        assert!(matches!(Origin::decode(&[1, 0]), Err(RaftError::Corrupt(_))));
    }
}
