//! The uncompacted log in memory, as raft-rs reads it.

use std::collections::VecDeque;

use raft::eraftpb::{Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use super::disk::Voters;

pub(crate) struct Cache {
    /// The index and term of the last compacted entry.
    base: (u64, u64),
    /// Each entry with the total size of all before it, compacted ones included.
    entries: VecDeque<(u64, Entry)>,
    /// The hard state as it was loaded; raft-rs reads it once.
    hard_state: HardState,
    pub(crate) voters: Voters,
}

/// What an entry counts against the byte limits: its data and a fixed overhead in memory.
pub(crate) fn entry_bytes(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + 128) as u64
}

impl Cache {
    pub(crate) fn new(
        base: (u64, u64),
        entries: &[Entry],
        hard_state: HardState,
        voters: Voters,
    ) -> Self {
        let mut cache = Self { base, entries: VecDeque::new(), hard_state, voters };
        cache.append(entries);
        cache
    }

    pub(crate) fn base(&self) -> (u64, u64) {
        self.base
    }

    pub(crate) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// Appends entries, replacing those from the first one's index on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(self.base.0 < first.index && first.index <= self.last() + 1, "gap in the log");
        self.entries.truncate(self.count_up_to(first.index - 1));
        for entry in entries {
            self.entries.push_back((self.end(), entry.clone()));
        }
    }

    /// Drops all entries up to this one.
    pub(crate) fn compact(&mut self, index: u64) {
        let term = self.term_of(index).expect("only entries of the log are compacted");
        self.entries.drain(..self.count_up_to(index));
        self.base = (index, term);
    }

    /// Starts over after a snapshot.
    pub(crate) fn restore(&mut self, snapshot: &SnapshotMetadata) {
        self.base = (snapshot.index, snapshot.term);
        self.entries.clear();
        self.voters = Voters::of(snapshot);
    }

    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        match index.checked_sub(self.base.0)? {
            0 => Some(self.base.1),
            _ => self.entries.get(self.count_up_to(index - 1)).map(|(_, entry)| entry.term),
        }
    }

    /// The entries after one index, up to and including another.
    pub(crate) fn between(&self, after: u64, last: u64) -> impl Iterator<Item = &Entry> {
        let range = self.count_up_to(after)..self.count_up_to(last.max(after));
        self.entries.range(range).map(|(_, entry)| entry)
    }

    /// The size of the entries after this one.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        self.entries.get(self.count_up_to(index)).map_or(0, |(start, _)| self.end() - start)
    }

    /// Returns the lowest index after which the entries take no more than `bytes`.
    pub(crate) fn index_keeping(&self, bytes: u64) -> u64 {
        let end = self.end();
        self.base.0 + self.entries.partition_point(|(start, _)| end - start > bytes) as u64
    }

    pub(crate) fn check(&self) {
        let (mut index, mut term) = self.base;
        let mut end = self.entries.front().map_or(0, |(start, _)| *start);
        for (start, entry) in &self.entries {
            assert!(*start == end && entry.index == index + 1 && entry.term >= term);
            index = entry.index;
            term = entry.term;
            end = start + entry_bytes(entry);
        }
        assert_eq!(self.term_of(self.last()), Some(term));
    }

    fn end(&self) -> u64 {
        self.entries.back().map_or(0, |(start, entry)| start + entry_bytes(entry))
    }

    fn count_up_to(&self, index: u64) -> usize {
        usize::try_from(index.saturating_sub(self.base.0)).unwrap_or(usize::MAX)
    }
}

impl Storage for Cache {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.voters.members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.base.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        let max_size = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0;
        let fits = |entry: &&Entry| {
            size += entry_bytes(entry);
            entry.index == low || size <= max_size
        };
        Ok(self.between(low - 1, high - 1).take_while(fits).cloned().collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        let missing =
            if index < self.base.0 { StorageError::Compacted } else { StorageError::Unavailable };
        self.term_of(index).ok_or(Error::Store(missing))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.base.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    /// raft-rs would send a snapshot as one message. The peer streams them itself.
    fn snapshot(&self, _: u64, _: u64) -> Result<Snapshot> {
        Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable))
    }
}
