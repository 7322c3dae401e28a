//! What a store remembers of the group that it has left. It outlasts the log, so it has a table of its own, whose one
//! row is the format and then the [`Origin`], in postcard.

use std::hash::Hasher as _;

use redb::{Database, WriteTransaction};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

use super::row::Row;
use crate::RaftError;
use crate::codec::to_postcard;

const ROW: Row = Row { table: "raft.origin", format: 1 };

/// The group that a store has left, and at which index. It is stored in this layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Origin {
    /// The ID of the old group; 0 if it is unknown.
    pub(crate) parent: u64,
    /// The index at which the store left the old group, and at which a new log starts.
    pub(crate) index: u64,
    /// If the store was restored, a hash that is equal for all restores of one backup.
    pub(crate) backup: Option<u64>,
    /// Whether the index was raised above those of all earlier groups. Only release 0.1.3 reads it.
    pub(crate) is_advanced: bool,
}

impl Origin {
    pub(crate) fn load(database: &Database) -> Result<Option<Self>, RaftError> {
        ROW.load(database)
    }

    pub(crate) fn save(&self, write: &WriteTransaction) -> Result<(), redb::Error> {
        ROW.save(write, self)
    }

    /// The ID of the group that the store founds. Several founders agree on it only if they have the same backup and tag.
    pub(crate) fn group_id(&self, configured: u64, tag: u64, is_alone: bool) -> u64 {
        hash(&(configured, tag, self.parent, self.backup, is_alone.then_some(self.index))).max(1)
    }
}

/// Members compare these hashes, so the algorithm must not change.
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
        let origin = ROW.decode::<Origin>(include_bytes!("../../tests/fixtures/origin-1")).unwrap();
        assert_eq!(
            origin,
            Origin { parent: 1 << 35, index: 300, backup: Some(7), is_advanced: true }
        );
        assert!(matches!(ROW.decode::<Origin>(&[2, 0]), Err(RaftError::Unsupported(_))));
        assert!(matches!(ROW.decode::<Origin>(&[1, 0]), Err(RaftError::Corrupt(_))));
    }
}
