//! The file-system interface for opening a store by path.

use std::ffi::OsString;
use std::fmt;
use std::future::Future;
use std::io;
use std::path::{Path, PathBuf};

use redb::StorageBackend;

use crate::knobs::CACHE_BYTES;

/// A file system for [`RedbBackend::open_in`](super::RedbBackend::open_in).
///
/// [`RedbBackend::open`](super::RedbBackend::open) uses the real one. A simulated one can suspend
/// each call, to interleave concurrent opens.
///
/// Each call is atomic, and its errors are those of [`std::fs`].
pub trait Files {
    /// Opens a regular file for reading and writing. Other file types give
    /// [`io::ErrorKind::InvalidInput`].
    fn open(&self, path: &Path) -> impl Future<Output = io::Result<OpenFile>>;

    /// Creates a file, or fails with [`io::ErrorKind::AlreadyExists`].
    fn create(&self, path: &Path) -> impl Future<Output = io::Result<OpenFile>>;

    /// Whether the path exists, even as a dangling symlink.
    fn exists(&self, path: &Path) -> impl Future<Output = bool>;

    /// Creates a hard link, or fails with [`io::ErrorKind::AlreadyExists`]. Any other error means
    /// that hard links are unsupported.
    fn link(&self, from: &Path, to: &Path) -> impl Future<Output = io::Result<()>>;

    /// Renames a file unless `to` exists, and returns whether it did. Of concurrent calls with the
    /// same `to`, one succeeds. The fallback where hard links are unsupported.
    fn rename_unless_taken(&self, from: &Path, to: &Path)
    -> impl Future<Output = io::Result<bool>>;

    /// Unlinks a file. Open descriptors stay valid.
    fn remove(&self, path: &Path) -> impl Future<Output = io::Result<()>>;

    /// Lists a directory, in any order.
    fn names(&self, directory: &Path) -> impl Future<Output = io::Result<Vec<OsString>>>;

    /// Fsyncs a directory.
    fn sync(&self, directory: &Path) -> impl Future<Output = io::Result<()>>;

    /// How many bytes of an open file redb may cache. The default is 1 GiB.
    fn cache_bytes(&self) -> usize {
        CACHE_BYTES.get()
    }
}

/// An open file, which may have been renamed or unlinked since.
pub struct OpenFile {
    /// The file's content and locks.
    pub content: Box<dyn StorageBackend>,
    /// Tells whether a path refers to this file. It fails with [`io::ErrorKind::NotFound`] if the path does not exist.
    pub is_at: Box<IsAt>,
}

/// A function that tells whether a path refers to a particular open file.
pub type IsAt = dyn Fn(&Path) -> io::Result<bool> + Send + Sync;

impl fmt::Debug for OpenFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.content.fmt(f)
    }
}

pub(super) fn parent_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

pub(super) fn temporary_path(path: &Path, end: &str) -> PathBuf {
    let mut name = OsString::from(path.file_name().unwrap_or_default());
    name.push(TEMPORARY_SUFFIX);
    name.push(".");
    name.push(end);
    path.with_file_name(name)
}

/// Follows the store's file name in the names of temporary files.
pub(super) const TEMPORARY_SUFFIX: &str = ".new";
