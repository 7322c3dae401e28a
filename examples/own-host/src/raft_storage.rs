//! The Raft log in memory, and the records from which a restart rebuilds it.

use std::cell::Cell;

use protobuf::Message as _;
use raft::prelude::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Ready, StorageError};
use serde::{Deserialize, Serialize};

use crate::Error;

/// One atomic change of the log. Its parts are encoded with protobuf.
#[derive(Clone, Serialize, Deserialize)]
pub struct Record {
    /// The entries up to this index were dropped.
    compacted: u64,
    snapshot: Vec<u8>,
    entries: Vec<Vec<u8>>,
    hard_state: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct RaftStorage {
    pub(crate) voters: ConfState,
    pub(crate) hard_state: HardState,
    /// The latest snapshot that this member has received or taken.
    pub(crate) snapshot: Snapshot,
    /// Set when raft-rs needs a later snapshot for a lagging member.
    pub(crate) wants_snapshot: Cell<bool>,
    /// The index and the term of the last dropped entry.
    base: u64,
    base_term: u64,
    entries: Vec<Entry>,
}

impl RaftStorage {
    pub(crate) fn record(&self, ready: &Ready) -> Result<Record, Error> {
        Ok(Record {
            compacted: self.base,
            snapshot: ready.snapshot().write_to_bytes()?,
            entries: ready.entries().iter().map(Entry::write_to_bytes).collect::<Result<_, _>>()?,
            hard_state: ready.hs().unwrap_or(&self.hard_state).write_to_bytes()?,
        })
    }

    pub(crate) fn apply(&mut self, record: &Record) -> Result<(), Error> {
        self.compact(record.compacted);
        let snapshot = Snapshot::parse_from_bytes(&record.snapshot)?;
        if !snapshot.is_empty() {
            self.base = snapshot.get_metadata().index;
            self.base_term = snapshot.get_metadata().term;
            self.entries.clear();
            self.snapshot = snapshot;
        }
        for entry in &record.entries {
            let entry = Entry::parse_from_bytes(entry)?;
            self.entries.truncate(self.position(entry.index)?);
            self.entries.push(entry);
        }
        self.hard_state = HardState::parse_from_bytes(&record.hard_state)?;
        Ok(())
    }

    /// Drops the entries up to `index`.
    pub(crate) fn compact(&mut self, index: u64) {
        if let Ok(position) = self.position(index) {
            self.base = index;
            self.base_term = self.entries[position].term;
            self.entries.drain(..=position);
        }
    }

    fn position(&self, index: u64) -> raft::Result<usize> {
        Ok(index.checked_sub(self.base + 1).ok_or(StorageError::Compacted)? as usize)
    }
}

impl raft::Storage for RaftStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.voters.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let mut entries = self.entries[self.position(low)?..self.position(high)?].to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index == self.base {
            return Ok(self.base_term);
        }
        Ok(self.entries.get(self.position(index)?).ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.base + self.entries.len() as u64)
    }

    fn snapshot(&self, _: u64, _: u64) -> raft::Result<Snapshot> {
        if self.snapshot.get_metadata().index < self.base {
            self.wants_snapshot.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(self.snapshot.clone())
    }
}
