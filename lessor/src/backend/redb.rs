//! The redb backend: one file, and one redb transaction per commit.
//!
//! A file is fully validated before the first write, so a rejected file stays unchanged.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use redb::{Builder, Database, Durability, StorageBackend, TableDefinition, WriteTransaction};

use self::create::create;
use self::error::{io_error, open_error, redb_error, replaced};
use self::file::StoreFile;
pub use self::files::{Files, IsAt, OpenFile};
pub use self::host::HostTables;
use self::open::{discard_half_created, has_no_tables, open_file, reject_newer};
use self::read::{Meta, begin_read, has_log, read, read_meta};
use self::recovery::{load_announcement, save_announcement};
use self::system::{System, ready};
use self::tables::{META, Tables, begin_write, check_meta, initialize, raise_format, write_meta};
use self::undeleted::RangeDeleter;
use super::error::BackendError;
use super::store::{Backend, Stored, Undeleted};
use crate::knobs;
use crate::{Change, Digest, LeaseId, LogIndex, RangeDelete, Transaction, Write, entropy};

mod create;
mod error;
mod file;
mod files;
mod host;
mod open;
mod overlay;
mod read;
mod recovery;
mod system;
mod tables;
#[cfg(test)]
mod tests;
mod undeleted;

/// A durable [`Backend`] in one file of the embedded store [redb](redb).
///
/// The tables `lessor.meta`, `lessor.leases`, `lessor.items` and, if it was ever needed,
/// `lessor.undeleted` belong to this crate. A host may keep its own tables in the same file, through
/// [`database`](Self::database), have its rows deleted together with their lease, through
/// [`range_deleter`](Self::range_deleter), and change them by commands in the log of the leases, through
/// [`host_tables`](Self::host_tables).
///
/// After a commit failed, for any reason except [`BackendError::OutOfOrder`], every call fails. Only
/// opening the store again shows whether the transaction is stored.
///
/// ```
/// use lessor::LogIndex;
/// use lessor::backend::{Backend, RedbBackend};
///
/// let directory = tempfile::tempdir()?;
/// let mut backend = RedbBackend::open(directory.path().join("leases.redb"))?;
/// assert_eq!(backend.load()?.applied, LogIndex(0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct RedbBackend {
    database: Arc<Database>,
    path: PathBuf,
    /// `None` for storage supplied by the host.
    file: Option<StoreFile>,
    /// The values last written to `lessor.meta`.
    applied: LogIndex,
    digest: Digest,
    /// The salt for lease IDs, which is optional in the file format.
    id_salt: Option<u64>,
    /// Whether the salt is stored. If not, the next commit writes it.
    has_id_salt: bool,
    /// The state read during open, cached for the first load. A commit invalidates it.
    stored: Option<Stored>,
    /// Set while a commit runs, so that one that fails or panics leaves it set.
    poisoned: bool,
    undeleted: undeleted::Pending,
    /// Round-robin cursor of deletion retries.
    retry_cursor: Option<LeaseId>,
    durability: Durability,
    /// Declared after `database`, so that the file is released before the deleter is dropped.
    range_deleter: Option<RangeDeleter>,
    host: Option<Box<dyn HostTables>>,
    /// The host's part of the snapshot that is being committed.
    host_stream: Option<Box<dyn io::BufRead + Send>>,
    /// Replies to the host commands of the last commit.
    replies: Vec<(LogIndex, Vec<u8>)>,
}

impl RedbBackend {
    /// A table reserved for a log in the same file. While it exists, the store loads only if it is
    /// [synced by the host](Self::synced_by_host): an engine without that log would miss its tail.
    pub const LOG: TableDefinition<'static, &'static str, &'static [u8]> = tables::LOG;

    /// Opens the store in this file, or creates it if there is no such file.
    ///
    /// An existing file is first validated in full, with redb's repairs kept in memory. So opening
    /// costs time and memory in proportion to the file, and a rejected file is not changed. The
    /// first [`load`](Backend::load) reuses what was read. If redb panics on a corrupt file, the
    /// file is rejected too, but the panic message appears on standard error; with `panic =
    /// "abort"` the process ends.
    ///
    /// A new store is created as `<file>.new.<process>.<number>` and renamed when complete.
    /// Leftovers of interrupted attempts are removed then. Of several threads or processes that
    /// create a store concurrently, one succeeds and the others get [`BackendError::Locked`].
    ///
    /// # Errors
    ///
    /// - [`BackendError::Foreign`]: the file is something else, or empty.
    /// - [`BackendError::Newer`]: its format is newer than this version's.
    /// - [`BackendError::Damaged`]: it is a lease store, but corrupt.
    /// - [`BackendError::Locked`]: it is open already, in this process or another.
    /// - [`BackendError::Io`]: opening, creating, reading or writing it failed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, BackendError> {
        ready(Self::open_in(&System::new(), path.as_ref(), entropy::random))
    }

    /// [Opens](Self::open) the store with a page cache of at most `cache_bytes`, instead of redb's 1 GiB.
    ///
    /// # Errors
    ///
    /// The same errors as [`open`](Self::open).
    pub fn open_with_cache(
        path: impl AsRef<Path>,
        cache_bytes: usize,
    ) -> Result<Self, BackendError> {
        ready(Self::open_in(&System::new().with_cache(cache_bytes), path.as_ref(), entropy::random))
    }

    /// [Opens](Self::open) the store in a custom file system, so that a simulation can interleave
    /// the real steps of concurrent opens.
    ///
    /// `draw` returns a random number; a new store gets one as its [salt](Stored::id_salt).
    ///
    /// # Errors
    ///
    /// The same errors as [`open`](Self::open).
    pub async fn open_in(
        files: &impl Files,
        path: &Path,
        mut draw: impl FnMut() -> u64,
    ) -> Result<Self, BackendError> {
        for _ in 0..ATTEMPTS {
            if let Some((database, file, stored)) = open_file(files, path).await? {
                let store = Self::new(database, path.into(), Some(file), Some(stored))?;
                return Ok(store.with_id_salt(draw()));
            }
            if let Some((database, file)) = create(files, path, &mut draw).await? {
                return Self::new(database, path.into(), Some(file), None);
            }
        }
        let text = "the path is a dangling symlink, or keeps being created and removed; check it and retry";
        Err(io_error(path, "create", io::Error::new(io::ErrorKind::AlreadyExists, text)))
    }

    /// Opens the store in custom storage, or creates it if the storage is empty.
    ///
    /// Unlike [`open`](Self::open), it lets redb write repairs before validation, and does not
    /// catch redb's panics. A creation interrupted by a power loss is restarted. Error messages
    /// call the storage `<storage>`.
    ///
    /// # Errors
    ///
    /// The same errors as [`open`](Self::open), except that only [`load`](Backend::load) validates rows.
    pub fn with_storage(storage: impl StorageBackend) -> Result<Self, BackendError> {
        let path = Path::new("<storage>");
        discard_half_created(&storage, path)?;
        reject_newer(&storage, path)?;
        // By default redb verifies only after a crash, and may panic later on a corrupt file that
        // was closed cleanly.
        let database = Builder::new()
            .set_check_integrity_on_open(true)
            .create_with_backend(storage)
            .map_err(|error| open_error(path, error))?;
        if has_no_tables(&database).map_err(|error| redb_error(path, "read", error))? {
            initialize(&database, None).map_err(|error| redb_error(path, "create", error))?;
        }
        Self::new(database, path.into(), None, None)
    }

    /// Gives a salt to a store that has none, with the next commit. See [`Stored::id_salt`].
    ///
    /// [`open`](Self::open) generates a random salt for a store without one;
    /// [`with_storage`](Self::with_storage) does not.
    #[must_use]
    pub fn with_id_salt(mut self, id_salt: u64) -> Self {
        self.id_salt = self.id_salt.or(Some(id_salt));
        self
    }

    /// Sets a function of the host that deletes the keys of a revoked lease, in the same transaction.
    ///
    /// It is called once for each [`Change::RangeDelete`], in order, before the rows of the items are
    /// removed. It may use every table except `lessor.*`, and must do the same on every member. Its changes
    /// are committed together with the rest, or not at all (etcd: `RangeDeleter`).
    ///
    /// If it returns an error or panics, its changes are rolled back and the commit continues. The
    /// lease still ends, and its items move to `lessor.undeleted`.
    /// [`undeleted`](Backend::undeleted) lists them, and [`delete_again`](Backend::delete_again)
    /// retries, also after a restart. A retry omits items that were attached to a lease meanwhile.
    /// Delete by item, because the lease ID may have been reused. After three failures in one
    /// commit, its other deletions are deferred without an attempt.
    ///
    /// With [`host_tables`](Self::host_tables) the commit fails instead: after a deferred deletion,
    /// a command could find the key on some members only.
    ///
    /// A second function replaces the first. The default does nothing.
    #[must_use]
    #[doc(alias = "RangeDeleter", alias = "SetRangeDeleter")]
    pub fn range_deleter(
        mut self,
        deleter: impl FnMut(&WriteTransaction, &RangeDelete) -> Result<(), String> + Send + 'static,
    ) -> Self {
        self.range_deleter = Some(Box::new(deleter));
        self
    }

    /// Sets the state machine that applies [host commands](crate::HostCommand), in the same
    /// transactions as the leases. A second call replaces the first. Without one, a commit with a
    /// host command fails.
    #[must_use]
    pub fn host_tables(mut self, tables: impl HostTables) -> Self {
        self.host = Some(Box::new(tables));
        self
    }

    /// Skips the fsync of each commit. Commits become durable with the host's next durable
    /// transaction on the [database](Self::database).
    ///
    /// This is for a log in the same file that commits with
    /// [`Durability::Immediate`](redb::Durability::Immediate). After a power loss or a kill the
    /// applied index may roll back, but never exceeds the last log index. The log must redeliver
    /// the entries after it, so it may compact only entries reported by
    /// [`Log::applied`](crate::driver::Log::applied).
    ///
    /// The default is that each commit is durable when it returns.
    #[must_use]
    pub fn synced_by_host(mut self) -> Self {
        self.durability = Durability::None;
        self
    }

    /// The redb database, for the host's own tables in the same file. It can be used while a driver has the
    /// store. The file is released when both this and the store are dropped.
    ///
    /// Do not change the tables `lessor.*`, which would corrupt the store; only [`LOG`](Self::LOG) is the host's.
    /// End transactions soon: while a write transaction is open, commits wait; while a read transaction is
    /// open, redb frees nothing that it could read, so the file grows with each commit and does not shrink
    /// by itself.
    #[must_use]
    pub fn database(&self) -> Arc<Database> {
        self.database.clone()
    }

    /// Whether the store has its own file. False for a store in [custom storage](Self::with_storage).
    #[doc(hidden)]
    #[must_use]
    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Whether the store can apply host commands. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn has_host_tables(&self) -> bool {
        self.host.is_some()
    }

    /// Writes [`host_state`](Backend::host_state) to a stream, through [`HostTables::save_to`].
    ///
    /// # Errors
    ///
    /// The same errors as [`host_state`](Backend::host_state), or an error of the stream.
    pub fn write_host_state(&mut self, out: &mut dyn io::Write) -> Result<(), BackendError> {
        let Some(host) = &mut self.host else { return Ok(()) };
        let read = begin_read(&self.database, &self.path)?;
        host::read_host(&self.path, "save", || host.save_to(&read, out))
    }

    /// Commits a transaction that [resets](Transaction::reset) the store, and takes the host's tables from a stream
    /// instead of a [`Change::HostState`], through [`HostTables::restore_from`].
    ///
    /// # Errors
    ///
    /// The same errors as [`commit`](Backend::commit).
    pub fn commit_snapshot(
        &mut self,
        transaction: Transaction,
        host_state: impl io::BufRead + Send + 'static,
    ) -> Result<(), BackendError> {
        self.host_stream = Some(Box::new(host_state));
        let committed = self.commit(transaction);
        self.host_stream = None;
        committed
    }

    fn new(
        database: Database,
        path: PathBuf,
        file: Option<StoreFile>,
        stored: Option<Stored>,
    ) -> Result<Self, BackendError> {
        if let Some(file) = &file {
            file.watch().map_err(|error| io_error(&path, "read", error))?;
        }
        let Meta { applied, digest, id_salt } = read_meta(&begin_read(&database, &path)?, &path)?;
        let undeleted = undeleted::Pending::read(&begin_read(&database, &path)?)
            .map_err(|error| redb_error(&path, "read", error))?;
        // The cached state is stale if the file was written to since validation.
        let stored = stored.filter(|stored| (stored.applied, stored.digest) == (applied, digest));
        let database = Arc::new(database);
        Ok(Self {
            database,
            path,
            file,
            applied,
            digest,
            id_salt,
            has_id_salt: id_salt.is_some(),
            stored,
            poisoned: false,
            undeleted,
            retry_cursor: None,
            range_deleter: None,
            host: None,
            host_stream: None,
            replies: Vec::new(),
            durability: Durability::Immediate,
        })
    }

    fn check_poisoned(&self, doing: &'static str) -> Result<(), BackendError> {
        if !self.poisoned {
            return Ok(());
        }
        let error = io::Error::other("an earlier write failed; open the store again");
        Err(io_error(&self.path, doing, error))
    }

    /// Writes the transaction, deferring the range deletions at the positions in `deferred`.
    fn write(
        &mut self,
        transaction: &Transaction,
        deferred: &BTreeMap<usize, String>,
    ) -> Result<(), WriteError> {
        let Self { database, path, id_salt, range_deleter, undeleted, durability, .. } = self;
        let mut host = host::Commands::new(path, self.host.as_deref_mut());
        let failed = |error: redb::Error| redb_error(path, "write", error);
        let write = begin_write(database, path, *durability)?;
        let mut meta = write.open_table(META).map_err(|error| failed(error.into()))?;
        check_meta(&meta, path, self.applied, self.digest)?;
        let id_salt = id_salt.filter(|_| !self.has_id_salt);
        write_meta(&mut meta, transaction.applied, transaction.digest, id_salt)
            .map_err(|error| failed(error.into()))?;
        raise_format(&mut meta, &transaction.changes).map_err(|error| failed(error.into()))?;
        save_announcement(&mut meta, transaction).map_err(|error| failed(error.into()))?;
        drop(meta);
        let mut undeleted_then = undeleted.clone();
        let mut tables = Tables::of(&write);
        if transaction.reset {
            tables.clear().map_err(failed)?;
            undeleted_then.clear(&write).map_err(failed)?;
            tables.close();
            host.restore(&write, &transaction.changes, self.host_stream.take())?;
        }
        for (position, change) in transaction.changes.iter().enumerate() {
            if let (Change::RangeDelete(delete), Some(deleter)) = (change, &mut *range_deleter) {
                tables.close();
                match deferred.get(&position) {
                    Some(reason) => undeleted_then.keep(&write, delete, reason).map_err(failed)?,
                    None => undeleted::call(deleter, &write, delete).map_err(|reason| {
                        host.must_delete(&reason)
                            .map_or(WriteError::Undeleted { position, reason }, WriteError::Failed)
                    })?,
                }
            }
            if let Change::Host(index, command) = change {
                for item in &command.items {
                    undeleted_then.forget(&write, item).map_err(failed)?;
                }
                tables.close();
                host.apply(&write, *index, command)?;
            }
            if let Change::Write(Write::DeleteLease(id)) = change {
                host.delete_lease(&write, *id)?;
            }
            if let Change::Write(Write::PutItem(item, _)) = change {
                undeleted_then.forget(&write, item).map_err(failed)?;
            }
            tables.apply(change).map_err(failed)?;
        }
        drop(tables);
        write.commit().map_err(|error| failed(error.into()))?;
        *undeleted = undeleted_then;
        self.replies = host.replies;
        Ok(())
    }

    /// Writes the transaction. If a range deletion fails, starts over with that one deferred.
    fn write_deferring_failures(&mut self, transaction: &Transaction) -> Result<(), BackendError> {
        let mut deferred = BTreeMap::new();
        loop {
            match self.write(transaction, &deferred) {
                Ok(()) => return Ok(()),
                Err(WriteError::Failed(error)) => return Err(error),
                Err(WriteError::Undeleted { position, reason }) => {
                    deferred.insert(position, reason);
                    if deferred.len() == knobs::MAX_DELETER_FAILURES.get() {
                        // Trying every deletion would take quadratic time with a broken deleter.
                        for (position, change) in transaction.changes.iter().enumerate() {
                            if matches!(change, Change::RangeDelete(_)) {
                                let reason = "not tried, because too many others failed".to_owned();
                                deferred.entry(position).or_insert(reason);
                            }
                        }
                    }
                }
            }
        }
    }

    /// Retries the deletion of one lease's items, in its own transaction.
    fn retry_deletion(&mut self, lease: LeaseId) -> Result<(), BackendError> {
        let Self { database, path, range_deleter, undeleted, durability, .. } = self;
        let Some(deleter) = range_deleter else { return Ok(()) };
        let failed = |error: redb::Error| redb_error(path, "write", error);
        let write = begin_write(database, path, *durability)?;
        let meta = write.open_table(META).map_err(|error| failed(error.into()))?;
        check_meta(&meta, path, self.applied, self.digest)?;
        drop(meta);
        let delete = undeleted::Pending::take(&write, lease).map_err(failed)?;
        let deleted = undeleted::call(deleter, &write, &delete);
        if deleted.is_ok() {
            write.commit().map_err(|error| failed(error.into()))?;
        }
        undeleted.record_attempt(lease, deleted);
        Ok(())
    }

    /// Runs `work`, and fails if the file was replaced before or during it.
    ///
    /// An overwrite must be detected first, or `work` would clobber the new content. A rename is
    /// checked afterwards, so that writes to an unlinked file are never acknowledged. After a
    /// failure both checks run, to report the root cause.
    fn with_file_checks(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), BackendError>,
    ) -> Result<(), BackendError> {
        self.check_file(StoreFile::overwritten)?;
        let done = work(self);
        self.check_file(|file| Ok(file.renamed()))?;
        if done.is_err() {
            self.check_file(StoreFile::overwritten)?;
        }
        done.map_err(|error| match (error, self.file.as_ref().and_then(StoreFile::failure)) {
            // Report the file's last I/O error as the cause, since it may have come from the host's own transaction.
            (BackendError::Io { path, doing, .. }, Some(error)) => io_error(&path, doing, error),
            (error, _) => error,
        })
    }

    /// Turns a finding of `check` into [`BackendError::Replaced`].
    fn check_file(
        &self,
        check: impl FnOnce(&StoreFile) -> io::Result<Option<&'static str>>,
    ) -> Result<(), BackendError> {
        match self.file.as_ref().map_or(Ok(None), check) {
            Ok(None) => Ok(()),
            Ok(Some(what)) => Err(replaced(&self.path, what)),
            Err(error) => Err(io_error(&self.path, "read", error)),
        }
    }
}

impl Backend for RedbBackend {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.check_poisoned("read")?;
        if !matches!(self.durability, Durability::None)
            && has_log(&begin_read(&self.database, &self.path)?, &self.path)?
        {
            return Err(BackendError::OfGroup { path: self.path.clone() });
        }
        let mut stored = match self.stored.take() {
            Some(stored) => stored,
            None => read(&self.database, &self.path)?,
        };
        load_announcement(&begin_read(&self.database, &self.path)?, &mut stored)
            .map_err(|error| redb_error(&self.path, "read", error))?;
        Ok(Stored { id_salt: self.id_salt.unwrap_or_default(), ..stored })
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.check_poisoned("write")?;
        if transaction.after != self.applied {
            let after = transaction.after;
            let stored = self.applied;
            return Err(BackendError::OutOfOrder { after, stored });
        }
        self.stored = None;
        self.poisoned = true;
        self.with_file_checks(|store| store.write_deferring_failures(&transaction))?;
        self.poisoned = false;
        self.applied = transaction.applied;
        self.digest = transaction.digest;
        self.has_id_salt = self.id_salt.is_some();
        Ok(())
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        std::mem::take(&mut self.replies)
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        let Some(host) = &mut self.host else { return Ok(Vec::new()) };
        let read = begin_read(&self.database, &self.path)?;
        host::read_host(&self.path, "save", || host.save(&read))
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.undeleted.all()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        self.check_poisoned("write")?;
        self.poisoned = true;
        self.with_file_checks(|store| {
            for lease in
                store.undeleted.next_batch(store.retry_cursor, knobs::MAX_RETRY_BATCH.get())
            {
                store.retry_deletion(lease)?;
                store.retry_cursor = Some(lease);
            }
            Ok(())
        })?;
        self.poisoned = false;
        Ok(())
    }
}

impl fmt::Debug for RedbBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedbBackend")
            .field("path", &self.path)
            .field("applied", &self.applied)
            .field("poisoned", &self.poisoned)
            .finish_non_exhaustive()
    }
}

enum WriteError {
    /// The deleter has failed for the change at this position.
    Undeleted {
        position: usize,
        reason: String,
    },
    Failed(BackendError),
}

impl From<BackendError> for WriteError {
    fn from(error: BackendError) -> Self {
        Self::Failed(error)
    }
}

/// Bounds the retries when the path keeps appearing and disappearing during an open.
const ATTEMPTS: usize = 16;
