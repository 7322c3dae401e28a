//! Where a store's journal is: in a file beside it.

use std::fmt::{self, Display};
use std::io;
use std::io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use lessor::backend::{IsAt, OpenFile};
use redb::StorageBackend;
use tracing::warn;

use super::disk::journal_failed;
use super::files::FileSystem;
use super::spool::directory_of;
use crate::{OpenError, RaftError, lock};

/// The file of a journal, which displays as its name. Its methods block.
pub trait JournalFile: Display + Send + Sync {
    /// Opens the file for reading.
    fn open(&self) -> io::Result<Box<dyn StorageBackend>>;
    /// Creates or reuses the file, gives it a length in whole blocks of 4 KiB, and fsyncs its directory. Returns `None`
    /// if the member must run without a journal.
    fn create(&self) -> io::Result<Option<Box<dyn StorageBackend>>>;
    /// Deletes the file.
    fn remove(&self) -> io::Result<()>;
    /// Whether the created file was deleted, renamed or replaced, so that a restart would not find it.
    fn is_unlinked(&self) -> bool {
        false
    }
    /// Whether the journal's file system has this many bytes free.
    fn has_room(&self, _bytes: u64) -> bool {
        true
    }
}

/// Wraps the storage of a journal, to inject faults.
pub(crate) type WrapJournal = fn(Box<dyn StorageBackend>) -> Box<dyn StorageBackend>;

/// The journal file `<store>.journal`.
pub struct BesideStore {
    files: Arc<dyn FileSystem>,
    store: PathBuf,
    path: PathBuf,
    /// Wraps the journal's storage; `None` if the journal is only read.
    wrap: Option<WrapJournal>,
    /// Identifies the created file.
    is_at: Mutex<Option<Box<IsAt>>>,
}

impl BesideStore {
    /// Without `wrap`, the member reads an existing journal but writes none.
    pub fn new(files: Arc<dyn FileSystem>, store: &Path, wrap: Option<WrapJournal>) -> Self {
        // The journal has the same path, whichever symlink or working directory the store is opened through.
        let store = files.resolve(store);
        let path = store.with_added_extension("journal");
        Self { files, store, path, wrap, is_at: Mutex::default() }
    }

    /// Renames the journal to `<store>.journal.damaged`.
    pub(crate) fn set_aside(&self) -> io::Result<()> {
        self.files.rename(&self.path, &self.path.with_added_extension("damaged"))
    }
}

impl JournalFile for BesideStore {
    fn open(&self) -> io::Result<Box<dyn StorageBackend>> {
        self.files.open(&self.path)
    }

    fn create(&self) -> io::Result<Option<Box<dyn StorageBackend>>> {
        let Some(wrap) = self.wrap else { return Ok(None) };
        // The journal gets the store's permissions, because it holds the same data.
        let OpenFile { content, is_at } = match self.files.create(&self.path, Some(&self.store)) {
            // Only the store itself needs to be writable.
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) => {
                warn!(%error, "cannot create {self}, so writes are slower; make its directory writable");
                return Ok(None);
            }
            file => file?,
        };
        content.set_len(self.files.journal_bytes())?;
        self.files.sync_directory(directory_of(&self.store))?;
        *lock(&self.is_at) = Some(is_at);
        Ok(Some(wrap(content)))
    }

    fn is_unlinked(&self) -> bool {
        lock(&self.is_at).as_ref().is_some_and(|is_at| match is_at(&self.path) {
            Ok(is_there) => !is_there,
            Err(error) => matches!(error.kind(), NotFound | NotADirectory),
        })
    }

    fn has_room(&self, bytes: u64) -> bool {
        self.files.free_bytes(directory_of(&self.store)).is_none_or(|free| free >= bytes)
    }

    fn remove(&self) -> io::Result<()> {
        self.files.remove(&self.path)
    }
}

impl Display for BesideStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

/// Fails if the store is missing and its journal is not. A new store would serve empty, and overwrite the journal.
/// This blocks.
pub fn reject_orphaned_journal(files: &Arc<dyn FileSystem>, store: &Path) -> Result<(), OpenError> {
    let journal = BesideStore::new(files.clone(), store, None);
    let failed = |error| OpenError::Log {
        path: store.to_owned(),
        error: journal_failed(&journal, &error).into(),
    };
    // An error about the store's own path is left to the attempt to open it, which explains it better.
    if matches!(files.exists(store), Ok(false)) && files.exists(&journal.path).map_err(failed)? {
        let error = RaftError::StoreMissing { journal: journal.to_string() };
        return Err(OpenError::Log { path: store.to_owned(), error: error.into() });
    }
    Ok(())
}
