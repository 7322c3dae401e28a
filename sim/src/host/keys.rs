//! A redb store whose host keeps keys of its own in the same file: one for each item, deleted when its lease ends. The
//! host may refuse to delete them for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex};

use lessor::backend::{Backend, BackendError, RedbBackend, Stored, Undeleted};
use lessor::{Change, Item, LeaseId, LogIndex, MemberId, RangeDelete, Transaction, Write};
use lessor_raft::internal::StreamingBackend;
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, ReadableTableMetadata, StorageBackend,
    Table, TableDefinition,
};

use super::{Shared, data, lock};
use crate::env::disk::Mount;
use crate::env::disk::finish;
use crate::judge::Kind;
use crate::model::Store;

/// The host's keys, each with the index at which it was attached to a lease.
const KEYS: TableDefinition<&[u8], u64> = TableDefinition::new("host.keys");
/// One row: the index of a snapshot that is about to replace everything.
const REPLACED_AT: TableDefinition<(), u64> = TableDefinition::new("host.replaced-at");
/// One row: `KeyedStore::tidied`, since those keys are still gone after a restart.
const TIDIED: TableDefinition<(), u64> = TableDefinition::new("host.tidied");

/// The store of a member, and the keys of its host.
pub(super) struct KeyedStore {
    store: RedbBackend,
    database: Arc<Database>,
    host: KeyHost,
    /// The items that leases hold, according to the commits.
    held: Store,
    applied: LogIndex,
    turns: Turns,
    /// An upper bound on the keys that await deletion but are already gone, because after a snapshot the host keeps
    /// only the keys that leases hold.
    tidied: usize,
}

/// The part of a member's host that deletes keys.
#[derive(Clone)]
pub(super) struct KeyHost {
    pub(super) shared: Shared,
    pub(super) member: MemberId,
    /// The keys that the transaction being committed attaches to a lease. They are kept even if their previous lease
    /// ends.
    given: Arc<Mutex<BTreeSet<Item>>>,
    /// The leases whose keys the host was asked to delete since the last check.
    asked: Arc<Mutex<Vec<LeaseId>>>,
}

impl KeyHost {
    pub(super) fn new(shared: Shared, member: MemberId) -> Self {
        Self { shared, member, given: Arc::default(), asked: Arc::default() }
    }

    /// Opens the member's store. If the log is stored in the same file, the log's writes make the commits durable.
    pub(super) fn open(&self, mount: &Mount) -> Result<RedbBackend, BackendError> {
        let store = self.open_file(mount)?;
        let has_commands = self.shared.world().scenario().has_host_commands();
        let store = if has_commands { data::in_store(store) } else { store };
        if !self.shared.world().scenario().log_is_in_store() {
            return Ok(store);
        }
        lock(&self.shared.files).insert(self.member, Arc::downgrade(&store.database()));
        Ok(store.synced_by_host())
    }

    /// Wraps the store as `lessor_raft::open` does, if the member runs that way.
    pub(super) fn open_streaming(
        &self,
        mount: &Mount,
        prepare: fn(RedbBackend) -> RedbBackend,
    ) -> Result<Box<dyn Backend>, BackendError> {
        let store = prepare(self.open(mount)?);
        if !self.shared.world().has_streams() {
            return Ok(Box::new(store));
        }
        let (store, spools) = StreamingBackend::new(store, None);
        lock(&self.shared.raft).entry(self.member).or_default().spools = spools;
        Ok(Box::new(store))
    }

    /// Opens or creates the file of the store by its name, with all the steps that this takes on a real machine.
    fn open_file(&self, mount: &Mount) -> Result<RedbBackend, BackendError> {
        let salt = || self.shared.world().draw_for_store();
        let disk = self.shared.world().disk(self.member);
        if self.shared.world().scenario().deployment.custom_storage {
            // A backup reads the store by its name.
            disk.name_store();
            return RedbBackend::with_storage(disk.mount());
        }
        if mount.len().is_ok_and(|len| len == 0) && salt().is_multiple_of(8) {
            // Simulates a store of an earlier version, which has no salt.
            disk.name_temporary();
            drop(RedbBackend::with_storage(disk.mount())?);
            disk.name_store();
        }
        let before = disk.counters();
        let store = finish(RedbBackend::open_in(mount, Path::new(Mount::STORE), salt));
        store.inspect_err(|error| {
            // A failed operation may have been partly done.
            if !matches!(error, BackendError::Io { .. }) {
                self.shared.world().store_is_refused(self.member, before);
            }
        })
    }

    /// Deletes the keys of a lease in the transaction that ends it.
    fn delete(&self, write: &redb::WriteTransaction, delete: &RangeDelete) -> Result<(), String> {
        lock(&self.asked).push(delete.lease);
        if self.shared.world().refuses_deletion(self.member, delete.lease) {
            return Err("the host refuses".to_owned());
        }
        let mut table = write.open_table(KEYS).map_err(|error| error.to_string())?;
        let given = lock(&self.given);
        for item in delete.items.iter().filter(|item| !given.contains(*item)) {
            table.remove(item.key()).map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

impl KeyedStore {
    pub(super) fn open(disk: &Mount, host: KeyHost) -> Result<Self, BackendError> {
        let deleter = host.clone();
        let store = host.open(disk)?;
        let store = store.range_deleter(move |write, delete| deleter.delete(write, delete));
        let database = store.database();
        let applied = LogIndex(0);
        Ok(Self {
            store,
            database,
            host,
            held: Store::default(),
            applied,
            turns: Turns::default(),
            tidied: 0,
        })
    }

    /// Writes the host's keys before they are attached, and marks those that are to be detached. These writes become
    /// durable together with the transaction, or never.
    fn prepare(&self, transaction: &Transaction) -> Result<(), redb::Error> {
        let mut after = Store::default();
        after.commit(transaction);
        *lock(&self.host.given) = after.items.into_keys().collect();
        let applied = transaction.applied.0;
        self.write(|keys, replaced_at| {
            for change in &transaction.changes {
                match change {
                    Change::Write(Write::PutItem(item, _)) => {
                        let since = keys.get(item.key())?.map(|since| since.value());
                        if since.is_none_or(|since| since == DETACHED) {
                            keys.insert(item.key(), applied)?;
                        }
                    }
                    Change::Write(Write::DeleteItem(item)) => {
                        keys.insert(item.key(), DETACHED)?;
                    }
                    Change::Write(Write::PutLease(_) | Write::DeleteLease(_))
                    | Change::RangeDelete(_)
                    | Change::Host(..)
                    | Change::HostState(_) => {}
                }
            }
            if transaction.reset {
                replaced_at.insert((), applied)?;
            }
            Ok(())
        })
    }

    /// Deletes the keys that were detached and, after a restart or a snapshot, those that no lease holds.
    fn tidy(&mut self) -> Result<(), redb::Error> {
        let applied = self.applied.0;
        let mut replaced = false;
        self.write(|keys, replaced_at| {
            replaced = replaced_at.remove(())?.is_some_and(|at| at.value() <= applied);
            let is_held = |key: &[u8]| self.held.items.contains_key(key);
            keys.retain(|key, since| since <= applied && !replaced || is_held(key))?;
            // Items that are still held, although they were to be detached.
            let later = keys.iter()?.filter_map(Result::ok).filter(|row| row.1.value() > applied);
            for key in later.map(|row| row.0.value().to_vec()).collect::<Vec<_>>() {
                keys.insert(&*key, applied)?;
            }
            Ok(())
        })?;
        if replaced && self.tidied != self.left() {
            self.tidied = self.left();
            let mut write = self.database.begin_write()?;
            write.set_durability(Durability::None)?;
            write.open_table(TIDIED)?.insert((), self.tidied as u64)?;
            write.commit()?;
        }
        Ok(())
    }

    fn read_tidied(&self) -> Result<usize, redb::Error> {
        let count = match self.database.begin_read()?.open_table(TIDIED) {
            Ok(table) => table.get(())?.map_or(0, |count| count.value()),
            Err(redb::TableError::TableDoesNotExist(_)) => 0,
            Err(error) => return Err(error.into()),
        };
        Ok(usize::try_from(count).unwrap_or(usize::MAX))
    }

    /// How many items of ended leases are to be deleted.
    fn left(&self) -> usize {
        self.store.undeleted().iter().map(|undeleted| undeleted.items).sum()
    }

    fn write(
        &self,
        work: impl FnOnce(
            &mut Table<'_, &[u8], u64>,
            &mut Table<'_, (), u64>,
        ) -> Result<(), redb::Error>,
    ) -> Result<(), redb::Error> {
        let mut write = self.database.begin_write()?;
        write.set_durability(Durability::None)?;
        work(&mut write.open_table(KEYS)?, &mut write.open_table(REPLACED_AT)?)?;
        write.commit()?;
        Ok(())
    }

    /// Compares the keys of the host with what leases hold and what is left to be deleted.
    fn compare(&self, each: bool) -> Result<(), redb::Error> {
        let read = self.database.begin_read()?;
        let left = self.left();
        let expected = self.host.shared.world().expected_keys();
        let mut found = BTreeSet::new();
        let count = match read.open_table(KEYS) {
            Ok(keys) => {
                for key in expected {
                    found.extend(keys.get(key.key())?.map(|_| key));
                }
                for (item, lease) in self.held.items.iter().filter(|_| each) {
                    if keys.get(item.key())?.is_none() {
                        self.report_mismatch(
                            &format!("key {item} is gone, but lease {lease} has it"),
                            Some(*lease),
                        );
                    }
                }
                keys.len()?
            }
            Err(redb::TableError::TableDoesNotExist(_)) => 0,
            Err(error) => return Err(error.into()),
        };
        let held = self.held.items.len();
        let least = held + left.saturating_sub(self.tidied);
        if !(least as u64..=(held + left) as u64).contains(&count) {
            let what = format!(
                "the host has {count} keys, but leases have {held} and {left} are to be deleted"
            );
            self.report_mismatch(&what, None);
        }
        let leases = self.store.undeleted().len();
        self.host.shared.world().keys_found(self.host.member, found);
        self.host.shared.update(|world| world.keys_remaining(self.host.member, leases));
        Ok(())
    }

    fn report_mismatch(&self, what: &str, lease: Option<LeaseId>) {
        self.host.shared.emit(self.host.member, Kind::KeysWrong { what, lease });
    }
}

impl Backend for KeyedStore {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let stored = self.store.load()?;
        self.applied = stored.applied;
        self.held = Store::default();
        self.held.items = stored.snapshot.items.iter().cloned().collect();
        self.tidied = self.read_tidied().map_err(failed)?;
        self.tidy().map_err(failed)?;
        self.compare(true).map_err(failed)?;
        Ok(stored)
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if transaction.after != self.applied {
            return self.store.commit(transaction);
        }
        let changes = || transaction.changes.iter();
        let puts = |change: &Change| matches!(change, Change::Write(Write::PutItem(..)));
        let detaches = |change: &Change| matches!(change, Change::Write(Write::DeleteItem(_)));
        let leaves_old_keys = transaction.reset || changes().any(detaches);
        if leaves_old_keys || changes().any(puts) {
            self.prepare(&transaction).map_err(failed)?;
        }
        self.store.commit(transaction.clone())?;
        lock(&self.host.given).clear();
        self.applied = transaction.applied;
        self.held.commit(&transaction);
        if leaves_old_keys {
            self.tidy().map_err(failed)?;
        }
        self.compare(self.held.items.len() <= FEW).map_err(failed)
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.store.undeleted()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        let undeleted = self.store.undeleted().into_iter().map(|undeleted| undeleted.lease);
        self.turns.begin(undeleted.collect());
        lock(&self.host.asked).clear();
        self.store.delete_again()?;
        if lock(&self.host.asked).is_empty()
            && let Some(Undeleted { lease, .. }) = self.store.undeleted().first()
        {
            self.report_mismatch(
                "expected a retry to call the range deleter, got no call",
                Some(*lease),
            );
        }
        for lease in std::mem::take(&mut *lock(&self.host.asked)) {
            if let Some(other) = self.turns.is_tried(lease) {
                let what = format!(
                    "the keys of lease {lease} are tried again, and those of lease {other} were not"
                );
                self.report_mismatch(&what, Some(other));
            }
        }
        self.compare(true).map_err(failed)
    }
}

/// Tracks the deletion attempts for each lease whose keys remain.
#[derive(Default)]
struct Turns {
    count: u64,
    /// The last attempt for each lease, and since when it waits for the next.
    of: BTreeMap<LeaseId, (Option<u64>, u64)>,
}

impl Turns {
    /// Starts a round of attempts for these leases.
    fn begin(&mut self, undeleted: BTreeSet<LeaseId>) {
        self.of.retain(|lease, _| undeleted.contains(lease));
        for lease in undeleted {
            self.of.entry(lease).or_insert((None, self.count));
        }
    }

    /// Records an attempt for this lease. Returns a lease that has waited since before its previous attempt, if any.
    fn is_tried(&mut self, lease: LeaseId) -> Option<LeaseId> {
        self.count += 1;
        let (last, _) = self.of.insert(lease, (Some(self.count), self.count))?;
        let waits =
            |(other, (_, since)): (&LeaseId, &(_, u64))| (Some(*since) < last).then_some(*other);
        self.of.iter().find_map(waits)
    }
}

/// An error of the host fails the store, since both use the same disk.
fn failed(error: redb::Error) -> BackendError {
    BackendError::other(error)
}

/// Replaces a key's index once no lease holds the key.
const DETACHED: u64 = u64::MAX;
/// Each item's key is looked up after a commit only if there are at most this many items.
const FEW: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canary_skipped_lease() {
        let lease = |number| LeaseId::new(number).expect("not zero");
        let mut turns = Turns::default();
        let mut tries = |undeleted: &[i64], tried: &[i64]| {
            turns.begin(undeleted.iter().copied().map(lease).collect());
            tried.iter().find_map(|number| turns.is_tried(lease(*number)))
        };
        assert_eq!(tries(&[1, 2, 3], &[1, 2]), None);
        assert_eq!(tries(&[1, 2, 3, 4], &[3, 4]), None);
        assert_eq!(tries(&[1, 2, 3, 4, 5], &[1, 2]), None, "5 is new");
        assert_eq!(tries(&[1, 2, 3, 4, 5], &[1, 2]), Some(lease(3)));
    }
}
