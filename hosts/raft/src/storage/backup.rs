//! Copies of a store. They are physical, so they include the host's tables, and no host code is needed to restore one.

use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Weak;

use lessor::backend::{BackendError, RedbBackend};
use lessor::driver::LogError;
use redb::Database;
use tempfile::NamedTempFile;

use super::disk;
use super::snapshot::Spools;
use super::spool::{BUFFER_BYTES, Spool, directory_of};
use crate::transport::platform::Platform;

/// The store of a running member.
#[derive(Clone)]
pub(crate) struct BackupSource {
    pub(crate) database: Weak<Database>,
    pub(crate) path: PathBuf,
    pub(crate) spools: Spools,
}

impl BackupSource {
    /// Copies the file with everything applied so far. Writes wait for this local copy, but not for the download.
    pub(crate) fn capture(&self, platform: &dyn Platform) -> Result<Spool, LogError> {
        let database = self.database.upgrade().ok_or("the member has stopped")?;
        // Applied entries reach the file with the next durable commit.
        disk::commit(&database, |_| Ok(()))?;
        let _write_lock = database.begin_write()?;
        let (file, mut spool) = (platform.open_file(&self.path)?, self.spools.create());
        io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, file), &mut spool)?;
        Ok(spool)
    }
}

/// A store that gets its name only when it is complete, and never replaces a file.
pub(crate) struct NewFile {
    temporary: NamedTempFile,
    path: PathBuf,
}

impl NewFile {
    pub(crate) fn create(path: &Path) -> io::Result<Self> {
        if path.symlink_metadata().is_ok() {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "the file exists; move it away, or name a new one",
            ));
        }
        std::fs::metadata(directory_of(path))?;
        Ok(Self { temporary: NamedTempFile::new_in(directory_of(path))?, path: path.to_owned() })
    }

    pub(crate) fn file(&self) -> &File {
        self.temporary.as_file()
    }

    /// Verifies every page, and the digest of the leases.
    pub(crate) fn open(&self) -> Result<RedbBackend, LogError> {
        // These would name the temporary file, and give the remedy for a live store.
        RedbBackend::open(self.temporary.path()).map_err(|error| {
            if let BackendError::Foreign { found: why, .. }
            | BackendError::Damaged { what: why, .. } = &error
            {
                return format!("not an intact lease store ({why}); use a different backup").into();
            }
            error.into()
        })
    }

    pub(crate) fn persist(self) -> io::Result<()> {
        self.file().sync_all()?;
        self.temporary.persist_noclobber(&self.path)?;
        if cfg!(unix) { File::open(directory_of(&self.path))?.sync_all() } else { Ok(()) }
    }
}
