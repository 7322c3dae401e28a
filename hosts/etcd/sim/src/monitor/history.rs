//! The writes that the cluster has applied.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor_etcd::proto::mvccpb::Event;
use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_sim::internal::server::Note;

use crate::describe;

#[derive(Default)]
pub(super) struct History {
    revision: i64,
    /// The writes of each key, oldest first.
    writes: BTreeMap<Vec<u8>, Vec<Write>>,
}

pub(super) struct Write {
    pub(super) revision: i64,
    pub(super) at: Duration,
    pub(super) kind: EventType,
    /// The key's lease. It is 0 for a key without one, and for a delete.
    pub(super) lease: i64,
}

impl History {
    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// Records the events of the revisions that are new. Returns a trace line for each of those revisions.
    pub(super) fn record(&mut self, at: Duration, events: &[Event]) -> Vec<Note> {
        let revision_of = |event: &Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let mut lines = Vec::new();
        for events in events.chunk_by(|one, next| revision_of(one) == revision_of(next)) {
            let revision = revision_of(&events[0]);
            if revision <= self.revision {
                continue;
            }
            self.revision = revision;
            for (event, kv) in events.iter().filter_map(|event| Some((event, event.kv.as_ref()?))) {
                let write = Write { revision, at, kind: event.r#type(), lease: kv.lease };
                self.writes.entry(kv.key.clone()).or_default().push(write);
            }
            lines.push(describe::write(revision, events));
        }
        lines
    }

    /// The writes of a key, oldest first.
    pub(super) fn of(&self, key: &[u8]) -> &[Write] {
        self.writes.get(key).map_or(&[], |writes| writes)
    }

    pub(super) fn by_key(&self) -> impl Iterator<Item = (&[u8], &[Write])> {
        self.writes.iter().map(|(key, writes)| (&key[..], &writes[..]))
    }
}
