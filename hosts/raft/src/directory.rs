//! What the log has committed about each member besides its vote: its address, or its removal.
//!
//! Members also gossip the directory, and the record with the higher log index wins. Gossip reaches the members that
//! the log does not: a removed member, and one that got a snapshot.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Each member's latest record, with its log index. It is stored and sent in this layout.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Directory(BTreeMap<u64, (u64, Record)>);

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    Added,
    Address(String),
    Removed,
}

impl Directory {
    /// Stores a record that was committed at `index`, unless one at least as new is known. Returns whether it was
    /// stored.
    pub(crate) fn update(&mut self, member: u64, index: u64, record: &Record) -> bool {
        let is_newer = self.0.get(&member).is_none_or(|(known, _)| *known < index);
        if is_newer {
            self.0.insert(member, (index, record.clone()));
        }
        is_newer
    }

    /// Each member with the index and the content of its record.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u64, &Record)> {
        self.0.iter().map(|(member, (index, record))| (*member, *index, record))
    }

    pub(crate) fn address(&self, member: u64) -> Option<&str> {
        if let (_, Record::Address(address)) = self.0.get(&member)? { Some(address) } else { None }
    }

    /// A member that has this address, and was not removed.
    pub(crate) fn at(&self, address: &str) -> Option<u64> {
        self.0.keys().copied().find(|member| self.address(*member) == Some(address))
    }

    pub(crate) fn removed(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied().filter(|member| self.is_removed(*member))
    }

    pub(crate) fn is_removed(&self, member: u64) -> bool {
        matches!(self.0.get(&member), Some((_, Record::Removed)))
    }
}
