//! Operations on the store of a stopped member. All of them block.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use lessor::backend::{Backend, RedbBackend, Stored};
use lessor::driver::{LogError, LogEvent};
use lessor::{Instant, LogIndex, Member, MemberInput, Output, StateAt, Transaction};
use redb::Database;

use crate::storage::backup::NewFile;
use crate::storage::disk::{self, Saved};
use crate::storage::journal_file::{BesideStore, JournalFile};
use crate::{OpenError, peer};

/// Leaves the indexes and terms of a restored group space to grow.
const MAX_MIN_INDEX: u64 = 1 << 62;

/// Takes a store out of its group, so that it is that of a single engine again, with all its leases. It can then
/// bootstrap a new group alone, which others join. `prepare` sets what [`Config::store`](crate::Config::store) does.
///
/// Entries that the leases lack are applied first, even uncommitted ones. If the old group got further than this store,
/// fencing tokens repeat; [`restore`] avoids that.
///
/// # Errors
///
/// [`OpenError::Backend`] or [`OpenError::Log`]. Then the store is still in its group.
pub fn leave_group(
    path: impl AsRef<Path>,
    prepare: impl FnOnce(RedbBackend) -> RedbBackend,
) -> Result<(), OpenError> {
    leave_group_with_backend(path, prepare, |store| store)
}

/// Does the same as [`leave_group`], for a member that is opened by [`open_with_backend`](crate::open_with_backend).
///
/// # Errors
///
/// Those of [`leave_group`].
pub fn leave_group_with_backend<B: Backend>(
    path: impl AsRef<Path>,
    prepare: impl FnOnce(RedbBackend) -> RedbBackend,
    wrap: impl FnOnce(Box<dyn Backend>) -> B,
) -> Result<(), OpenError> {
    leave_group_at(path.as_ref(), LogIndex(0), prepare, wrap)
}

/// Does the same as [`leave_group_with_backend`], and advances the index as [`restore`] does.
pub fn leave_group_at<B: Backend>(
    path: &Path,
    min_index: LogIndex,
    prepare: impl FnOnce(RedbBackend) -> RedbBackend,
    wrap: impl FnOnce(Box<dyn Backend>) -> B,
) -> Result<(), OpenError> {
    let store = prepare(open_existing(path)?).synced_by_host();
    let database = store.database();
    let (mut leases, journal) = (wrap(Box::new(store)), BesideStore::new(path, None));
    detach_backend(&database, &journal, &mut leases, min_index).map_err(failed(path))?;
    // It exists only after a crash, and means nothing now.
    let _ = journal.remove();
    Ok(())
}

/// Creates `store` from a [backup](crate::Admin::backup), or from the store of a stopped member, which is not changed.
/// If that member crashed, its journal must be beside it. The result is as after [`leave_group`], with its index advanced to at least `min_index`. Returns that index.
///
/// Log indexes are fencing tokens, so choose one that the lost group never reached. Microseconds since 1970 do, even if
/// the same backup is restored twice, while the group makes under a million changes a second.
///
/// # Errors
///
/// `store` exists, the backup is unreadable or corrupt, or `min_index` exceeds 2⁶². Then nothing was created.
pub fn restore(
    backup: impl AsRef<Path>,
    store: impl AsRef<Path>,
    min_index: LogIndex,
    prepare: impl FnOnce(RedbBackend) -> RedbBackend,
) -> Result<LogIndex, OpenError> {
    let (backup, store) = (backup.as_ref(), store.as_ref());
    if min_index.0 > MAX_MIN_INDEX {
        return Err(failed(store)(format!(
            "index {} exceeds the limit of {MAX_MIN_INDEX}; choose a lower one",
            min_index.0
        )));
    }
    let mut source = File::open(backup).map_err(failed(backup))?;
    let copy = NewFile::create(store).map_err(failed(store))?;
    io::copy(&mut source, &mut copy.file()).map_err(failed(backup))?;
    strip_trailer(copy.file()).map_err(failed(store))?;
    let leases = copy.open().map_err(failed(backup))?;
    let index = detach(prepare(leases), &BesideStore::new(backup, None), min_index)
        .map_err(failed(backup))?;
    copy.persist().map_err(failed(store))?;
    Ok(index)
}

/// Returns the free space in a store to the file system. Its leases and its log stay as they are.
///
/// # Errors
///
/// The store is missing, corrupt, or open elsewhere.
pub fn compact(path: impl AsRef<Path>) -> Result<(), OpenError> {
    let path = path.as_ref();
    let database = open_existing(path)?.database();
    let mut database = Arc::into_inner(database).expect("the backend is dropped");
    database.compact().map(drop).map_err(failed(path))
}

/// `etcdctl snapshot save` keeps a SHA-256 after the last page. Opening the store verifies every page anyway.
fn strip_trailer(file: &File) -> io::Result<()> {
    let len = file.metadata()?.len();
    if len % 512 == 32 { file.set_len(len - 32) } else { Ok(()) }
}

fn open_existing(path: &Path) -> Result<RedbBackend, OpenError> {
    // Opening would create it.
    std::fs::metadata(path).map_err(failed(path))?;
    Ok(RedbBackend::open(path)?)
}

fn failed<E: Into<LogError>>(path: &Path) -> impl FnOnce(E) -> OpenError {
    |error| OpenError::Log { path: path.to_owned(), error: error.into() }
}

/// Applies the log, advances the index and deletes the log. The last step makes all of it durable.
pub fn detach(
    leases: RedbBackend,
    journal: &dyn JournalFile,
    min_index: LogIndex,
) -> Result<LogIndex, LogError> {
    detach_backend(&leases.database(), journal, &mut leases.synced_by_host(), min_index)
}

fn detach_backend(
    database: &Database,
    journal: &dyn JournalFile,
    leases: &mut dyn Backend,
    min_index: LogIndex,
) -> Result<LogIndex, LogError> {
    if let Some(saved) = disk::load(database, Some(journal))? {
        apply(leases, saved)?;
    }
    let Stored { applied: after, digest, .. } = leases.load()?;
    let applied = after.max(min_index);
    leases.commit(Transaction { after, applied, digest, reset: false, changes: Vec::new() })?;
    disk::delete(database)?;
    Ok(applied)
}

/// Turns a copy of a store into a backup, and returns its index. Without its log, it has no uncommitted entry and
/// cannot pass for the member.
pub fn strip_log(mut store: RedbBackend) -> Result<LogIndex, LogError> {
    disk::delete(&store.database())?;
    Ok(store.load()?.applied)
}

/// Brings leases to the end of their log.
fn apply(leases: &mut dyn Backend, saved: Saved) -> Result<(), LogError> {
    let state = StateAt::from(leases.load()?);
    let mut member = Member::new(&lessor::Config::default(), &state)?;
    let mut inputs: VecDeque<MemberInput> = peer::unapplied(saved, state.applied)?
        .into_iter()
        .filter_map(LogEvent::into_input)
        .collect();
    while let Some(input) = inputs.pop_front() {
        member.handle_input(Instant::ZERO, input)?;
        while let Some(output) = member.poll_output() {
            if let Output::Commit(transaction) = output {
                let applied = transaction.applied;
                leases.commit(transaction)?;
                inputs.push_front(MemberInput::Persisted(applied));
            }
        }
        if member.is_applying() {
            inputs.push_front(MemberInput::GoOn);
        }
    }
    Ok(())
}
