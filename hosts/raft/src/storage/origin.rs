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
/// The bits of a group ID that all groups share which were recovered from it.
const LINEAGE: u64 = !0 << 32;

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
        (ancestor & LINEAGE | own & !LINEAGE).max(1)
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
    other != 0 && one & LINEAGE == other & LINEAGE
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
    fn format_1() {
        let origin = Origin::decode(include_bytes!("../../tests/fixtures/origin-1")).unwrap();
        assert_eq!(
            origin,
            Origin { parent: 1 << 35, index: 300, backup: Some(7), is_advanced: true }
        );
        assert!(are_related(origin.group_id(9, true), origin.parent));
        assert!(matches!(Origin::decode(&[2, 0]), Err(RaftError::Unsupported(_))));
        assert!(matches!(Origin::decode(&[1, 0]), Err(RaftError::Corrupt(_))));
    }
}
