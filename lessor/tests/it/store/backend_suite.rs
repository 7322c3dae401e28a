//! The store's suite passes correct stores, and names the rule that each broken one violates.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use lessor::backend::{Backend, BackendError, LockCheck, MemoryBackend, RedbBackend, Stored};
use lessor::testing::{BackendSuite, BackendViolation, HostValues};
use lessor::{
    Change, HostCommand, Item, LeaseId, LeaseRecord, LogIndex, StateAt, Transaction, Ttl, Write,
};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Bug {
    StartsWithIndex,
    OpensTwice,
    LocksAtFirstCommit,
    ReordersChanges,
    KeepsDeletedItems,
    KeepsSeconds,
    Keeps32Bits,
    KeepsCheckpoints,
    KeepsValuesOfEndedLeases,
    DeletesValuesByPrefix,
    DetachDeletesValue,
    LoadsOnePage,
    IgnoresReset,
    KeepsHostState,
    BuffersCommits,
    NeverFlushes,
    AcceptsAnyOrder,
    AcceptsGaps,
    AcceptsRepeats,
    RefusesRepeatedIndex,
    ChecksRemaining,
    IndexesItems,
    TruncatesItems,
    BindsEachItem,
    FailsLockCheck,
    WritesBeforeItChecks,
    SnapshotLacksHostState,
    HasNoHostState,
    ShufflesHostState,
    DrawsSaltAtEachStart,
    KeepsReplies,
    HasNoReplies,
}

#[derive(Clone, Default)]
struct Content {
    leases: MemoryBackend,
    /// A value of [`ByLease`] ends with `@` and its lease.
    values: BTreeMap<String, String>,
    starts: u64,
}

struct Store {
    bug: Option<Bug>,
    disk: Arc<Mutex<Content>>,
    cache: Content,
    replies: Vec<(LogIndex, Vec<u8>)>,
    /// The store is locked while an open `Store` holds a clone of this `Arc`.
    lock: Option<Arc<()>>,
    free_lock: std::sync::Weak<()>,
}

impl Store {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn apply(&mut self, mut transaction: Transaction) -> Result<(), BackendError> {
        let Stored { applied: stored, snapshot, .. } = self.cache.leases.load()?;
        if self.has(Bug::AcceptsRepeats) && transaction.applied == stored {
            return Ok(());
        }
        if self.has(Bug::RefusesRepeatedIndex) && transaction.applied == stored {
            return Err(BackendError::OutOfOrder { after: transaction.after, stored });
        }
        transaction.changes.iter_mut().try_for_each(|change| self.limit(change))?;
        let after = std::mem::replace(&mut transaction.after, stored);
        let is_accepted = after == stored
            || self.has(Bug::AcceptsAnyOrder)
            || self.has(Bug::AcceptsGaps) && after > stored;
        let order =
            if is_accepted { Ok(()) } else { Err(BackendError::OutOfOrder { after, stored }) };
        for change in transaction.changes.iter_mut().filter(|_| !transaction.reset) {
            if let Change::Write(Write::PutLease(record)) = change {
                self.distort(record, &snapshot.leases);
            }
        }
        match self.bug {
            Some(Bug::ReordersChanges) => transaction.changes.reverse(),
            Some(Bug::KeepsDeletedItems) => {
                transaction.changes.retain(|it| !matches!(it, Change::RangeDelete(_)));
            }
            Some(Bug::IgnoresReset) => transaction.reset = false,
            Some(Bug::WritesBeforeItChecks) if order.is_err() => {
                return self.store(transaction).and(self.flush()).and(order);
            }
            _ => {}
        }
        order.and_then(|()| self.store(transaction))
    }

    /// Applies a limit of a database.
    fn limit(&self, change: &mut Change) -> Result<(), BackendError> {
        match (change, self.bug) {
            (Change::Write(Write::PutItem(item, _)), Some(Bug::IndexesItems)) => {
                // The database compresses runs of equal bytes.
                let compressed = item.key().chunk_by(|one, other| one == other).count();
                if compressed > 2_704 {
                    return Err(BackendError::other("the index row is too large"));
                }
            }
            (Change::Write(Write::PutItem(item, _)), Some(Bug::TruncatesItems)) => {
                *item = item.key()[..item.key().len().min(16 << 10)].into();
            }
            (Change::Write(Write::PutLease(row)), Some(Bug::ChecksRemaining))
                if row.remaining > Some(row.ttl) =>
            {
                return Err(BackendError::other("CHECK (remaining <= ttl)"));
            }
            (Change::RangeDelete(delete), Some(Bug::BindsEachItem))
                if delete.items.len() > 65_535 =>
            {
                return Err(BackendError::other("too many parameters"));
            }
            _ => {}
        }
        Ok(())
    }

    fn distort(&self, record: &mut LeaseRecord, stored: &[LeaseRecord]) {
        let millis = record.ttl.as_millis();
        match self.bug {
            Some(Bug::KeepsSeconds) => record.ttl = Ttl::from_secs(millis.div_ceil(1_000)),
            Some(Bug::Keeps32Bits) => record.ttl = Ttl::from_millis(millis.min(u32::MAX.into())),
            Some(Bug::KeepsCheckpoints) => {
                let old = stored.iter().find(|it| (it.id, it.ttl) == (record.id, record.ttl));
                record.remaining = record.remaining.or(old.and_then(|it| it.remaining));
            }
            _ => {}
        }
    }

    fn store(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if transaction.reset && !self.has(Bug::KeepsHostState) {
            self.cache.values.clear();
        }
        transaction.changes.iter().for_each(|change| self.change_values(change));
        self.cache.leases.commit(transaction)
    }

    fn change_values(&mut self, change: &Change) {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let values = &mut self.cache.values;
        match (change, self.bug) {
            (Change::Host(_, command), _) if command.items.is_empty() => {
                let row = text(&command.payload);
                let (key, value) = row.split_once('=').unwrap();
                values.insert(key.into(), format!("{value}@{:?}", command.lease));
            }
            (Change::Write(Write::DeleteLease(id)), None) => {
                values.retain(|_, value| !value.ends_with(&format!("@{:?}", Some(id))));
            }
            (Change::Host(index, command), _) => {
                let replaced = values.insert(text(command.items[0].key()), text(&command.payload));
                self.replies.push((*index, replaced.unwrap_or_default().into()));
            }
            (Change::HostState(state), _) => {
                let rows = text(state);
                let rows = rows.lines().filter_map(|row| row.split_once('='));
                values.extend(rows.map(|(key, value)| (key.to_owned(), value.to_owned())));
            }
            (Change::RangeDelete(_), Some(Bug::KeepsValuesOfEndedLeases)) => {}
            (Change::RangeDelete(delete), Some(Bug::DeletesValuesByPrefix)) => {
                values.retain(|key, _| {
                    !delete.items.iter().any(|it| key.starts_with(&text(it.key())))
                });
            }
            (Change::RangeDelete(delete), _) => {
                values.retain(|key, value| {
                    value.contains('@') || !delete.items.contains(&Item::from(&**key))
                });
            }
            (Change::Write(Write::DeleteItem(item)), Some(Bug::DetachDeletesValue)) => {
                drop(values.remove(&text(item.key())));
            }
            (Change::Write(_), _) => {}
        }
    }

    fn sync_unless(&self, bug: Bug) {
        if !self.has(bug) {
            self.disk.lock().unwrap().clone_from(&self.cache);
        }
    }
}

impl Backend for Store {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let mut stored = self.cache.leases.load()?;
        if self.has(Bug::LoadsOnePage) {
            stored.snapshot.leases.truncate(1_000);
        }
        Ok(match self.bug {
            Some(Bug::StartsWithIndex) => {
                Stored { applied: stored.applied.max(LogIndex(1)), ..stored }
            }
            Some(Bug::DrawsSaltAtEachStart) => Stored { id_salt: self.cache.starts, ..stored },
            _ => stored,
        })
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if self.has(Bug::LocksAtFirstCommit) {
            self.lock = self.free_lock.upgrade();
        }
        self.apply(transaction).map(|()| self.sync_unless(Bug::BuffersCommits))
    }

    fn lock_check(&mut self) -> Option<LockCheck> {
        let fails = self.has(Bug::FailsLockCheck);
        Some(LockCheck::new(
            move || if fails { Err(BackendError::other("fenced")) } else { Ok(()) },
        ))
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        matches!(self.bug, None | Some(Bug::NeverFlushes))
            && self.apply(transaction.clone()).is_ok()
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        self.sync_unless(Bug::NeverFlushes);
        Ok(())
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        match self.bug {
            Some(Bug::KeepsReplies) => self.replies.clone(),
            Some(Bug::HasNoReplies) => Vec::new(),
            _ => std::mem::take(&mut self.replies),
        }
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        let mut rows =
            Vec::from_iter(self.cache.values.iter().map(|(key, value)| format!("{key}={value}\n")));
        match self.bug {
            Some(Bug::HasNoHostState) => rows.clear(),
            Some(Bug::ShufflesHostState) if self.cache.starts.is_multiple_of(2) => rows.reverse(),
            _ => {}
        }
        Ok(rows.concat().into())
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        let host =
            if self.has(Bug::SnapshotLacksHostState) { Vec::new() } else { self.host_state()? };
        Ok(StateAt { host, ..self.load()?.into() })
    }
}

struct Values;

impl HostValues<Store> for Values {
    fn put(&self, key: &str, value: &str, lease: Option<LeaseId>) -> HostCommand {
        HostCommand { lease, items: vec![key.into()], payload: value.into() }
    }

    fn reply(&self, _: LogIndex, replaced: Option<&str>) -> Vec<u8> {
        replaced.unwrap_or_default().into()
    }

    fn get(&self, store: &mut Store, key: &str) -> Result<Option<String>, BackendError> {
        Ok(store.cache.values.get(key).cloned())
    }
}

/// Commands without items. The field is what the suite is told.
struct ByLease(bool);

impl HostValues<Store> for ByLease {
    fn put(&self, key: &str, value: &str, lease: Option<LeaseId>) -> HostCommand {
        HostCommand { lease, items: Vec::new(), payload: format!("{key}={value}").into() }
    }

    fn reply(&self, _: LogIndex, _: Option<&str>) -> Vec<u8> {
        Vec::new()
    }

    fn get(&self, store: &mut Store, key: &str) -> Result<Option<String>, BackendError> {
        Ok(store.cache.values.get(key).map(|it| it.rsplit_once('@').unwrap().0.to_owned()))
    }

    fn deletes_by_lease(&self) -> bool {
        self.0
    }
}

fn opener(bug: Option<Bug>) -> impl FnMut() -> Result<Store, BackendError> {
    let disk = Arc::<Mutex<Content>>::default();
    let lock = Arc::new(());
    move || {
        if Arc::strong_count(&lock) > 1 {
            return Err(BackendError::other("locked"));
        }
        let mut cache = disk.lock().unwrap().clone();
        cache.starts += 1;
        let locks = !matches!(bug, Some(Bug::OpensTwice | Bug::LocksAtFirstCommit));
        let free_lock = Arc::downgrade(&lock);
        Ok(Store {
            bug,
            disk: disk.clone(),
            cache,
            replies: Vec::new(),
            lock: locks.then(|| lock.clone()),
            free_lock,
        })
    }
}

fn suite(bug: Option<Bug>) -> BackendSuite<'static, Store> {
    BackendSuite::new(opener(bug)).values(Values)
}

#[test]
fn correct_stores_pass() {
    for seed in 0..8 {
        suite(None).large_cases(seed == 0).run(seed).unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    BackendSuite::new(|| RedbBackend::open(directory.path().join("leases.redb"))).run(0).unwrap();
}

#[test]
fn store_may_delete_by_lease() {
    let run = |bug, says_so| {
        BackendSuite::new(opener(bug)).values(ByLease(says_so)).large_cases(false).run(0)
    };
    run(None, true).unwrap();
    assert_eq!(run(None, false).unwrap_err().rule(), "apply");
    assert_eq!(run(Some(Bug::KeepsValuesOfEndedLeases), true).unwrap_err().rule(), "apply");
}

#[test]
fn item_length_is_the_hosts_choice() {
    let run =
        |bytes| BackendSuite::new(opener(Some(Bug::IndexesItems))).max_item_bytes(bytes).run(0);
    run(2_000).unwrap();
    assert_eq!(run(3_000).unwrap_err().rule(), "size");
}

#[test]
fn large_cases_run_unless_turned_off() {
    for bug in [Bug::IndexesItems, Bug::BindsEachItem].map(Some) {
        assert_eq!(suite(bug).run(1).unwrap_err().rule(), "size");
        suite(bug).large_cases(false).run(1).unwrap();
    }
}

#[test]
fn canary_each_rule_of_a_store() {
    let guide = include_str!("../../../../docs/reference/contracts.md");
    for (bug, rule, evidence) in [
        (Bug::StartsWithIndex, "load", "the applied index"),
        (Bug::OpensTwice, "exclusive", ""),
        (Bug::LocksAtFirstCommit, "exclusive", ""),
        (Bug::ReordersChanges, "apply", ""),
        (Bug::KeepsDeletedItems, "apply", "item"),
        (Bug::KeepsSeconds, "apply", "lease"),
        (Bug::Keeps32Bits, "apply", "lease"),
        (Bug::KeepsCheckpoints, "apply", "lease"),
        (Bug::KeepsValuesOfEndedLeases, "apply", "a `RangeDelete` has its item"),
        (Bug::DeletesValuesByPrefix, "apply", "does not have its item"),
        (Bug::DetachDeletesValue, "apply", "the value of"),
        (Bug::LoadsOnePage, "apply", "lease"),
        (Bug::IgnoresReset, "reset", ""),
        (Bug::KeepsHostState, "reset", ""),
        (Bug::BuffersCommits, "durable", ""),
        (Bug::NeverFlushes, "defer", ""),
        (Bug::AcceptsAnyOrder, "out-of-order", ""),
        (Bug::AcceptsGaps, "out-of-order", ""),
        (Bug::AcceptsRepeats, "out-of-order", "a second time"),
        (Bug::RefusesRepeatedIndex, "apply", ""),
        (Bug::ChecksRemaining, "apply", "CHECK"),
        (Bug::IndexesItems, "size", "17464 random bytes"),
        (Bug::TruncatesItems, "size", "17464 random bytes"),
        (Bug::BindsEachItem, "size", "too many parameters"),
        (Bug::FailsLockCheck, "lock-check", "fenced"),
        (Bug::WritesBeforeItChecks, "atomic", ""),
        (Bug::SnapshotLacksHostState, "snapshot", "in `whole_state`"),
        (Bug::HasNoHostState, "snapshot", "implement it"),
        (Bug::ShufflesHostState, "snapshot", "as from a `HashMap`"),
        (Bug::DrawsSaltAtEachStart, "salt", ""),
        (Bug::KeepsReplies, "replies", ""),
        (Bug::HasNoReplies, "replies", "the reply to"),
    ] {
        let violations = [0, 1, 2].map(|seed| {
            let suite = suite(Some(bug)).large_cases(rule == "size");
            suite.run(seed).expect_err(&format!("{bug:?}, seed {seed}"))
        });
        // A wrong value may show in a reply first.
        let is_named = |it: &&BackendViolation| {
            (it.rule() == rule || (rule, it.rule()) == ("apply", "replies"))
                && it.to_string().contains(evidence)
        };
        assert!(violations.iter().filter(is_named).count() >= 2, "{bug:?}: {violations:#?}");
        assert!(guide.contains(&format!("| `{rule}` |")), "the guide lacks {rule}");
    }
}
