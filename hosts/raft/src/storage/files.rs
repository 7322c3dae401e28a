//! The files of a member and of the offline tools: the machine's, or simulated ones.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use lessor::backend::{BackendError, OpenFile, RedbBackend};
use redb::StorageBackend;
use tempfile::{NamedTempFile, TempPath};

use super::spool::directory_of;

/// A file system. Its methods block, and its errors are those of [`std::fs`].
pub trait FileSystem: Debug + Send + Sync {
    /// Opens or creates a lease store.
    fn open_store(&self, path: &Path, cache_bytes: usize) -> Result<RedbBackend, BackendError>;
    /// Opens a file or a pipe, to read it from its start.
    fn read(&self, path: &Path) -> io::Result<Box<dyn Read>>;
    /// Opens a file for reading.
    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>>;
    /// Opens a file for writing. A missing one is created, with the permissions of `like`.
    fn create(&self, path: &Path, like: Option<&Path>) -> io::Result<OpenFile>;
    /// Creates a private file under an unused name.
    fn create_temporary(&self, directory: &Path) -> io::Result<(PathBuf, Box<dyn StorageBackend>)>;
    /// Creates a private directory and its parents, durably.
    fn create_directory(&self, path: &Path) -> io::Result<()>;
    /// Whether a path exists.
    fn exists(&self, path: &Path) -> io::Result<bool>;
    /// Renames a file, replacing `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Renames a temporary file, unless `to` exists.
    fn persist(&self, temporary: &Path, to: &Path) -> io::Result<()>;
    /// Unlinks a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Fsyncs a directory.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;
    /// Returns the path without symlinks, or unchanged if it does not exist.
    fn resolve(&self, path: &Path) -> PathBuf;
    /// Where the snapshots of a store are spooled; `None` for memory.
    fn spool_directory<'a>(&self, store: &'a Path) -> Option<&'a Path>;
    /// Returns the free space in a directory, if the file system reports it.
    fn free_bytes(&self, directory: &Path) -> Option<u64>;
    /// The size of a new journal, in whole blocks of 4 KiB.
    fn journal_bytes(&self) -> u64;
}

/// The file system of the machine.
#[derive(Debug)]
pub(crate) struct SystemFiles;

impl FileSystem for SystemFiles {
    fn open_store(&self, path: &Path, cache_bytes: usize) -> Result<RedbBackend, BackendError> {
        RedbBackend::open_with_cache(path, cache_bytes)
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn Read>> {
        Ok(Box::new(File::open(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>> {
        Ok(OpenFile::of(File::open(path)?)?.content)
    }

    #[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has modes"))]
    fn create(&self, path: &Path, like: Option<&Path>) -> io::Result<OpenFile> {
        let mut options = File::options();
        #[cfg(unix)]
        if let Some(like) = like {
            use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
            options.mode(fs::metadata(like)?.permissions().mode());
        }
        OpenFile::of(options.read(true).write(true).create(true).truncate(false).open(path)?)
    }

    fn create_temporary(&self, directory: &Path) -> io::Result<(PathBuf, Box<dyn StorageBackend>)> {
        // Unlike the next call's error, this one does not name the temporary file.
        fs::metadata(directory)?;
        let (file, path) = NamedTempFile::new_in(directory)?.keep()?;
        Ok((path, OpenFile::of(file)?.content))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        let path = std::path::absolute(path)?;
        let missing = path.ancestors().take_while(|path| !path.exists()).count();
        let mut builder = fs::DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.recursive(true).create(&path)?;
        path.ancestors().skip(1).take(missing).try_for_each(|parent| self.sync_directory(parent))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn persist(&self, temporary: &Path, to: &Path) -> io::Result<()> {
        Ok(TempPath::try_from_path(temporary)?.persist_noclobber(to)?)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        path.canonicalize().unwrap_or_else(|_| path.to_owned())
    }

    fn spool_directory<'a>(&self, store: &'a Path) -> Option<&'a Path> {
        Some(directory_of(store))
    }

    #[cfg(unix)]
    fn free_bytes(&self, directory: &Path) -> Option<u64> {
        // A file system without a size, such as ramfs, reports no blocks at all.
        let usage = rustix::fs::statvfs(directory).ok().filter(|usage| usage.f_blocks > 0)?;
        Some(usage.f_bavail.saturating_mul(usage.f_frsize))
    }

    #[cfg(not(unix))]
    fn free_bytes(&self, _: &Path) -> Option<u64> {
        None
    }

    /// Room for 1,024 small records, so that checkpoints stay out of the 99th percentile.
    fn journal_bytes(&self) -> u64 {
        4 << 20
    }
}
