//! Operations on the store of a stopped member. All of them block.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use lessor::backend::{Backend, RedbBackend, Stored};
use lessor::driver::{LogError, LogEvent};
use lessor::internal::index_after_recovery;
use lessor::{
    Command, Instant, LogIndex, Member, MemberId, MemberInput, Output, StateAt, Transaction,
};
use redb::Database;

use crate::bar::Bar;
use crate::config::DEFAULT_CACHE_BYTES;
use crate::peer::SavedLog;
use crate::storage::backup::{self, NewFile, last_group};
use crate::storage::files::{FileSystem, SystemFiles};
use crate::storage::journal_file::{BesideStore, JournalFile};
use crate::storage::origin::{Origin, hash};
use crate::storage::ranks::Ranks;
use crate::storage::{disk, group_name};
use crate::transport::platform::unix_micros;
use crate::{OpenError, RaftError, Settings, peer};

/// The highest `min_index`. It leaves the indexes and terms of a restored group room to grow.
const MAX_MIN_INDEX: u64 = 1 << 62;

/// Takes a store out of its group, so that it is a standalone engine's store again, with all its leases. It can then
/// bootstrap a new group alone, which others join. `prepare` sets what [`Config::store`](crate::Config::store) does.
///
/// Entries that the lease store lacks are applied first, even uncommitted ones. The log index then skips to the
/// microseconds since 1970, so that fencing tokens keep rising although the old group may have got further.
///
/// The store may lack locks, even that of an only voter, which may be an older copy. So its first start
/// [waits](lessor::Config::lock_ttl) for their holders, and its leases last one more TTL but cannot be renewed.
///
/// # Errors
///
/// [`OpenError::Backend`] or [`OpenError::Log`], such as for [`RaftError::AheadOfClock`]. Then the store is still in its
/// group. If the host's tables have failed after a part of the log was applied, it refuses to start until this call is repeated.
pub fn leave_group(
    path: impl AsRef<Path>,
    prepare: impl FnOnce(RedbBackend) -> RedbBackend,
) -> Result<(), OpenError> {
    Recovery::new(LogIndex(unix_micros())).leave(path.as_ref(), prepare).map(drop)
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
    Recovery::new(LogIndex(unix_micros()))
        .leave_with_backend(path.as_ref(), prepare, wrap)
        .map(drop)
}

/// Takes a store out of its group even if its journal is missing or damaged, and advances its index as [`restore`] does.
/// It keeps the store and the journal's entries before the damage, so **acknowledged writes may be lost**. A damaged
/// journal is renamed to `<path>.journal.damaged`.
///
/// # Errors
///
/// Those of [`leave_group`], or `min_index` exceeds 2⁶².
pub fn salvage(
    path: impl AsRef<Path>,
    min_index: LogIndex,
    prepare: impl FnOnce(RedbBackend) -> RedbBackend,
) -> Result<Salvaged, OpenError> {
    Recovery { salvages: true, ..Recovery::new(min_index) }.leave(path.as_ref(), prepare)
}

/// What [`salvage`] has kept. It displays as a sentence for the operator.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Salvaged {
    /// The last index of the old group that the store has.
    pub kept: LogIndex,
    /// The index of the store now.
    pub index: LogIndex,
    /// What was wrong with the journal. `None` if no entry of this member is lost.
    pub damage: Option<String>,
}

impl fmt::Display for Salvaged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kept = self.kept.0;
        match &self.damage {
            Some(damage) => write!(
                f,
                "{damage}; kept the log up to index {kept}, and any later write is lost, even if it was acknowledged"
            ),
            None => write!(f, "kept the whole log, up to index {kept}"),
        }
    }
}

/// Creates `store` from a [backup](crate::Admin::backup), or from the store of a stopped member, which is not changed.
/// If that member crashed, its journal must be beside it. The result is as after [`leave_group`], but its index
/// is advanced to at least `min_index`. Returns that index.
///
/// The store can bootstrap a group alone, or with others that were restored from the same backup. Their first election
/// then waits for all of them.
///
/// Log indexes are fencing tokens, so choose one that the lost group never reached. The time in microseconds since 1970
/// is safe, even if the same backup is restored twice, as long as the group makes under a million changes a second.
/// If the backup has reached `min_index`, a minute is added, for a host whose clock was faster. The index 0 keeps the
/// backup's index.
///
/// # Errors
///
/// `store` exists, the backup is unreadable or corrupt, its index is [further ahead](RaftError::AheadOfClock), or
/// `min_index` exceeds 2⁶². Then nothing was created.
pub fn restore(
    backup: impl AsRef<Path>,
    store: impl AsRef<Path>,
    min_index: LogIndex,
    prepare: impl FnOnce(RedbBackend) -> RedbBackend,
) -> Result<LogIndex, OpenError> {
    Recovery::new(min_index).restore(backup.as_ref(), store.as_ref(), prepare)
}

/// Lets a member start again that has stopped because of another process, and now refuses with [`RaftError::Barred`].
/// Returns whether it was barred. Its leases and its log stay as they are.
///
/// First stop the copy or the other group that it has met. **The store must be the member's newest**: its peers
/// will treat it as the newest, and an older copy has forgotten votes and entries.
///
/// # Errors
///
/// The store is missing, corrupt or open elsewhere, or has half [left](leave_group) its group. Or a recovered group has
/// [superseded](RaftError::Superseded) it: that group's locks and fencing tokens must be outlasted, so [`restore`] the
/// store instead.
pub fn resume(path: impl AsRef<Path>) -> Result<bool, OpenError> {
    Recovery::new(LogIndex(0)).resume(path.as_ref(), false)
}

/// Does the same as [`resume`], also for a superseded member. Use it only if no client has used the recovered group.
///
/// # Errors
///
/// The other errors of [`resume`].
pub fn resume_after_rehearsal(path: impl AsRef<Path>) -> Result<bool, OpenError> {
    Recovery::new(LogIndex(0)).resume(path.as_ref(), true)
}

/// Returns the free space in a store to the file system. Its leases and its log stay as they are.
///
/// # Errors
///
/// The store is missing, corrupt, or open elsewhere.
pub fn compact(path: impl AsRef<Path>) -> Result<(), OpenError> {
    Recovery::new(LogIndex(0)).compact(path.as_ref())
}

/// The operations of this module, on any file system.
pub struct Recovery {
    /// The file system that holds the stores.
    pub files: Arc<dyn FileSystem>,
    /// See [`restore`].
    pub min_index: LogIndex,
    /// See [`salvage`].
    pub salvages: bool,
}

/// A store that is about to leave its group.
struct Leaving<'a> {
    database: Arc<Database>,
    leases: Box<dyn Backend>,
    journal: &'a dyn JournalFile,
    applies_host_commands: bool,
    is_restored: bool,
}

impl<'a> Leaving<'a> {
    fn new(store: RedbBackend, journal: &'a dyn JournalFile) -> Self {
        let database = store.database();
        let applies_host_commands = store.has_host_tables();
        let leases = Box::new(store.synced_by_host());
        Self { database, leases, journal, applies_host_commands, is_restored: false }
    }
}

impl Recovery {
    /// Creates a `Recovery` on the real file system.
    #[must_use]
    pub fn new(min_index: LogIndex) -> Self {
        Self { files: Arc::new(SystemFiles), min_index, salvages: false }
    }

    /// See [`leave_group`].
    pub fn leave(
        &self,
        path: &Path,
        prepare: impl FnOnce(RedbBackend) -> RedbBackend,
    ) -> Result<Salvaged, OpenError> {
        self.leave_as(path, |store, journal| Leaving::new(prepare(store), journal))
    }

    /// See [`leave_group_with_backend`].
    pub fn leave_with_backend<B: Backend>(
        &self,
        path: &Path,
        prepare: impl FnOnce(RedbBackend) -> RedbBackend,
        wrap: impl FnOnce(Box<dyn Backend>) -> B,
    ) -> Result<Salvaged, OpenError> {
        self.leave_as(path, |store, journal| {
            let plain = Leaving::new(prepare(store), journal);
            Leaving { leases: Box::new(wrap(plain.leases)), applies_host_commands: true, ..plain }
        })
    }

    /// See [`restore`].
    pub fn restore(
        &self,
        backup: &Path,
        store: &Path,
        prepare: impl FnOnce(RedbBackend) -> RedbBackend,
    ) -> Result<LogIndex, OpenError> {
        self.check_index().map_err(failed(store))?;
        let source = self.files.read(backup).map_err(failed(backup))?;
        let mut copy = NewFile::create(self.files.clone(), store).map_err(failed(store))?;
        backup::copy(source, &mut copy).map_err(failed(backup))?;
        let journal = BesideStore::new(self.files.clone(), backup, None);
        let leaving = Leaving::new(prepare(copy.open().map_err(failed(backup))?), &journal);
        let left = self.detach(Leaving { is_restored: true, ..leaving }).map_err(failed(backup))?;
        copy.persist().map_err(failed(store))?;
        Ok(left.index)
    }

    /// See [`resume`].
    pub fn resume(&self, path: &Path, was_rehearsal: bool) -> Result<bool, OpenError> {
        let database = open_existing(&*self.files, path)?.database();
        disk::lift_bar(&database, was_rehearsal).map_err(failed(path))
    }

    /// The applied index of a store, and its log if it is in a group.
    pub fn inspect(&self, path: &Path) -> Result<(LogIndex, Option<SavedLog>), OpenError> {
        let mut store = open_existing(&*self.files, path)?.synced_by_host();
        let applied = store.load()?.applied;
        let journal = BesideStore::new(self.files.clone(), path, None);
        let log = SavedLog::read(&store.database(), &journal, applied).map_err(failed(path))?;
        Ok((applied, log))
    }

    /// The [name](crate::Config::group) of the group that a store or a backup is from.
    pub fn group_name(&self, path: &Path) -> Result<String, OpenError> {
        group_name::load(&open_existing(&*self.files, path)?.database()).map_err(failed(path))
    }

    /// The members against whose recovery this store's group has something to lose.
    pub fn ranks_against(&self, path: &Path) -> Result<Vec<MemberId>, OpenError> {
        let ranks = Ranks::load(&open_existing(&*self.files, path)?.database());
        let ranks = ranks.map_err(failed(path))?.unwrap_or_default();
        Ok(ranks.without.into_keys().map(MemberId).collect())
    }

    /// See [`compact`].
    pub fn compact(&self, path: &Path) -> Result<(), OpenError> {
        let database = open_existing(&*self.files, path)?.database();
        let mut database = Arc::into_inner(database).expect("the backend is dropped");
        database.compact().map(drop).map_err(failed(path))
    }

    fn leave_as(
        &self,
        path: &Path,
        leaving: impl FnOnce(RedbBackend, &dyn JournalFile) -> Leaving<'_>,
    ) -> Result<Salvaged, OpenError> {
        self.check_index().map_err(failed(path))?;
        let journal = BesideStore::new(self.files.clone(), path, None);
        let leaving = leaving(open_existing(&*self.files, path)?, &journal);
        // No member may start and write a new journal before the old one is gone.
        let _lock = leaving.database.clone();
        let left = self.detach(leaving).map_err(failed(path))?;
        // The journal exists only after a crash, and the store no longer needs it.
        let _ = if left.damage.is_some() { journal.set_aside() } else { journal.remove() };
        Ok(left)
    }

    fn check_index(&self) -> Result<(), String> {
        match self.min_index.0 {
            ..=MAX_MIN_INDEX => Ok(()),
            index => Err(format!(
                "index {index} exceeds the limit of {MAX_MIN_INDEX}; choose a lower one"
            )),
        }
    }

    fn index_after(&self, stored: LogIndex) -> Result<LogIndex, RaftError> {
        let min_index = self.min_index;
        index_after_recovery(stored, min_index).ok_or(RaftError::AheadOfClock { stored, min_index })
    }

    /// Applies the log, advances the index and deletes the log. The last step makes all of it durable.
    fn detach(&self, mut store: Leaving<'_>) -> Result<Salvaged, LogError> {
        let parent = last_group(&store.database)?;
        let mut damage = None;
        let mut on_damage = |error| {
            let (RaftError::Journal { file, why }, true) = (&error, self.salvages) else {
                return Err(error);
            };
            damage = Some(format!("{file} {why}"));
            Ok(())
        };
        if let Some(saved) = disk::load_with(&store.database, Some(store.journal), &mut on_damage)?
        {
            let mut state = StateAt::from(store.leases.load()?);
            // The last step announces the recovery anew.
            state.snapshot.leases.retain(|row| !row.is_announcement());
            let last = LogIndex(saved.base.0 + saved.entries.len() as u64).max(state.applied);
            let events = peer::unapplied(saved, state.applied)?;
            // These checks precede the first commit, because a store that stays in its group must not have applied
            // uncommitted entries.
            self.index_after(last)?;
            if let (commands @ 1.., false) = (host_commands(&events), store.applies_host_commands) {
                return Err(RaftError::HostCommands(commands).into());
            }
            let mut has_committed = false;
            let applied = apply(&mut *store.leases, &state, events, &mut has_committed);
            // redb keeps those commits when it closes.
            if applied.is_err() && has_committed {
                let _ = disk::bar(&store.database, &Bar::half_left());
            }
            applied?;
        } else if self.salvages && store.journal.open().is_ok() {
            damage = Some(format!("{} is left from an interrupted recovery", store.journal));
        }
        let stored = store.leases.load()?;
        let kept = stored.applied;
        let index = self.index_after(kept)?;
        advance(&mut *store.leases, &stored, index)?;
        let backup = store.is_restored.then(|| hash(&(kept, stored.digest)));
        let origin = Origin { parent, index: index.0, backup, is_advanced: index > kept };
        disk::delete(&store.database, &origin)?;
        Ok(Salvaged { kept, index, damage })
    }
}

/// [`leave_group`] for a store that is open, with the index advanced.
pub fn detach(
    leases: RedbBackend,
    journal: &dyn JournalFile,
    min_index: LogIndex,
) -> Result<LogIndex, LogError> {
    Ok(Recovery::new(min_index).detach(Leaving::new(leases, journal))?.index)
}

/// Advances a restored store to an index that no other founder has. Otherwise Raft would treat two stores as equal,
/// although a host may have changed each since the restore. Returns whether the store was advanced.
pub(crate) fn claim_unique_index(
    store: &mut RedbBackend,
    settings: &Settings,
) -> Result<bool, LogError> {
    let database = store.database();
    let founders = settings.founders.len() as u64;
    let is_founding = founders > 1 && disk::saved_stores(&database)?.is_none();
    let Some(origin) = Origin::load(&database)?.filter(|it| is_founding && it.backup.is_some())
    else {
        return Ok(false);
    };
    let stored = store.load()?;
    // A standalone engine may have run on the store since the restore.
    if stored.applied.0 != origin.index {
        return Ok(false);
    }
    let position = settings.founders.iter().filter(|id| **id < settings.member).count() as u64;
    let index = (origin.index + 1).next_multiple_of(founders) + position;
    advance(store, &stored, LogIndex(index))?;
    disk::commit(&database, |write| {
        RedbBackend::mark_recovered(write, LogIndex(index))?;
        Origin { index, ..origin }.save(write)
    })?;
    Ok(true)
}

pub(crate) fn advance(
    leases: &mut dyn Backend,
    stored: &Stored,
    applied: LogIndex,
) -> Result<(), LogError> {
    let Stored { applied: after, digest, .. } = *stored;
    Ok(leases.commit(Transaction { after, applied, digest, reset: false, changes: Vec::new() })?)
}

fn open_existing(files: &dyn FileSystem, path: &Path) -> Result<RedbBackend, OpenError> {
    // Opening would create a missing store.
    if !files.exists(path).map_err(failed(path))? {
        let missing = io::Error::new(io::ErrorKind::NotFound, "no such file; check the path");
        return Err(failed(path)(missing));
    }
    Ok(files.open_store(path, DEFAULT_CACHE_BYTES)?)
}

fn failed<E: Into<LogError>>(path: &Path) -> impl FnOnce(E) -> OpenError {
    |error| OpenError::Log { path: path.to_owned(), error: error.into() }
}

fn host_commands(events: &[LogEvent]) -> usize {
    let Some(LogEvent::Committed(entries)) = events.last() else { return 0 };
    let proposals = entries.iter().filter_map(|entry| entry.proposal.as_ref());
    proposals.filter(|proposal| matches!(proposal.command, Command::Host(_))).count()
}

/// Applies the rest of the log to the lease store.
pub(crate) fn apply(
    leases: &mut dyn Backend,
    state: &StateAt,
    events: Vec<LogEvent>,
    has_committed: &mut bool,
) -> Result<(), LogError> {
    let mut member = Member::new(&lessor::Config::default(), state)?;
    let mut inputs = VecDeque::from_iter(events.into_iter().filter_map(LogEvent::into_input));
    while let Some(input) = inputs.pop_front() {
        member.handle_input(Instant::ZERO, input)?;
        while let Some(output) = member.poll_output() {
            if let Output::Commit(transaction) = output {
                let applied = transaction.applied;
                leases.commit(transaction)?;
                *has_committed = true;
                inputs.push_front(MemberInput::Persisted(applied));
            }
        }
        if member.is_applying() {
            inputs.push_front(MemberInput::GoOn);
        }
    }
    Ok(())
}
