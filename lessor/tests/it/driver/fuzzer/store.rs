//! The driver's backend: a `RedbBackend` that may defer commits and lose its lock, and is checked after each write.

use std::io::Cursor;
use std::thread::{self, ThreadId};
use std::time::Duration;

use lessor::backend::{
    Backend, BackendError, LockCheck, MemoryBackend, RedbBackend, Stored, Undeleted,
};
use lessor::{Change, Digest, Instant, Lessor, LogIndex, Snapshot, StateAt, Transaction, Write};
use test_support::disk;

use super::engine::OpenFault;
use super::files::{Directory, Inode, STORE};
use super::host::{self, Deletions, Host, Keys};
use super::opening::{self, SUCCESS, expect_outcome, intact};
use super::world::{Fault, SECOND, Shared, World, expect_eq};

const FLUSH_DELAY: Duration = Duration::from_millis(100);

pub(super) struct TestStore {
    redb: Box<RedbBackend>,
    /// Gets the same transactions, if the store was empty at first.
    memory: Option<MemoryBackend>,
    deferred: Option<Transaction>,
    replies: Vec<(LogIndex, Vec<u8>)>,
    shared: Shared,
    _resource: Resource,
}

#[derive(Default)]
pub(super) struct StoreState {
    pub(super) host: Host,
    /// Whether the store is opened by its path, or else as custom storage.
    pub(super) has_path: bool,
    pub(super) defers: bool,
    pub(super) has_lock_check: bool,
    /// What a new store gets before its first engine.
    pub(super) first: Option<Transaction>,
    pub(super) directory: Directory,
    pub(super) inode: Inode,
    pub(super) damage: Option<Damage>,
    /// What another process has left in the file.
    overwritten: Option<Vec<u8>>,
    pub(super) fails_to_save: bool,
    /// The last index that was committed or deferred.
    pub(super) applied: LogIndex,
    pub(super) durable: LogIndex,
    pub(super) salt: u64,
    deferred_since: Option<Instant>,
    pub(super) deletions: Deletions,
    pub(super) passed_checks: u64,
    /// How many of the store and its lock check are not dropped yet.
    pub(super) open_resources: usize,
    pub(super) has_blocked_runtime: bool,
    pub(super) is_in_job: bool,
}

/// A fault that lasts until the store is reopened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Damage {
    FullDisk,
    FailedFsync,
    PowerLoss,
    RemovedFile,
    ReplacedFile,
    OverwrittenFile,
    LostLock,
    HostBug,
    Corruption,
}

pub(super) fn damage(world: &mut World) {
    let mut all = vec![Damage::FullDisk, Damage::FailedFsync, Damage::Corruption];
    all.extend([Damage::PowerLoss; 3]);
    all.extend(world.store.has_lock_check.then_some(Damage::LostLock));
    all.extend((world.store.host == Host::Tables).then_some(Damage::HostBug));
    if world.store.has_path {
        all.extend([Damage::RemovedFile, Damage::ReplacedFile, Damage::OverwrittenFile]);
    }
    let damage = world.pick(&all);
    world.say(format_args!("the store gets the fault {damage:?}"));
    let operations = world.index(20) as u64;
    let is_truncated = world.one_in(3);
    let store = &mut world.store;
    let disk = &store.inode.disk;
    store.damage = Some(damage);
    match damage {
        Damage::FullDisk => disk.set_fault(Some(disk::Fault::Full)),
        Damage::FailedFsync => disk.set_fault(Some(disk::Fault::FailedFsync)),
        Damage::PowerLoss => store.directory.state().power.fail_after(Some(operations)),
        Damage::RemovedFile => store.directory.unlink(STORE),
        Damage::ReplacedFile => {
            store.directory.unlink(STORE);
            store.directory.add(STORE, Vec::new());
        }
        Damage::OverwrittenFile => {
            // The next engine opens this backup.
            store.directory = store.directory.after_power_loss(&mut || true);
            disk.damage(|bytes| if is_truncated { bytes.truncate(100) } else { bytes.fill(7) });
            store.overwritten = Some(disk.bytes());
        }
        Damage::LostLock | Damage::HostBug | Damage::Corruption => {}
    }
}

/// The transaction that gives an empty store this state.
pub(super) fn filling(lessor: &Lessor) -> Transaction {
    let Snapshot { leases, items } = lessor.snapshot();
    let items = items.into_iter().map(|(item, id)| Write::PutItem(item, id));
    let changes = leases.into_iter().map(Write::PutLease).chain(items).map(Change::Write).collect();
    let digest = lessor.digest();
    Transaction { after: LogIndex(0), applied: LogIndex(0), digest, reset: false, changes }
}

/// The rule for an idle driver.
pub(super) fn check(world: &World) {
    if let Some(since) = world.store.deferred_since {
        assert!(
            !world.is_overdue(since, FLUSH_DELAY),
            "expected a flush 100 ms after the commit that was deferred at {since}, but got none"
        );
    }
}

impl TestStore {
    /// Ends the damage, opens the store, and checks that it has kept everything durable.
    pub(super) fn open(shared: &Shared) -> Self {
        let mut world = shared.lock();
        assert!(
            world.store.overwritten.take().is_none_or(|it| it == world.store.inode.disk.bytes()),
            "expected the store to leave an overwritten file alone, but it has written to it"
        );
        if let Some(damage) = world.store.damage.take() {
            let directory = world.store.directory.clone();
            let survives = &mut || damage != Damage::PowerLoss || world.one_in(2);
            world.store.directory = directory.after_power_loss(survives);
            assert!(
                world.store.directory.find(STORE).is_ok(),
                "expected the name of an opened store to be durable, but a restart has lost it"
            );
        }
        let mut redb = opening::race(&mut world);
        intact(world.store.first.take().map_or(Ok(()), |first| redb.commit(first)));
        world.store.inode = world.store.directory.find(STORE).unwrap();
        if world.store.host != Host::Nothing {
            let shared = shared.clone();
            redb = redb.range_deleter(move |write, delete| host::delete(&shared, write, delete));
        }
        let has_tables = world.store.host == Host::Tables;
        if has_tables {
            redb = redb.host_tables(Keys(shared.clone()));
        }
        expect_eq("`has_host_tables`", &has_tables, &redb.has_host_tables());
        expect_eq("`has_file`", &world.store.has_path, &redb.has_file());
        drop(world);
        let mut redb = Box::new(redb);
        let Stored { applied, id_salt, snapshot, .. } = intact(redb.load());
        let state = StateAt { applied, snapshot, host: intact(redb.host_state()) };
        let resource = Resource::new(shared);
        let world = &mut *shared.lock();
        let durable = world.store.durable;
        assert!(applied >= durable, "expected the store to reopen at {durable}, but got {applied}");
        world.history.at(applied).expect_in("the reopened store", &state);
        host::handle_opened(world, &redb);
        assert!(id_salt != 0, "expected the store to have a salt, but got 0");
        if applied > LogIndex(0) {
            expect_eq("the salt of the reopened store", &world.store.salt, &id_salt);
        }
        world.store.salt = id_salt;
        world.store.applied = applied;
        world.store.durable = applied;
        world.store.deferred_since = None;
        Self {
            redb,
            memory: (state == StateAt::default())
                .then(|| MemoryBackend::new().with_id_salt(id_salt)),
            deferred: None,
            replies: Vec::new(),
            shared: shared.clone(),
            _resource: resource,
        }
    }

    fn store_deferred(&mut self) -> Result<(), BackendError> {
        self.deferred.take().map_or(Ok(()), |transaction| self.store(&transaction).map(drop))
    }

    /// Commits, and returns the host's replies.
    fn store(
        &mut self,
        transaction: &Transaction,
    ) -> Result<Vec<(LogIndex, Vec<u8>)>, BackendError> {
        let applied = transaction.applied;
        let mut copy = transaction.clone();
        let streams = self.shared.lock().one_in(2);
        let stream = copy.changes.pop_if(|it| streams && matches!(it, Change::HostState(_)));
        self.shared.lock().say(format_args!("  the store commits up to {applied}"));
        let disk = self.shared.lock().store.inode.disk.clone();
        let fsyncs = disk.fsyncs();
        self.write(|redb| match stream {
            Some(Change::HostState(saved)) => redb.commit_snapshot(copy, Cursor::new(saved)),
            _ => redb.commit(copy),
        })?;
        assert!(
            disk.fsyncs() > fsyncs,
            "expected an fsync in the commit up to {applied}, but got none"
        );
        let stored = intact(self.redb.load());
        let mut state = StateAt::from(stored.clone());
        intact(self.redb.write_host_state(&mut state.host));
        let world = &mut *self.shared.lock();
        world.history.at(applied).expect_in("the store", &state);
        if let Some(memory) = &mut self.memory {
            check_memory(memory, transaction, &stored);
        }
        host::handle_commit(world, &self.redb, transaction);
        world.store.applied = applied;
        world.store.durable = applied;
        Ok(self.redb.take_replies())
    }

    /// Checks that a write fails only from the damage, and that the first error that the host gets names it.
    fn write(
        &mut self,
        write: impl FnOnce(&mut RedbBackend) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        let result = write(&mut self.redb);
        let world = &mut *self.shared.lock();
        assert!(world.store.is_in_job, "expected writes in blocking jobs, but got one in a task");
        assert!(!world.engine.has_store_failed, "expected no write after a failure, but got one");
        let expected = match (world.store.damage, &result) {
            (Some(Damage::RemovedFile), _) => "its file was removed",
            (Some(Damage::ReplacedFile), _) => "its file was replaced",
            (Some(Damage::OverwrittenFile), _) => "modified while open (its file was overwritten",
            (None | Some(Damage::LostLock | Damage::Corruption), _) | (_, Ok(())) => SUCCESS,
            (Some(Damage::HostBug), Err(BackendError::Other(_))) => host::REASON,
            (Some(Damage::HostBug), Err(_)) => "an error that blames the host",
            (Some(Damage::FullDisk), Err(_)) => "no storage space",
            (Some(Damage::FailedFsync), Err(_)) => "input/output error",
            (Some(Damage::PowerLoss), Err(_)) => "no power",
        };
        let first = world.store.deletions.storage_error.clone().filter(|_| result.is_err());
        let first = first.map(|error| Err(BackendError::other(error)));
        expect_outcome("a write to the store", expected, first.as_ref().unwrap_or(&result));
        if let Err(error) = &result {
            world.say(format_args!("  the store fails: {error}"));
            world.engine.has_store_failed = true;
            let loaded = self.redb.load().map(drop);
            expect_outcome("a load after a failed write", "an earlier write failed", &loaded);
        }
        result
    }
}

impl Backend for TestStore {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let mut stored = self.redb.load()?;
        let mut world = self.shared.lock();
        // The commits of a wait would replace the wrong digest.
        if world.engine.open_fault == Some(OpenFault::Digest) && world.one_in(2) {
            stored.snapshot.announce_recovery();
        }
        match world.engine.open_fault {
            Some(OpenFault::Load) => Err(corruption()),
            Some(OpenFault::Digest) => Ok(Stored { digest: Digest::from_u64(7), ..stored }),
            Some(OpenFault::Config | OpenFault::Log) | None => Ok(stored),
        }
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        assert!(
            !can_defer(&self.shared.lock(), &transaction),
            "expected the transaction up to {} in `defer`, but got it in `commit`",
            transaction.applied
        );
        self.store_deferred()?;
        self.replies = self.store(&transaction)?;
        self.shared.lock().store.deferred_since = None;
        Ok(())
    }

    fn lock_check(&mut self) -> Option<LockCheck> {
        self.shared.lock().store.has_lock_check.then_some(())?;
        let resource = Resource::new(&self.shared);
        Some(LockCheck::new(move || resource.check_lock()))
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        let world = &mut *self.shared.lock();
        if !can_defer(world, transaction) {
            return false;
        }
        world.say(format_args!("  the store defers up to {}", transaction.applied));
        expect_eq("the start of a transaction", &world.store.applied, &transaction.after);
        world.store.applied = transaction.applied;
        world.store.deferred_since = world.store.deferred_since.or(Some(world.now()));
        for change in &transaction.changes {
            if let Change::Host(index, _) = change {
                self.replies.push((*index, host::reply(*index)));
            }
        }
        let mut merged = transaction.clone();
        if let Some(earlier) = self.deferred.take() {
            merged.after = earlier.after;
            merged.changes.splice(..0, earlier.changes);
        }
        self.deferred = Some(merged);
        true
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        let mut world = self.shared.lock();
        let since = world.store.deferred_since.take();
        let due = since.expect("expected no flush without a deferral, but got one") + FLUSH_DELAY;
        let now = world.now();
        let is_serving = world.engine.is_serving();
        assert!(now >= due || !is_serving, "expected a flush at {due}, but got one at {now}");
        world.reach("a stop flushes", now < due);
        world.engine.observer.add("lessor_backend_flush_duration_seconds", 1);
        drop(world);
        self.store_deferred()
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        std::mem::take(&mut self.replies)
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        let mut world = self.shared.lock();
        let now = world.now();
        assert!(
            world.log.snapshot_failed_at.is_none_or(|at| at + SECOND <= now),
            "expected a pause of 1 s after a failed snapshot, but got the next attempt at {now}"
        );
        if world.store.damage == Some(Damage::Corruption) {
            world.engine.has_store_failed = true;
            return Err(corruption());
        }
        let fails = world.has(Fault::FailingSnapshots);
        let is_damaged = world.store.damage.is_some();
        world.store.fails_to_save = fails;
        drop(world);
        let state = self.redb.whole_state();
        let world = &mut *self.shared.lock();
        world.store.fails_to_save = false;
        match state {
            Ok(state) => {
                assert!(!fails, "expected the host's failure to fail a snapshot, but got one");
                let deferred = self.deferred.as_ref().map(|it| world.history.at(it.applied));
                Ok(deferred.map_or(state, super::history::State::whole))
            }
            Err(error) => {
                world.say(format_args!("  a snapshot fails: {error}"));
                assert!(
                    is_damaged || error.to_string().contains(host::REASON),
                    "expected a snapshot or the host's reason, but got: {error}"
                );
                world.log.snapshot_failed_at = Some(now);
                Err(error)
            }
        }
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.redb.undeleted()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        self.shared.lock().say("  the store retries deletions");
        self.write(Backend::delete_again)?;
        host::handle_retry(&mut self.shared.lock(), &self.redb);
        Ok(())
    }
}

/// A `MemoryBackend` must agree with the store, and has the defaults of all optional methods.
fn check_memory(memory: &mut MemoryBackend, transaction: &Transaction, stored: &Stored) {
    expect_eq("whether a `MemoryBackend` defers", &false, &memory.defer(transaction));
    memory.commit(transaction.clone()).unwrap();
    expect_eq("the content of a `MemoryBackend`", stored, &memory.load().unwrap());
    expect_eq("the replies of a `MemoryBackend`", &Vec::new(), &memory.take_replies());
    expect_eq("the host's state in a `MemoryBackend`", &Vec::new(), &memory.host_state().unwrap());
}

fn corruption() -> BackendError {
    BackendError::Damaged { path: STORE.into(), what: "a bad page".into() }
}

/// This store cannot tell in memory what a snapshot or a deletion would change.
fn can_defer(world: &World, transaction: &Transaction) -> bool {
    let deletes = transaction.changes.iter().any(|it| matches!(it, Change::RangeDelete(_)));
    world.store.defers && !transaction.reset && !deletes && world.store.deletions.owed.is_empty()
}

#[expect(
    clippy::disallowed_methods,
    reason = "IDs are only compared, to see where a destructor runs"
)]
fn this_thread() -> ThreadId {
    thread::current().id()
}

/// Something whose destructor may block.
struct Resource {
    shared: Shared,
    async_thread: ThreadId,
}

impl Resource {
    fn new(shared: &Shared) -> Self {
        shared.lock().store.open_resources += 1;
        Self { shared: shared.clone(), async_thread: this_thread() }
    }

    fn check_lock(&self) -> Result<(), BackendError> {
        let world = &mut *self.shared.lock();
        if world.store.damage == Some(Damage::LostLock) {
            world.say("  the lock check fails");
            world.engine.has_lock_failed = true;
            return Err(BackendError::other("the lock is lost"));
        }
        world.store.passed_checks += 1;
        Ok(())
    }
}

impl Drop for Resource {
    fn drop(&mut self) {
        let world = &mut *self.shared.lock();
        world.store.open_resources -= 1;
        // The async thread waits for a destructor on a new thread, which only an abort excuses.
        let is_excused = world.engine.is_aborted && this_thread() != self.async_thread;
        let blocks_runtime = !world.store.is_in_job && !is_excused;
        world.store.has_blocked_runtime |= blocks_runtime && world.engine.has_threads;
    }
}
