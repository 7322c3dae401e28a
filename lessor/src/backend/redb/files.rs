//! Names of files, as the opening of a store by its path uses them: those of the system, or of a simulation.

use std::ffi::OsString;
use std::fmt;
use std::future::Future;
use std::io;
use std::path::Path;

use redb::StorageBackend;

/// A file system in which [`RedbBackend::open_in`](super::RedbBackend::open_in) opens a store by its name.
///
/// [`RedbBackend::open`](super::RedbBackend::open) uses that of the system. A simulation has one of its own, in
/// which a call waits until it is its turn, so that several openings meet in every order.
///
/// Each call is atomic, and its errors are those of [`std::fs`].
pub trait Files {
    /// Opens a file for reading and writing. What is no regular file is [`io::ErrorKind::InvalidInput`].
    fn open(&self, path: &Path) -> impl Future<Output = io::Result<OpenFile>>;

    /// Creates a file. If something has the name already, the error is [`io::ErrorKind::AlreadyExists`].
    fn create(&self, path: &Path) -> impl Future<Output = io::Result<OpenFile>>;

    /// Whether something has this name, even if it is a link to nowhere.
    fn exists(&self, path: &Path) -> impl Future<Output = bool>;

    /// Gives a file a second name. If something has that name already, the error is
    /// [`io::ErrorKind::AlreadyExists`]; any other error means that this file system has no such links.
    fn link(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>>;

    /// Renames a file unless something has the new name, and says whether it did; for file systems without
    /// links. Of all who do this for the same new name, one succeeds.
    fn rename_unless_taken(&self, from: &Path, to: &Path)
    -> impl Future<Output = io::Result<bool>>;

    /// Takes a name away. Who has the file open keeps it.
    fn remove(&self, path: &Path) -> impl Future<Output = io::Result<()>>;

    /// All names in a folder, in any order.
    fn names(&self, folder: &Path) -> impl Future<Output = io::Result<Vec<OsString>>>;

    /// Makes the names in a folder durable.
    fn sync(&self, folder: &Path) -> impl Future<Output = io::Result<()>>;

    /// How many bytes of an open file redb may cache. The default is 1 GiB.
    fn cache_bytes(&self) -> usize {
        DEFAULT_CACHE_BYTES
    }
}

/// A file that is open, whatever its name is by now.
pub struct OpenFile {
    /// Its content, and its locks.
    pub content: Box<dyn StorageBackend>,
    /// Whether a path names this file. If it names none, the error is [`io::ErrorKind::NotFound`].
    pub is_at: Box<IsAt>,
}

/// Whether a path names a certain file.
pub type IsAt = dyn Fn(&Path) -> io::Result<bool> + Send + Sync;

impl fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.content.fmt(f)
    }
}

pub(super) const DEFAULT_CACHE_BYTES: usize = 1 << 30;
