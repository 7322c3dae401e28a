//! What a process has learnt of the keys, by reads, events and its own writes.

use std::collections::{BTreeMap, BTreeSet};

use lessor_etcd::proto::mvccpb::Event;

#[derive(Default)]
pub(in crate::monitor) struct Seen {
    /// By key, the revision of its last event.
    events: BTreeMap<Vec<u8>, i64>,
    /// By range, the revision of its last read.
    reads: BTreeMap<KeyRange, i64>,
    /// The ranges that the process has read, and not watched since.
    listed: BTreeSet<KeyRange>,
    /// The revisions in the responses to the process's own writes.
    written: BTreeSet<i64>,
}

/// A range as in etcd's requests: an empty `end` means a single key, and `\0` means no upper bound.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::monitor) struct KeyRange {
    pub(in crate::monitor) start: Vec<u8>,
    pub(in crate::monitor) end: Vec<u8>,
}

impl KeyRange {
    /// The keys of the lock or election with this name.
    pub(in crate::monitor) fn of_queue(name: &[u8]) -> Self {
        Self { start: [name, b"/"].concat(), end: [name, b"0"].concat() }
    }

    pub(in crate::monitor) fn contains(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            [] => key == self.start,
            end => key >= &self.start[..] && (end == [0] || key < end),
        }
    }

    pub(super) fn covers(&self, other: &Self) -> bool {
        let has_end =
            other.end.is_empty() || self.end == [0] || other.end != [0] && other.end <= self.end;
        self.contains(&other.start) && has_end
    }
}

impl Seen {
    pub(super) fn handle_read(&mut self, range: KeyRange, revision: i64) {
        self.listed.insert(range.clone());
        self.handle_leader(range, revision);
    }

    /// The process has learnt who is first in this queue. That is no listing from which a watch could continue.
    pub(super) fn handle_leader(&mut self, queue: KeyRange, revision: i64) {
        let last = self.reads.entry(queue).or_default();
        *last = revision.max(*last);
    }

    pub(super) fn handle_events(&mut self, events: Vec<Event>) {
        for kv in events.into_iter().filter_map(|event| event.kv) {
            let last = self.events.entry(kv.key).or_default();
            *last = kv.mod_revision.max(*last);
        }
    }

    pub(super) fn handle_write(&mut self, revision: i64) {
        self.written.insert(revision);
    }

    /// Returns the revision of the range's last read, unless a watch has continued from that.
    pub(super) fn take_listing(&mut self, range: &KeyRange) -> Option<i64> {
        self.listed.take(range).map(|range| self.reads[&range])
    }

    /// The last revision at which a read or an event has shown this key to the process; 0 if none has.
    pub(in crate::monitor) fn revision_of(&self, key: &[u8]) -> i64 {
        let reads = self.reads.iter().filter(|(range, _)| range.contains(key));
        reads.map(|(_, revision)| revision).chain(self.events.get(key)).max().map_or(0, |it| *it)
    }

    pub(in crate::monitor) fn has_written(&self, revision: i64) -> bool {
        self.written.contains(&revision)
    }
}
