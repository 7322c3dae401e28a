//! Where a store's journal is: a file beside it, or one on a simulated disk.

use std::fmt::{self, Display};
use std::fs::{self, File};
use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use lessor::backend::{IsAt, OpenFile};
use redb::StorageBackend;
use tracing::warn;

use super::spool::directory_of;
use crate::{OpenError, RaftError, lock};

/// Room for 1,024 small records, so that checkpoints stay out of the 99th percentile.
const JOURNAL_BYTES: u64 = 4 << 20;

/// The file of a journal, which displays as its name. Its methods block.
pub trait JournalFile: Display + Send + Sync {
    /// Opens it for reading.
    fn open(&self) -> io::Result<Box<dyn StorageBackend>>;
    /// Creates or reuses it, gives it a length in whole blocks of 4 KiB, and fsyncs its directory. `None` if the member
    /// is to write no journal.
    fn create(&self) -> io::Result<Option<Box<dyn StorageBackend>>>;
    /// Deletes it.
    fn remove(&self) -> io::Result<()>;
    /// Whether the created file was deleted, renamed or replaced, so that a restart would not find it.
    fn is_unlinked(&self) -> bool {
        false
    }
}

/// Wraps the storage of a journal, to inject faults.
pub(crate) type WrapJournal = fn(Box<dyn StorageBackend>) -> Box<dyn StorageBackend>;

/// `<store>.journal`.
pub(crate) struct BesideStore {
    store: PathBuf,
    path: PathBuf,
    /// `None` if it is only read.
    wrap: Option<WrapJournal>,
    /// Identifies the created file.
    is_at: Mutex<Option<Box<IsAt>>>,
}

impl BesideStore {
    pub(crate) fn new(store: &Path, wrap: Option<WrapJournal>) -> Self {
        // The same place, whichever symlink or working directory the store is opened through.
        let store = store.canonicalize().unwrap_or_else(|_| store.to_owned());
        Self { path: store.with_added_extension("journal"), store, wrap, is_at: Mutex::default() }
    }
}

impl JournalFile for BesideStore {
    fn open(&self) -> io::Result<Box<dyn StorageBackend>> {
        Ok(OpenFile::of(File::open(&self.path)?)?.content)
    }

    fn create(&self) -> io::Result<Option<Box<dyn StorageBackend>>> {
        let Some(wrap) = self.wrap else { return Ok(None) };
        let mut options = File::options();
        // It holds the same data as the store.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(
            &mut options,
            std::os::unix::fs::PermissionsExt::mode(&fs::metadata(&self.store)?.permissions()),
        );
        let file = match options
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&self.path)
        {
            // Only the store itself needs to be writable.
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) => {
                warn!(%error, "cannot create {self}, so writes are slower; make its directory writable");
                return Ok(None);
            }
            file => file?,
        };
        file.set_len(JOURNAL_BYTES)?;
        if cfg!(unix) {
            File::open(directory_of(&self.store))?.sync_all()?;
        }
        let OpenFile { content, is_at } = OpenFile::of(file)?;
        *lock(&self.is_at) = Some(is_at);
        Ok(Some(wrap(content)))
    }

    fn is_unlinked(&self) -> bool {
        lock(&self.is_at).as_ref().is_some_and(|is_at| match is_at(&self.path) {
            Ok(is_there) => !is_there,
            Err(error) => matches!(error.kind(), NotFound | NotADirectory),
        })
    }

    fn remove(&self) -> io::Result<()> {
        fs::remove_file(&self.path)
    }
}

impl Display for BesideStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

/// Fails if the store is missing and its journal is not. A new store would serve empty, and overwrite the journal.
/// This blocks.
pub fn reject_orphaned_journal(store: &Path) -> Result<(), OpenError> {
    let journal = BesideStore::new(store, None);
    if matches!(store.try_exists(), Ok(false)) && journal.path.exists() {
        let error = RaftError::StoreMissing { journal: journal.to_string() };
        return Err(OpenError::Log { path: store.to_owned(), error: error.into() });
    }
    Ok(())
}
