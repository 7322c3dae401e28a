//! A member of the fuzzer: a store with keys, which saves either rows or only snapshots.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::epoch::{EpochLessor, FormatError};
use lessor::{Config, Instant, Item, LeaseId};
use test_support::fuzz::Case;

use super::history::Leases;
use super::rows::Rows;

pub(super) const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub(super) enum Entry {
    Leases(Vec<u8>),
    Put(Item, Option<LeaseId>),
}

/// The keys that have a lease.
pub(super) type Keys = BTreeMap<Item, LeaseId>;

pub(super) type Snapshot = (Option<Vec<u8>>, Keys);

/// The rows, and the number of entries that they reflect.
pub(super) type Disk = (Rows, usize);

pub(super) struct Member {
    pub(super) leases: EpochLessor<usize>,
    pub(super) keys: Keys,
    /// The number of applied entries.
    pub(super) applied: usize,
    pub(super) leads: bool,
    /// `Some` in a durable store.
    pub(super) disk: Option<Disk>,
}

impl Member {
    pub(super) fn start<A>(case: &Case<A>, config: &Config, disk: Option<Disk>) -> Self {
        let leases = EpochLessor::new(config, ELECTION_TIMEOUT, case.bits());
        let mut leases = if case.one_in(2) { leases.with_read_index() } else { leases };
        if let Some((rows, _)) = &disk {
            if case.one_in(2) {
                rows.load(&mut leases).unwrap();
            } else {
                leases.load(Instant::ZERO, &rows.table).unwrap();
            }
            case.reach("recovered rows", !rows.items.is_empty());
        }
        let (rows, applied) = disk.clone().unwrap_or_default();
        Self { leases, keys: rows.items, applied, leads: false, disk }
    }

    pub(super) fn apply<A>(
        &mut self,
        case: &Case<A>,
        now: Instant,
        &(index, ref entry): &(u64, Entry),
    ) -> Result<(), FormatError> {
        self.applied += 1;
        match entry.clone() {
            Entry::Leases(bytes) => {
                for key in self.leases.apply(now, index, &bytes)? {
                    case.reach("keys deleted", true);
                    assert!(self.keys.remove(&key).is_some(), "{key} is deleted without a lease");
                }
                return Ok(());
            }
            Entry::Put(key, Some(id)) => {
                self.keys.extend(self.leases.attach(key.clone(), id).map(|()| (key, id)));
            }
            Entry::Put(key, None) => {
                self.keys.remove(&key);
                self.leases.detach(key);
            }
        }
        self.leases.handle_applied(now, index);
        Ok(())
    }

    pub(super) fn save(&mut self) {
        if let Some((rows, applied)) = &mut self.disk {
            rows.save(&mut self.leases);
            *applied = self.applied;
        }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        (self.leases.snapshot(), self.keys.clone())
    }

    pub(super) fn ttls(&self) -> Leases {
        self.leases.lessor().snapshot().leases.iter().map(|it| (it.id, it.ttl)).collect()
    }

    pub(super) fn install(&mut self, now: Instant, applied: usize, (leases, keys): &Snapshot) {
        self.leases.restore(now, leases.as_deref()).unwrap();
        self.keys = keys.clone();
        self.applied = applied;
    }
}

/// Says what a snapshot restores to.
pub(super) fn describe((bytes, keys): &Snapshot) -> String {
    let mut leases = EpochLessor::<usize>::new(&Config::default(), ELECTION_TIMEOUT, 0);
    Rows::default().load(&mut leases).unwrap();
    let len = bytes.as_ref().map_or(0, Vec::len);
    match leases.restore(Instant::ZERO, bytes.as_deref()) {
        Ok(()) => {
            let header = leases.take_changes().header;
            let lessor = leases.lessor();
            let items = lessor.snapshot().items;
            format!(
                "the header {header:x?}, {} and {items:?}, beside the keys {keys:?}",
                rows(lessor)
            )
        }
        Err(error) => format!("{len} bytes that `restore` refuses: {error}"),
    }
}

pub(super) fn rows(lessor: &lessor::Lessor) -> String {
    let rows = lessor.snapshot().leases.into_iter().map(lessor_spec::Row::describe);
    format!("[{}]", Vec::from_iter(rows).join(", "))
}
