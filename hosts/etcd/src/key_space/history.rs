//! Every retained version of every key, indexed by key, by revision and by lease.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use prost::Message as _;

use super::KeyRange;
use crate::StoreLimits;
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};

pub(crate) type Key = Arc<[u8]>;

/// The place of a change: its revision, and its order within that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Position {
    pub(crate) revision: i64,
    pub(crate) sequence: u32,
}

/// A key's state after a change. The default is a tombstone.
#[derive(Default)]
pub(crate) struct Version {
    pub(crate) at: Position,
    pub(crate) created: i64,
    /// Counts the puts since it was created.
    pub(crate) number: i64,
    pub(crate) lease: i64,
    pub(crate) value: Box<[u8]>,
}

impl Version {
    pub(crate) fn is_live(&self) -> bool {
        self.number > 0
    }

    pub(crate) fn to_proto(&self, key: &[u8]) -> KeyValue {
        KeyValue { value: self.value.to_vec(), ..self.without_value(key) }
    }

    pub(crate) fn without_value(&self, key: &[u8]) -> KeyValue {
        KeyValue {
            key: key.to_vec(),
            create_revision: self.created,
            mod_revision: self.at.revision,
            version: self.number,
            value: Vec::new(),
            lease: self.lease,
        }
    }

    fn bytes(&self, key: &[u8]) -> u64 {
        (key.len() + self.value.len()) as u64 + VERSION_OVERHEAD
    }
}

/// What a version counts towards the quota besides its key and value: about its memory. Part of the format, since
/// members must agree on it.
const VERSION_OVERHEAD: u64 = 256;

pub(crate) struct History {
    /// Oldest first, never empty.
    keys: BTreeMap<Key, VecDeque<Version>>,
    /// All changes from `compacted` on.
    changes: VecDeque<(Position, Key)>,
    live: Live,
    /// -1 before the first compaction, as in etcd.
    compacted: i64,
    /// All events from a revision up to `compacted`. One commit can hold writes and their compaction, and watches that
    /// were current must not miss those. Local to this member, and outside the quota.
    just_compacted: (i64, Vec<Event>),
    total_bytes: u64,
    limits: StoreLimits,
}

impl History {
    pub(crate) fn new(compacted: i64, limits: StoreLimits) -> Self {
        let (keys, changes, live) = Default::default();
        let just_compacted = (compacted, Vec::new());
        Self { keys, changes, live, compacted, just_compacted, total_bytes: 0, limits }
    }

    pub(crate) fn limits(&self) -> StoreLimits {
        self.limits
    }

    /// A compaction keeps the changes of its revision, so the last one always remains.
    pub(crate) fn revision(&self) -> i64 {
        self.changes.back().map_or(1, |(at, _)| at.revision)
    }

    pub(crate) fn compacted(&self) -> i64 {
        self.compacted
    }

    pub(crate) fn live_keys(&self) -> u64 {
        self.live.keys
    }

    pub(crate) fn live_bytes(&self) -> u64 {
        self.live.bytes
    }

    /// The bytes of overwritten versions and tombstones.
    pub(crate) fn dead_bytes(&self) -> u64 {
        self.total_bytes - self.live.bytes
    }

    /// Including deleted keys that are not compacted yet.
    pub(crate) fn indexed_keys(&self) -> usize {
        self.keys.len()
    }

    /// The key at a revision, if it exists then.
    pub(crate) fn get(&self, key: &[u8], revision: i64) -> Option<&Version> {
        live_at(self.keys.get(key)?, revision)
    }

    /// The keys of a range at a revision, in order. `None` stands for an indexed key that does not exist then.
    pub(crate) fn scan<'a>(
        &'a self,
        range: KeyRange<'_>,
        revision: i64,
    ) -> impl Iterator<Item = Option<(&'a Key, &'a Version)>> + use<'a> {
        let keys = self.keys.range::<[u8], _>(range.bounds());
        keys.map(move |(key, versions)| Some((key, live_at(versions, revision)?)))
    }

    /// The changes from a revision on, each with its revision. `None` stands for one outside the range.
    pub(crate) fn changes_from<'a>(
        &'a self,
        range: KeyRange<'a>,
        revision: i64,
    ) -> impl Iterator<Item = (i64, Option<(&'a Key, &'a Version)>)> {
        // A single key needs no scan.
        let single = range.is_single().then(|| self.keys.get_key_value(range.key)).flatten();
        let of_key = single.into_iter().flat_map(move |(key, versions)| {
            let first = versions.partition_point(|version| version.at.revision < revision);
            versions.range(first..).map(move |version| (version.at.revision, Some((key, version))))
        });
        let first =
            if range.is_single() { self.changes.len() } else { self.first_change(revision) };
        let of_range = self.changes.range(first..).map(move |(at, key)| {
            (at.revision, range.contains(key).then(|| (key, self.version(key, *at))))
        });
        of_key.chain(of_range)
    }

    /// The events from `revision` up to the compaction, if they are still there.
    pub(crate) fn just_compacted(&self, revision: i64) -> Option<impl Iterator<Item = &Event>> {
        let (from, events) = &self.just_compacted;
        let is_wanted =
            move |event: &&Event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision >= revision);
        (*from <= revision).then(|| events.iter().filter(is_wanted))
    }

    /// A change as an event. It has no previous value if a read of that would be refused.
    pub(crate) fn event(&self, key: &[u8], version: &Version, wants_previous: bool) -> Event {
        let before = version.at.revision - 1;
        let has_previous = wants_previous && version.number != 1 && before >= self.compacted;
        let prev_kv =
            has_previous.then(|| self.get(key, before)).flatten().map(|it| it.to_proto(key));
        let kind = if version.is_live() { EventType::Put } else { EventType::Delete };
        Event { r#type: kind.into(), kv: Some(version.to_proto(key)), prev_kv }
    }

    /// The keys of a lease, in order.
    pub(crate) fn attached(&self, lease: i64) -> impl Iterator<Item = &Key> {
        let from = self.live.attached.range((lease, Key::default())..);
        from.take_while(move |(of, _)| *of == lease).map(|(_, key)| key)
    }

    /// Every lease that has a key, once for each.
    pub(crate) fn leases(&self) -> impl Iterator<Item = i64> {
        self.live.attached.iter().map(|(lease, _)| *lease)
    }

    /// The position of the next change of `revision`.
    pub(crate) fn next_position(&self, revision: i64) -> Position {
        let last = self.changes.back().filter(|(at, _)| at.revision == revision);
        Position { revision, sequence: last.map_or(0, |(at, _)| at.sequence + 1) }
    }

    pub(crate) fn push(&mut self, key: &[u8], version: Version) {
        assert!(
            self.changes.back().is_none_or(|(last, _)| *last < version.at),
            "changes are out of order"
        );
        let entry = self.keys.entry(key.into());
        let key = entry.key().clone();
        // Most keys never get a second version.
        let versions = entry.or_insert_with(|| VecDeque::with_capacity(1));
        self.live.replace(&key, versions.back(), Some(&version));
        self.total_bytes += version.bytes(&key);
        if version.at.revision >= self.compacted {
            self.changes.push_back((version.at, key));
        }
        versions.push_back(version);
    }

    /// Undoes the changes after a revision.
    pub(crate) fn truncate(&mut self, revision: i64) {
        while let Some((_, key)) = self.changes.pop_back_if(|(at, _)| at.revision > revision) {
            let versions = self.keys.get_mut(&key).expect("a change has a version");
            let version = versions.pop_back().expect("a key has a version");
            self.live.replace(&key, Some(&version), versions.back());
            self.total_bytes -= version.bytes(&key);
            if versions.is_empty() {
                self.keys.remove(&key);
            }
        }
    }

    /// Drops what only reads before `revision` need, and reports each dropped version.
    pub(crate) fn compact(&mut self, revision: i64, mut dropped: impl FnMut(Position)) {
        assert!(
            self.compacted < revision && revision <= self.revision(),
            "cannot compact to {revision}"
        );
        self.just_compacted = self.recent_events(revision);
        self.compacted = revision;
        for (_, key) in self.changes.iter().take_while(|(at, _)| at.revision <= revision) {
            let Some(versions) = self.keys.get_mut(key) else { continue };
            let older = versions.partition_point(|version| version.at.revision < revision);
            let keeps_one = live_at(versions, revision).is_some_and(|it| it.at.revision < revision);
            for version in versions.drain(..older - usize::from(keeps_one)) {
                self.total_bytes -= version.bytes(key);
                dropped(version.at);
            }
            if versions.is_empty() {
                self.keys.remove(key);
            } else if versions.len() < versions.capacity() / 4 {
                versions.shrink_to_fit();
            }
        }
        self.changes.drain(..self.first_change(revision));
    }

    /// The revision up to which a compaction passes about so many changes; `None` if nothing is left to compact.
    pub(crate) fn compaction_step(&self, changes: usize) -> Option<i64> {
        let reached = self.changes.get(changes).or(self.changes.back())?.0.revision;
        (self.compacted < self.revision()).then(|| reached.max(self.compacted + 1))
    }

    fn recent_events(&self, until: i64) -> (i64, Vec<Event>) {
        let StoreLimits { recent_changes, recent_bytes, .. } = self.limits;
        let (mut from, mut events, mut bytes) = (self.compacted, Vec::new(), 0);
        for (index, (at, key)) in self.changes.range(..self.first_change(until)).enumerate().rev() {
            if bytes > recent_bytes || self.changes.len() - index > recent_changes {
                from = at.revision + 1;
                break;
            }
            let event = self.event(key, self.version(key, *at), true);
            bytes += event.encoded_len();
            events.push(event);
        }
        events.reverse();
        (from, events)
    }

    fn first_change(&self, revision: i64) -> usize {
        self.changes.partition_point(|(at, _)| at.revision < revision)
    }

    fn version(&self, key: &[u8], at: Position) -> &Version {
        let versions = &self.keys[key];
        &versions[versions.partition_point(|version| version.at < at)]
    }
}

/// The keys that exist at the last revision.
#[derive(Default)]
struct Live {
    attached: BTreeSet<(i64, Key)>,
    keys: u64,
    bytes: u64,
}

impl Live {
    fn replace(&mut self, key: &Key, old: Option<&Version>, new: Option<&Version>) {
        if let Some(old) = old.filter(|old| old.is_live()) {
            self.keys -= 1;
            self.bytes -= old.bytes(key);
            self.attached.remove(&(old.lease, key.clone()));
        }
        if let Some(new) = new.filter(|new| new.is_live()) {
            self.keys += 1;
            self.bytes += new.bytes(key);
            self.attached.extend((new.lease != 0).then(|| (new.lease, key.clone())));
        }
    }
}

fn live_at(versions: &VecDeque<Version>, revision: i64) -> Option<&Version> {
    let until = versions.partition_point(|version| version.at.revision <= revision);
    versions.range(..until).next_back().filter(|version| version.is_live())
}
