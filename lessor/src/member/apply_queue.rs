//! Committed entries that wait to be applied.

use alloc::collections::{BTreeSet, VecDeque};

use crate::{Entry, LeaseId, LogIndex, Term};

/// The log between the applied index and the last entry received.
#[derive(Clone, Debug, Default)]
pub(super) struct ApplyQueue {
    applied: LogIndex,
    received: LogIndex,
    backlog: VecDeque<Entry>,
    /// Term and sequence number of the partly applied proposal, at the index after `applied`.
    partial: Option<(Term, u64)>,
    /// The leases that the partly applied entry or the backlog grants or revokes. Between entries, this is valid only
    /// after `refresh_undecided`.
    undecided: BTreeSet<LeaseId>,
}

impl ApplyQueue {
    pub(super) fn new(applied: LogIndex) -> Self {
        Self { applied, received: applied, ..Self::default() }
    }

    /// Appends an entry, unless it is a duplicate.
    pub(super) fn push(&mut self, entry: Entry) {
        if entry.index <= self.received {
            return;
        }
        let index = entry.index;
        let last = self.received;
        assert!(index == last.next(), "gap in the log: entry {index} follows {last}");
        self.received = index;
        if self.partial.is_some() {
            self.undecided.extend(entry.decides_on());
        }
        self.backlog.push_back(entry);
    }

    pub(super) fn front(&self) -> Option<&Entry> {
        self.backlog.front()
    }

    /// Takes the next entry. Call [`advance`](Self::advance) once it is applied.
    pub(super) fn pop(&mut self) -> Option<Entry> {
        assert!(self.partial.is_none(), "the previous entry is only partly applied");
        self.backlog.pop_front()
    }

    /// Notes that the popped entry needs more chunks. That entry grants or revokes `decides_on`.
    pub(super) fn suspend(&mut self, term: Term, sequence: u64, decides_on: Option<LeaseId>) {
        self.partial = Some((term, sequence));
        self.refresh_undecided();
        self.undecided.extend(decides_on);
    }

    /// Notes that the popped entry is fully applied.
    pub(super) fn advance(&mut self) {
        self.applied = self.applied.next();
        if self.partial.take().is_some() {
            self.undecided.clear();
        }
    }

    /// A snapshot replaces the entries up to `applied`.
    pub(super) fn handle_snapshot(&mut self, applied: LogIndex) {
        assert!(applied > self.applied, "the snapshot is not ahead of the applied index");
        self.applied = applied;
        self.received = self.received.max(applied);
        self.backlog.retain(|entry| entry.index > applied);
        self.partial = None;
        self.undecided.clear();
    }

    /// Drops all entries that are not fully applied.
    pub(super) fn clear(&mut self) {
        *self = Self::new(self.applied);
    }

    pub(super) fn applied(&self) -> LogIndex {
        self.applied
    }

    pub(super) fn partial(&self) -> Option<(Term, u64)> {
        self.partial
    }

    pub(super) fn is_empty(&self) -> bool {
        self.partial.is_none() && self.backlog.is_empty()
    }

    /// Whether entries wait and none is being applied.
    pub(super) fn is_between_entries(&self) -> bool {
        self.front().is_some_and(|next| next.index == self.applied.next())
    }

    pub(super) fn refresh_undecided(&mut self) {
        self.undecided = self.backlog.iter().filter_map(Entry::decides_on).collect();
    }

    /// Whether applying up to `index` is known to neither grant nor revoke this lease.
    pub(super) fn is_decided(&self, id: LeaseId, index: LogIndex) -> bool {
        index <= self.applied || index <= self.received && !self.undecided.contains(&id)
    }

    pub(super) fn check(&self) {
        let first = self.applied.0 + 1 + u64::from(self.partial.is_some());
        let indexes = self.backlog.iter().map(|entry| entry.index.0);
        assert!(indexes.eq(first..=self.received.0), "the apply queue has a gap");
    }
}

#[cfg(feature = "recording")]
crate::recording::state::convert!(
    ApplyQueue,
    ApplyQueue { applied, received, backlog, partial, undecided }
);
