//! The host's table of keys and its range deleter, with the rules for deletions that fail.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::time::Duration;

use lessor::backend::{Backend as _, HostTables, RedbBackend};
use lessor::internal::knobs;
use lessor::{
    Change, HostCommand, Instant, Item, LeaseId, LogIndex, RangeDelete, Transaction, Write,
};
use redb::{
    ReadTransaction, ReadableDatabase as _, ReadableTable as _, TableDefinition, WriteTransaction,
};

use super::store::Damage;
use super::world::{Fault, SECOND, Shared, World, expect_eq};

const KEYS: TableDefinition<&[u8], ()> = TableDefinition::new("keys");
/// Counts the deleter's calls inside their transactions, so it shows which of them were committed.
const CALLS: TableDefinition<(), u32> = TableDefinition::new("calls");
const UNDELETED: TableDefinition<(&[u8], i64), ()> = TableDefinition::new("lessor.undeleted");

/// What the host plugs into the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Host {
    #[default]
    Nothing,
    Deleter,
    Tables,
}

pub(super) struct Keys(pub(super) Shared);

impl HostTables for Keys {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        index: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        let mut keys = write.open_table(KEYS)?;
        for item in &command.items {
            keys.insert(item.key(), ())?;
        }
        if self.0.lock().store.damage == Some(Damage::HostBug) {
            return Err(redb::Error::TableDoesNotExist(REASON.into()));
        }
        Ok(reply(index))
    }

    fn delete_values_of(&mut self, _: &WriteTransaction, id: LeaseId) -> Result<(), redb::Error> {
        self.0.lock().store.deletions.ended.push(id);
        Ok(())
    }

    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        if self.0.lock().store.fails_to_save {
            return Err(redb::Error::TableDoesNotExist(fail_or_panic(&self.0, REASON.into())));
        }
        let table = match read.open_table(KEYS) {
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
            table => table?,
        };
        let keys = table.iter()?.map(|row| row.map(|(key, _)| Item::new(key.value())));
        Ok(encode(&keys.collect::<Result<_, _>>()?))
    }

    fn restore(&mut self, write: &WriteTransaction, saved: &[u8]) -> Result<(), redb::Error> {
        let mut keys = write.open_table(KEYS)?;
        keys.retain(|_, ()| false)?;
        for key in str::from_utf8(saved).unwrap().split_whitespace() {
            keys.insert(key.as_bytes(), ())?;
        }
        Ok(())
    }
}

pub(super) fn encode(keys: &BTreeSet<Item>) -> Vec<u8> {
    Vec::from_iter(keys.iter().map(Item::key)).join(&b' ')
}

/// The reply to a host command. Its length differs from that of the other replies in a commit.
pub(super) fn reply(index: LogIndex) -> Vec<u8> {
    vec![1; usize::try_from(index.0).unwrap()]
}

/// The range deleter. It fails only after it has written, so the store must roll that back.
pub(super) fn delete(
    shared: &Shared,
    write: &WriteTransaction,
    delete: &RangeDelete,
) -> Result<(), String> {
    let write = || -> Result<u32, redb::Error> {
        write.open_table(KEYS)?.retain(|key, ()| !delete.items.contains(&Item::new(key)))?;
        let mut calls = write.open_table(CALLS)?;
        let count = calls.get(())?.map_or(0, |it| it.value());
        calls.insert((), count + 1)?;
        Ok(count)
    };
    let mut world = shared.lock();
    let number = write().map_err(|error| error.to_string()).inspect_err(|error| {
        world.say(format_args!("  the range deleter gets: {error}"));
        world.store.deletions.attempts.push((delete.lease, Some(error.clone())));
        world.store.deletions.storage_error.get_or_insert(error.clone());
    })?;
    let fails = fails_for(&world, delete.lease);
    let reason = format!("{REASON} at {}", world.now());
    world.store.deletions.calls.insert(number, delete.clone());
    world.store.deletions.attempts.push((delete.lease, fails.then(|| reason.clone())));
    drop(world);
    if fails { Err(fail_or_panic(shared, reason)) } else { Ok(()) }
}

fn fails_for(world: &World, lease: LeaseId) -> bool {
    world.store.damage == Some(Damage::HostBug)
        || world.has(Fault::FailingDeleter) && lease.get() != 2
}

fn fail_or_panic(shared: &Shared, reason: String) -> String {
    if shared.lock().one_in(8) {
        // Unlike `panic!`, this skips the hook that fails the case.
        resume_unwind(Box::new(reason));
    }
    reason
}

/// The model of the deletions that the store still owes the host.
#[derive(Default)]
pub(super) struct Deletions {
    pub(super) owed: BTreeMap<LeaseId, BTreeSet<Item>>,
    /// The deleter's calls in this job, by their number in [`CALLS`].
    calls: BTreeMap<u32, RangeDelete>,
    /// The same calls, including those that were rolled back, with the reason of each failure.
    attempts: Vec<(LeaseId, Option<String>)>,
    /// The disk's error, if the deleter was the first to meet it. redb reports it only once, and then fails every call.
    pub(super) storage_error: Option<String>,
    /// The calls of `delete_values_of` in this commit.
    ended: Vec<LeaseId>,
    last_retried: Option<LeaseId>,
    /// When the current delay before a retry began, and its length.
    backoff: Option<(Instant, Duration)>,
}

/// Carries the model over a restart. After a failed write, only the file shows what is owed.
pub(super) fn handle_opened(world: &mut World, store: &RedbBackend) {
    let mut owed = std::mem::take(&mut world.store.deletions).owed;
    if world.engine.has_store_failed
        && let Ok(table) = store.database().begin_read().unwrap().open_table(UNDELETED)
    {
        owed.clear();
        for (key, _) in table.iter().unwrap().map(Result::unwrap) {
            let (item, lease) = key.value();
            owed.entry(LeaseId::new(lease).unwrap()).or_default().insert(Item::new(item));
        }
    }
    world.reach("a failed deletion outlives a restart", !owed.is_empty());
    world.store.deletions.owed = owed;
    compare(world, store);
}

pub(super) fn handle_commit(world: &mut World, store: &RedbBackend, transaction: &Transaction) {
    let ended = transaction.changes.iter().filter_map(|change| {
        let Change::Write(Write::DeleteLease(id)) = change else { return None };
        (world.store.host == Host::Tables).then_some(*id)
    });
    let ended = Vec::from_iter(ended);
    let calls = std::mem::take(&mut world.store.deletions.ended);
    expect_eq("the leases that a commit passes to `delete_values_of`", &ended, &calls);
    let mut committed = committed_calls(world, store).into_iter().peekable();
    let failures = world.store.deletions.attempts.iter().filter(|it| it.1.is_some()).count();
    let limit = knobs::MAX_DELETER_FAILURES.get();
    assert!(failures <= limit, "expected at most {limit} failed deletions, but got {failures}");
    assert!(
        failures == 0 || world.store.host != Host::Tables,
        "expected a failed deletion to fail the commit of a host with tables, but it succeeded"
    );
    let mut owed = std::mem::take(&mut world.store.deletions.owed);
    owed.retain(|_, _| !transaction.reset);
    for change in transaction.changes.iter().filter(|_| world.store.host != Host::Nothing) {
        if let Change::RangeDelete(delete @ RangeDelete { lease, items }) = change {
            let is_expected = !fails_for(world, *lease) && failures < limit;
            let subject = format_args!("whether the keys of lease {lease} are deleted with it");
            expect_eq(subject, &is_expected, &committed.next_if_eq(delete).is_some());
            owed.entry(*lease).or_default().extend(items.iter().filter(|_| !is_expected).cloned());
        } else if let Change::Write(Write::PutItem(item, _)) = change {
            owed.values_mut().for_each(|items| _ = items.remove(item));
        }
    }
    expect_eq("a further deletion in the commit", &None, &committed.next());
    owed.retain(|_, items| !items.is_empty());
    world.store.deletions.owed = owed;
    // An ID may end twice in a commit, so only a retry has one certain reason for each lease.
    world.store.deletions.attempts.clear();
    compare(world, store);
}

pub(super) fn handle_retry(world: &mut World, store: &RedbBackend) {
    let committed = committed_calls(world, store);
    let now = world.now();
    world.reach("a failed deletion is retried", !committed.is_empty());
    let Deletions { owed, attempts, last_retried, backoff, .. } = &mut world.store.deletions;
    // The leases take turns, so that one that keeps failing cannot starve the others.
    let mut turns = Vec::from_iter(owed.keys().copied());
    turns.sort_by_key(|lease| Some(*lease) <= *last_retried);
    turns.truncate(knobs::MAX_RETRY_BATCH.get());
    expect_eq("the leases of a retry", &turns, &attempts.iter().map(|it| it.0).collect());
    *last_retried = turns.last().copied().or(*last_retried);
    let succeeded = attempts.iter().filter(|it| it.1.is_none()).map(|&(lease, _)| RangeDelete {
        lease,
        items: owed.remove(&lease).into_iter().flatten().collect(),
    });
    expect_eq("the deletions that a retry commits", &succeeded.collect(), &committed);
    if let Some((since, delay)) = *backoff {
        let due = since + delay;
        assert!(now >= due, "expected a retry of deletions at {due}, but got one at {now}");
        let next = if committed.is_empty() { (2 * delay).min(300 * SECOND) } else { SECOND };
        *backoff = Some((now, next));
    }
    compare(world, store);
}

/// The rule for an idle driver.
pub(super) fn check(world: &World) {
    if let Some((since, delay)) = world.store.deletions.backoff {
        assert!(
            !world.is_overdue(since, delay),
            "expected a retry of the failed deletions {delay:?} after {since}, but got none"
        );
    }
}

fn committed_calls(world: &mut World, store: &RedbBackend) -> Vec<RangeDelete> {
    let Deletions { calls, attempts, storage_error, .. } = &mut world.store.deletions;
    let calls = std::mem::take(calls);
    if storage_error.is_some() {
        // The file is unreadable until the next open, which compares it with the model.
        return calls
            .into_values()
            .take(attempts.iter().filter(|it| it.1.is_none()).count())
            .collect();
    }
    let table = store.database().begin_read().unwrap().open_table(CALLS).ok();
    let count = table.and_then(|it| Some(it.get(()).unwrap()?.value())).unwrap_or(0);
    calls.range(..count).map(|(_, delete)| delete.clone()).collect()
}

fn compare(world: &mut World, store: &RedbBackend) {
    let now = world.now();
    let Deletions { owed, attempts, backoff, .. } = &mut world.store.deletions;
    let undeleted = store.undeleted();
    let expected = Vec::from_iter(owed.iter().map(|(lease, items)| (*lease, items.len())));
    let actual = undeleted.iter().map(|it| (it.lease, it.items)).collect();
    expect_eq("the undeleted leases, each with its number of items", &expected, &actual);
    let mut reasons = BTreeMap::from_iter(attempts.drain(..));
    for lessor::backend::Undeleted { lease, reason, .. } in undeleted {
        let expected = reasons.remove(&lease).flatten().unwrap_or_default();
        assert!(
            !reason.is_empty() && reason.contains(&expected),
            "expected a reason with {expected:?} for undeleted lease {lease}, but got {reason:?}"
        );
    }
    *backoff = backoff.or(Some((now, SECOND))).filter(|_| !owed.is_empty());
}

/// The text of each failure of the host, which the store's errors must repeat.
pub(super) const REASON: &str = "a bug of the host";
