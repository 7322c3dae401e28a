//! [`Files`] on the operating system.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::path::Path;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use redb::backends::FileBackend;

use super::files::{Files, OpenFile, temporary_path};
use crate::knobs::CACHE_BYTES;
use crate::private_file::create_private;

/// The real file system. Its calls block, so its futures are always ready.
pub(super) struct System {
    link: Link,
    sync: SyncDirectory,
    cache_bytes: usize,
}

/// Creates a hard link.
type Link = fn(&Path, &Path) -> io::Result<()>;

type SyncDirectory = fn(&Path) -> io::Result<()>;

impl System {
    pub(super) fn new() -> Self {
        let link: Link = |from, to| fs::hard_link(from, to);
        Self { link, sync: sync_directory, cache_bytes: CACHE_BYTES.get() }
    }

    #[cfg(all(test, target_os = "linux"))]
    pub(super) fn with_sync(sync: SyncDirectory) -> Self {
        Self { sync, ..Self::new() }
    }

    pub(super) fn with_cache(self, cache_bytes: usize) -> Self {
        Self { cache_bytes, ..self }
    }

    /// A file system without hard links.
    #[cfg(test)]
    pub(super) fn without_links() -> Self {
        Self { link: |_, _| Err(io::ErrorKind::Unsupported.into()), ..Self::new() }
    }
}

impl Files for System {
    fn cache_bytes(&self) -> usize {
        self.cache_bytes
    }

    async fn open(&self, path: &Path) -> io::Result<OpenFile> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        if file.metadata()?.is_file() {
            open_file(file)
        } else {
            Err(io::ErrorKind::InvalidInput.into())
        }
    }

    async fn create(&self, path: &Path) -> io::Result<OpenFile> {
        open_file(create_private(path)?)
    }

    async fn exists(&self, path: &Path) -> bool {
        fs::symlink_metadata(path).is_ok()
    }

    async fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        (self.link)(from, to)
    }

    async fn rename_unless_taken(&self, from: &Path, to: &Path) -> io::Result<bool> {
        let lock_path = temporary_path(to, "lock");
        let held = lock_file(&lock_path)?;
        let free =
            fs::symlink_metadata(to).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let renamed = if free { fs::rename(from, to).map(|()| true) } else { Ok(false) };
        // Without file identities the lock file must stay, so that all creators lock the same one.
        if cfg!(unix) {
            let _ = fs::remove_file(&lock_path);
        }
        drop(held);
        renamed
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    async fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
    }

    async fn sync(&self, directory: &Path) -> io::Result<()> {
        (self.sync)(directory)
    }
}

/// Only Unix can fsync a directory. Elsewhere we rely on the file system.
fn sync_directory(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { File::open(directory)?.sync_all() } else { Ok(()) }
}

/// Polls a future once and returns its output. The futures of [`System`] are always ready.
pub(super) fn ready<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("blocking file operations never yield"),
    }
}

/// Blocks until it holds the lock of the file that is currently at `path`.
fn lock_file(path: &Path) -> io::Result<File> {
    loop {
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        match file.lock() {
            Ok(()) => {
                let own = Identity::of_file(&file)?;
                if Identity::of(path).is_ok_and(|found| found == own) {
                    return Ok(file);
                }
            }
            // Without locks, nothing prevents opening a store twice either.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(file),
            Err(error) => return Err(error),
        }
    }
}

impl OpenFile {
    /// Wraps an open file, for the journal of `lessor-raft`. Not a stable API.
    #[doc(hidden)]
    pub fn of(file: File) -> io::Result<Self> {
        open_file(file)
    }
}

fn open_file(file: File) -> io::Result<OpenFile> {
    let identity = Identity::of_file(&file)?;
    Ok(OpenFile {
        content: Box::new(FileBackend::new(file).map_err(io::Error::other)?),
        is_at: Box::new(move |path| Ok(Identity::of(path)? == identity)),
    })
}

/// Device and inode, which identify a file while it is open.
///
/// Every commit checks this, so the `same-file` crate does not fit: it reads timestamps (see
/// `linux`), and it opens the path, which needs a descriptor and blocks on a FIFO.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Identity(u64, u64);

impl Identity {
    fn of(path: &Path) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if let Some(identity) = linux::identity(rustix::fs::CWD, path)? {
            return Ok(identity);
        }
        fs::metadata(path).map(|metadata| Self::in_metadata(&metadata))
    }

    fn of_file(file: &File) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if let Some(identity) = linux::identity(file, Path::new(""))? {
            return Ok(identity);
        }
        file.metadata().map(|metadata| Self::in_metadata(&metadata))
    }

    #[cfg(unix)]
    fn in_metadata(metadata: &Metadata) -> Self {
        use std::os::unix::fs::MetadataExt;
        Self(metadata.dev(), metadata.ino())
    }

    /// Outside Unix, std has no file identity, so all regular files compare equal.
    #[cfg(not(unix))]
    fn in_metadata(metadata: &Metadata) -> Self {
        Self(metadata.is_file().into(), 0)
    }
}

/// Avoids `fs::metadata`, which reads timestamps. Since Linux 6.13 that gives the next write a
/// fine-grained timestamp, which makes the next fsync about 50 % more expensive.
#[cfg(target_os = "linux")]
mod linux {
    use std::os::fd::AsFd;

    use rustix::fs::{AtFlags, StatxFlags, statx};
    use rustix::io::Errno;

    use super::{Identity, Path, io};

    /// Returns the file's identity, or `None` if the kernel lacks `statx`.
    pub(super) fn identity(at: impl AsFd, path: &Path) -> io::Result<Option<Identity>> {
        match statx(at, path, AtFlags::EMPTY_PATH, StatxFlags::INO) {
            Ok(found) => {
                let device = u64::from(found.stx_dev_major) << 32 | u64::from(found.stx_dev_minor);
                Ok(Some(Identity(device, found.stx_ino)))
            }
            Err(Errno::NOSYS) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
