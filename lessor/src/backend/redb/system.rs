//! The files of the system.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::path::Path;

use redb::backends::FileBackend;

use super::create::beside;
use super::files::{DEFAULT_CACHE_BYTES, Files, OpenFile};

/// The file system of this machine. Its calls block, and none of its futures ever waits.
pub(super) struct System {
    link: Link,
    cache_bytes: usize,
}

/// How a file gets a second name, which must be free.
type Link = fn(&Path, &Path) -> io::Result<()>;

impl System {
    pub(super) fn new() -> Self {
        Self { link: |from, to| fs::hard_link(from, to), cache_bytes: DEFAULT_CACHE_BYTES }
    }

    pub(super) fn with_cache(self, cache_bytes: usize) -> Self {
        Self { cache_bytes, ..self }
    }

    /// One without hard links.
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
        open_file(OpenOptions::new().read(true).write(true).create_new(true).open(path)?)
    }

    async fn exists(&self, path: &Path) -> bool {
        fs::symlink_metadata(path).is_ok()
    }

    async fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        (self.link)(from, to)
    }

    async fn rename_unless_taken(&self, from: &Path, to: &Path) -> io::Result<bool> {
        let lock_path = beside(to, "lock");
        let held = lock_file(&lock_path)?;
        let free =
            fs::symlink_metadata(to).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        let renamed = if free { fs::rename(from, to).map(|()| true) } else { Ok(false) };
        // Where one file cannot be told from another it stays, so that all go on to mean the same one.
        if cfg!(unix) {
            let _ = fs::remove_file(&lock_path);
        }
        drop(held);
        renamed
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    async fn names(&self, folder: &Path) -> io::Result<Vec<OsString>> {
        fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name())).collect()
    }

    /// Where a folder cannot be opened as a file, the system keeps its names durable.
    async fn sync(&self, folder: &Path) -> io::Result<()> {
        if cfg!(unix) { File::open(folder)?.sync_all() } else { Ok(()) }
    }
}

/// Waits until this file is locked, and still is the one with this name.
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
            // Then nothing keeps two from opening the same store either.
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(file),
            Err(error) => return Err(error),
        }
    }
}

fn open_file(file: File) -> io::Result<OpenFile> {
    let identity = Identity::of_file(&file)?;
    Ok(OpenFile {
        content: Box::new(FileBackend::new(file).map_err(io::Error::other)?),
        is_at: Box::new(move |path| Ok(Identity::of(path)? == identity)),
    })
}

/// Which file of all that there are one is, for as long as somebody has it open: its device and its inode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Identity(u64, u64);

impl Identity {
    /// Of the file that this path names.
    fn of(path: &Path) -> io::Result<Self> {
        #[cfg(target_os = "linux")]
        if let Some(identity) = linux::identity(rustix::fs::CWD, path)? {
            return Ok(identity);
        }
        fs::metadata(path).map(|metadata| Self::in_metadata(&metadata))
    }

    /// Of this open file.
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

    /// Elsewhere std cannot tell one file from another; that there is one is all it can say.
    #[cfg(not(unix))]
    fn in_metadata(metadata: &Metadata) -> Self {
        Self(metadata.is_file().into(), 0)
    }
}

/// Without asking for the times of the file, as std does: since version 6.13 Linux then gives the next
/// write a new time, which the next sync has to write too, at half its price once more.
#[cfg(target_os = "linux")]
mod linux {
    use std::os::fd::AsFd;

    use rustix::fs::{AtFlags, StatxFlags, statx};
    use rustix::io::Errno;

    use super::{Identity, Path, io};

    /// `None` if the system cannot be asked so.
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
