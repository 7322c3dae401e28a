//! Every retained version of every key, indexed by key, by revision and by lease.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use prost::Message as _;
use twox_hash::XxHash64;

use super::KeyRange;
use super::erased::Erased;
use crate::knobs;
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};

pub(crate) type Key = Arc<[u8]>;

/// The position of a change: its revision, and its order within that revision.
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
    /// The number of puts since the key was created, or 0 for a tombstone.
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

    /// This hash is part of the storage format, since the stored digest is a sum of such hashes.
    fn hash(&self, key: &[u8]) -> u64 {
        let Self { at, created, number, lease, value } = self;
        let numbers = [at.revision, at.sequence.into(), *created, *number, *lease];
        let seed = XxHash64::oneshot(0, numbers.map(i64::to_le_bytes).as_flattened());
        XxHash64::oneshot(XxHash64::oneshot(seed, key), value)
    }
}

/// Sums over all retained versions.
#[derive(Default)]
struct Totals {
    bytes: u64,
    digest: u64,
}

impl Totals {
    fn add(&mut self, key: &[u8], version: &Version) {
        self.bytes += version.bytes(key);
        self.digest = self.digest.wrapping_add(version.hash(key));
    }

    fn subtract(&mut self, key: &[u8], version: &Version) {
        self.bytes -= version.bytes(key);
        self.digest = self.digest.wrapping_sub(version.hash(key));
    }
}

/// What a version counts towards the quota besides its key and value: about its memory. Part of the format, since
/// members must agree on it.
const VERSION_OVERHEAD: u64 = 256;

/// An entry in the log of changes. It holds what a compaction needs, so that the key need not be looked up.
pub(super) struct Logged {
    pub(super) key: Key,
    revision: i64,
    sequence: u32,
    pub(super) is_deletion: bool,
    /// The bytes that a compaction frees when it reaches this revision: the replaced version, if that is older.
    freed_at: u32,
    /// The bytes that a compaction frees when it passes this revision: the tombstone, and a replaced version of the
    /// same revision.
    freed_after: u32,
}

impl Logged {
    pub(super) fn at(&self) -> Position {
        Position { revision: self.revision, sequence: self.sequence }
    }

    /// Returns the bytes of this change that a compaction from `from` up to `to` frees. The change must lie between the
    /// two.
    fn freed(&self, from: i64, to: i64) -> u64 {
        u64::from(if self.revision > from { self.freed_at } else { 0 })
            + u64::from(if self.revision < to { self.freed_after } else { 0 })
    }
}

/// Why a compaction happens.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Cause {
    /// A client requested the compaction. As in etcd, no watch can start before its revision.
    Request,
    Automatic,
}

pub(crate) struct History {
    /// The versions of each key, oldest first. No list is empty.
    keys: BTreeMap<Key, VecDeque<Version>>,
    /// All changes from `compacted` on.
    changes: VecDeque<Logged>,
    live: Live,
    /// The revision of the last compaction. It is -1 before the first one, as in etcd.
    compacted: i64,
    /// A revision, and all events from it up to `compacted`. One commit can hold writes and their compaction, and
    /// watches that were current must not miss those writes. The events are local to this member, and outside the
    /// quota.
    just_compacted: (i64, Vec<Event>),
    erased: Erased,
    totals: Totals,
}

impl History {
    pub(crate) fn new(compacted: i64) -> Self {
        let (keys, changes, live, totals) = Default::default();
        let just_compacted = (compacted, Vec::new());
        let erased = Erased::new(compacted);
        Self { keys, changes, live, compacted, just_compacted, erased, totals }
    }

    /// Returns the latest revision. A compaction keeps the changes of its own revision, so the last change remains
    /// unless [`advance`](Self::advance) drops it.
    pub(crate) fn revision(&self) -> i64 {
        self.changes.back().map_or(self.compacted.max(1), |last| last.revision)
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
        self.totals.bytes - self.live.bytes
    }

    pub(crate) fn digest(&self) -> u64 {
        self.totals.digest
    }

    /// The digest without the changes after a revision, which must not be compacted.
    pub(crate) fn digest_at(&self, revision: i64) -> u64 {
        let later = self.log_from(revision + 1);
        later.fold(self.digest(), |sum, it| sum.wrapping_sub(self.version(it).hash(&it.key)))
    }

    pub(super) fn erased(&self) -> &Erased {
        &self.erased
    }

    pub(super) fn set_erased(&mut self, erased: Erased) {
        self.erased = erased;
    }

    /// Whether only automatic compactions have passed `revision`, and the range has certainly had no change from
    /// there up to the compaction. Each key that it visits is deducted from `visits`.
    pub(crate) fn was_quiet(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        counts_puts: bool,
        visits: &mut usize,
    ) -> bool {
        if revision < self.erased.0.floor {
            return false;
        }
        let mut remaining = self
            .scan(range, self.compacted)
            .inspect(|_| *visits = visits.saturating_sub(1))
            .flatten()
            .map(|(_, it)| it.at.revision);
        let oldest = range.is_single().then(|| self.get(range.key, self.compacted)).flatten();
        // The summary can be coarse, but a single key whose version predates the watch has certainly not changed.
        oldest.is_some_and(|version| version.at.revision < revision)
            || !(self.erased.overlaps(range, revision)
                || counts_puts && remaining.any(|put| (revision..self.compacted).contains(&put)))
    }

    /// Returns the number of keys, including deleted keys that are not compacted yet.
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

    /// The changes from a revision on, each with its revision. `None` stands for a change outside the range.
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
        let of_range = self.changes.range(first..).map(move |it| {
            (it.revision, range.contains(&it.key).then(|| (&it.key, self.version(it))))
        });
        of_key.chain(of_range)
    }

    pub(super) fn log_from(&self, revision: i64) -> impl Iterator<Item = &Logged> {
        self.changes.range(self.first_change(revision)..)
    }

    /// The events from `revision` up to the compaction, if they are still there.
    pub(crate) fn just_compacted(&self, revision: i64) -> Option<impl Iterator<Item = &Event>> {
        let (from, events) = &self.just_compacted;
        let is_wanted =
            move |event: &&Event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision >= revision);
        (*from <= revision).then(|| events.iter().filter(is_wanted))
    }

    /// Converts a change to an event. The event has no previous value if the revision before it is compacted.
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

    /// The leases that hold or await a lock or an election. In etcd's recipes, the key of such a
    /// lease ends with `/` and its ID in hexadecimal.
    pub(crate) fn lock_holders(&self) -> impl Iterator<Item = i64> {
        let named_lease = |key: &Key| {
            let name = &key[key.iter().rposition(|byte| *byte == b'/')? + 1..];
            i64::from_str_radix(str::from_utf8(name).ok()?, 16).ok()
        };
        let attached = self.live.attached.iter();
        attached
            .filter(move |(lease, key)| named_lease(key) == Some(*lease))
            .map(|(lease, _)| *lease)
    }

    /// Returns the lease of each attached key, so a lease with several keys is repeated.
    pub(crate) fn leases(&self) -> impl Iterator<Item = i64> {
        self.live.attached.iter().map(|(lease, _)| *lease)
    }

    /// The position of the next change of `revision`.
    pub(crate) fn next_position(&self, revision: i64) -> Position {
        let last = self.changes.back().filter(|last| last.revision == revision);
        Position { revision, sequence: last.map_or(0, |last| last.sequence + 1) }
    }

    pub(crate) fn push(&mut self, key: impl Into<Key>, version: Version) {
        assert!(
            self.changes.back().is_none_or(|last| last.at() < version.at),
            "changes are out of order"
        );
        let entry = self.keys.entry(key.into());
        let key = entry.key().clone();
        // Most keys never get a second version.
        let versions = entry.or_insert_with(|| VecDeque::with_capacity(1));
        self.live.replace(&key, versions.back(), Some(&version));
        self.totals.add(&key, &version);
        if version.at.revision >= self.compacted {
            self.changes.push_back(logged(key, versions.back(), &version));
        }
        if !version.is_live() {
            // Most deleted keys never return.
            versions.reserve_exact(usize::from(versions.len() == 1));
        }
        versions.push_back(version);
    }

    /// Undoes the changes after a revision.
    pub(crate) fn truncate(&mut self, revision: i64) {
        while let Some(Logged { key, .. }) =
            self.changes.pop_back_if(|last| last.revision > revision)
        {
            let versions = self.keys.get_mut(&key).expect("a change has a version");
            let version = versions.pop_back().expect("a key has a version");
            self.live.replace(&key, Some(&version), versions.back());
            self.totals.subtract(&key, &version);
            if versions.is_empty() {
                self.keys.remove(&key);
            }
        }
    }

    /// Drops and returns the versions that only reads before `revision` need.
    pub(super) fn compact(&mut self, revision: i64, cause: Cause) -> Vec<Position> {
        assert!(
            self.compacted < revision && revision <= self.revision(),
            "cannot compact to {revision}"
        );
        self.just_compacted = self.recent_events(revision);
        let before = std::mem::replace(&mut self.compacted, revision);
        let mut dropped = Vec::new();
        let mut erased = Vec::new();
        let passed = self.changes.iter().take_while(|it| it.revision <= revision);
        for Logged { key, .. } in passed.filter(|it| it.freed(before, revision) > 0) {
            let Entry::Occupied(mut versions) = self.keys.entry(key.clone()) else { continue };
            let last = trim(key, versions.get_mut(), revision, &mut self.totals, &mut dropped);
            erased.extend(last.map(|last| (&**key, last)));
            if versions.get().is_empty() {
                versions.remove();
            }
        }
        match cause {
            Cause::Request => self.erased = Erased::new(revision),
            Cause::Automatic => self.erased.extend(erased),
        }
        self.changes.drain(..self.first_change(revision));
        dropped
    }

    /// Drops and returns the compacted versions whose rows were still in the store.
    pub(super) fn prune(&mut self) -> Vec<Position> {
        let mut dropped = Vec::new();
        self.keys.retain(|key, versions| {
            trim(key, versions, self.compacted, &mut self.totals, &mut dropped);
            !versions.is_empty()
        });
        dropped
    }

    /// Skips to a later revision, compacts there, and returns the dropped versions.
    pub(super) fn advance(&mut self, revision: i64) -> Vec<Position> {
        assert!(revision > self.revision(), "cannot advance to {revision}");
        self.compacted = revision;
        self.erased = Erased::new(revision);
        self.changes = VecDeque::new();
        self.just_compacted = (revision, Vec::new());
        self.prune()
    }

    /// Returns the revision at which a compaction leaves at most `dead_bytes`, or else the last revision. The search
    /// advances eight changes at a time, which is part of the format.
    pub(super) fn compaction_for(&self, dead_bytes: u64) -> i64 {
        let mut revision = self.compacted;
        let mut first = 0;
        let mut dead = self.dead_bytes();
        while dead > dead_bytes && revision < self.revision() {
            let step = self.changes.get(first + 8).map_or(self.revision(), |it| it.revision);
            let reached = step.max(revision + 1);
            for change in self.changes.range(first..).take_while(|it| it.revision <= reached) {
                dead -= change.freed(revision, reached);
                first += usize::from(change.revision < reached);
            }
            revision = reached;
        }
        revision
    }

    fn recent_events(&self, until: i64) -> (i64, Vec<Event>) {
        let recent_changes = knobs::RECENT_CHANGES.get();
        let recent_bytes = knobs::RECENT_BYTES.get();
        let mut from = self.compacted;
        let mut events = Vec::new();
        let mut bytes = 0;
        for (index, change) in self.changes.range(..self.first_change(until)).enumerate().rev() {
            if bytes > recent_bytes || self.changes.len() - index > recent_changes {
                from = change.revision + 1;
                break;
            }
            let event = self.event(&change.key, self.version(change), true);
            bytes += event.encoded_len();
            events.push(event);
        }
        events.reverse();
        (from, events)
    }

    fn first_change(&self, revision: i64) -> usize {
        // Writes and current watches want one of the last few changes, so try those first: a binary search would miss
        // the CPU cache at each step.
        let is_earlier = |change: &Logged| change.revision < revision;
        if let Some(later) = self.changes.iter().rev().take(8).position(is_earlier) {
            return self.changes.len() - later;
        }
        self.changes.partition_point(is_earlier)
    }

    pub(super) fn version(&self, change: &Logged) -> &Version {
        let versions = &self.keys[&change.key];
        &versions[versions.partition_point(|version| version.at < change.at())]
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

fn logged(key: Key, previous: Option<&Version>, version: &Version) -> Logged {
    let Position { revision, sequence } = version.at;
    let bytes = |it: &Version| u32::try_from(it.bytes(&key)).expect("a request is far smaller");
    let replaced = previous.filter(|it| it.is_live());
    let older = replaced.filter(|it| it.at.revision < revision).map_or(0, bytes);
    let is_deletion = !version.is_live();
    let freed_after =
        replaced.map_or(0, bytes) - older + if is_deletion { bytes(version) } else { 0 };
    Logged { key, revision, sequence, is_deletion, freed_at: older, freed_after }
}

/// Drops the versions of a key that no read from `revision` on needs. Returns the revision of the last change that
/// leaves no trace: a dropped deletion, or any dropped version if none from before `revision` remains.
fn trim(
    key: &[u8],
    versions: &mut VecDeque<Version>,
    revision: i64,
    totals: &mut Totals,
    dropped: &mut Vec<Position>,
) -> Option<i64> {
    let older = versions.partition_point(|version| version.at.revision < revision);
    let keeps_one = live_at(versions, revision).is_some_and(|it| it.at.revision < revision);
    let mut erased = None;
    for version in versions.drain(..older - usize::from(keeps_one)) {
        totals.subtract(key, &version);
        dropped.push(version.at);
        if !(keeps_one && version.is_live()) {
            erased = Some(version.at.revision);
        }
    }
    if (1..versions.capacity() / 4).contains(&versions.len()) {
        versions.shrink_to_fit();
    }
    erased
}

fn live_at(versions: &VecDeque<Version>, revision: i64) -> Option<&Version> {
    let until = versions.partition_point(|version| version.at.revision <= revision);
    versions.range(..until).next_back().filter(|version| version.is_live())
}
