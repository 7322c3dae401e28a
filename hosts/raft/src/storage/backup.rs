//! Copies of a store. They are physical, so they include the host's tables, and no host code is needed to restore one.

use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use lessor::LogIndex;
use lessor::backend::{Backend as _, BackendError, RedbBackend};
use lessor::driver::LogError;
use redb::{Database, StorageBackend};

use super::disk;
use super::files::FileSystem;
use super::origin::Origin;
use super::snapshot::Spools;
use super::spool::{Spool, directory_of};
use crate::Group;
use crate::config::DEFAULT_CACHE_BYTES;
use crate::group::Flush;
use crate::knobs;
use crate::transport::platform::{Platform, run_blocking};

/// The store of a running member.
#[derive(Clone)]
pub struct BackupSource {
    pub(crate) database: Weak<Database>,
    pub(crate) path: PathBuf,
    pub(crate) spools: Spools,
    pub(crate) group: Group,
    pub(crate) platform: Arc<dyn Platform>,
}

impl BackupSource {
    /// Does what [`Admin::backup`](crate::Admin::backup) does, on the member's machine and with a single copy.
    pub async fn save(&self, path: PathBuf) -> Result<LogIndex, LogError> {
        let files = self.platform.files();
        let copy = run_blocking(&*self.platform, move || NewFile::create(files, &path)).await?;
        let copy = self.capture(copy).await?;
        run_blocking(&*self.platform, move || copy.finish_backup()).await
    }

    /// Copies the store into a spool. Writes wait for this local copy, but not for its download.
    pub(crate) async fn spool(&self) -> Result<Spool, LogError> {
        self.capture(self.spools.create()).await
    }

    /// Flushes the log into the store. Returns how many entries remain for want of a leader, if any.
    ///
    /// # Errors
    ///
    /// If the member has stopped.
    pub async fn undecided_tail(&self) -> Result<Option<u64>, LogError> {
        let Flush::UndecidedTail(entries) = self.group.flushed().await? else { return Ok(None) };
        Ok(Some(entries))
    }

    async fn capture<W: Write + Send + 'static>(&self, mut out: W) -> Result<W, LogError> {
        // A backup has no log, so the store must have what the log may have acknowledged.
        if let Some(entries) = self.undecided_tail().await? {
            return Err(format!(
                "it has no leader, and a backup would lack the last {entries} entries of its log; start a majority and \
                repeat this. If they are lost for good, first start this lessor-server alone with --force-new-cluster; \
                for any other program, stop it and run `lessor-raft restore` on its store"
            ).into());
        }
        let source = self.clone();
        run_blocking(&*self.platform, move || source.copy_to(&mut out).map(|()| out)).await
    }

    fn copy_to(&self, out: &mut dyn Write) -> Result<(), LogError> {
        let database = self.database.upgrade().ok_or("the member has stopped")?;
        // Applied entries reach the file with the next durable commit.
        disk::commit(&database, |_| Ok(()))?;
        let _write_lock = database.begin_write()?;
        Ok(copy(self.platform.files().read(&self.path)?, out)?)
    }
}

pub(crate) fn copy(from: impl Read, to: &mut dyn Write) -> io::Result<()> {
    io::copy(&mut BufReader::with_capacity(knobs::SPOOL_BUFFER_BYTES.get(), from), to).map(drop)
}

/// Turns a copy of a store into a backup, and returns its index. Without its log, it has no uncommitted entry and
/// cannot pass for the member.
pub fn strip_log(store: RedbBackend) -> Result<LogIndex, LogError> {
    let database = store.database();
    let applied = store.synced_by_host().load()?.applied;
    let origin = Origin {
        parent: last_group(&database)?,
        index: applied.0,
        backup: None,
        is_advanced: false,
    };
    disk::delete(&database, &origin)?;
    Ok(applied)
}

/// The ID of the group that a store is in, or has left; 0 if there is none.
pub(crate) fn last_group(database: &Database) -> Result<u64, LogError> {
    let left = Origin::load(database)?.map_or(0, |origin| origin.parent);
    Ok(disk::saved_stores(database)?.map_or(left, |stores| stores.group))
}

/// A store that gets its name only when it is complete, and never replaces a file. Writes append.
pub(crate) struct NewFile {
    files: Arc<dyn FileSystem>,
    content: Box<dyn StorageBackend>,
    len: u64,
    temporary: PathBuf,
    path: PathBuf,
}

impl NewFile {
    pub(crate) fn create(files: Arc<dyn FileSystem>, path: &Path) -> io::Result<Self> {
        if files.exists(path)? {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "the file exists; move it away, or name a new one",
            ));
        }
        let (temporary, content) = files.create_temporary(directory_of(path))?;
        Ok(Self { files, content, len: 0, temporary, path: path.to_owned() })
    }

    /// Verifies every page, and the digest of the leases.
    pub(crate) fn open(&self) -> Result<RedbBackend, LogError> {
        // `etcdctl snapshot save` keeps a SHA-256 after the last page.
        if self.len % 512 == 32 {
            self.content.set_len(self.len - 32)?;
        }
        // These errors would name the temporary file, and give the remedy for a live store.
        self.files.open_store(&self.temporary, DEFAULT_CACHE_BYTES).map_err(|error| {
            if let BackendError::Foreign { found: why, .. }
            | BackendError::Damaged { what: why, .. } = &error
            {
                return format!("not an intact lease store ({why}); use a different backup").into();
            }
            error.into()
        })
    }

    pub(crate) fn finish_backup(self) -> Result<LogIndex, LogError> {
        let applied = strip_log(self.open()?)?;
        self.persist()?;
        Ok(applied)
    }

    pub(crate) fn persist(self) -> io::Result<()> {
        self.content.sync_data()?;
        self.files.persist(&self.temporary, &self.path)?;
        self.files.sync_directory(directory_of(&self.path))
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.content.write(self.len, bytes)?;
        self.len += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // The temporary file is already gone if it was renamed.
        let _ = self.files.remove(&self.temporary);
    }
}
