//! The directories whose file operations go through a [`Watcher`], and how an override finds the one of a file.

use std::cell::Cell;
use std::fs;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, Weak};

use crate::interpose::Errno;

static WATCHERS: RwLock<Vec<(PathBuf, Weak<dyn Watcher>)>> = RwLock::new(Vec::new());
/// The ID of this process while it has watchers, and otherwise 0. A forked child must not wait for
/// the locks of threads that it lacks, so it has no watchers.
static WATCHING: AtomicI64 = AtomicI64::new(0);

thread_local! {
    static IS_UNWATCHED: Cell<bool> = const { Cell::new(false) };
}

/// Sees each call that changes something below a directory, or makes it durable, on any thread.
pub trait Watcher: Send + Sync {
    /// Returns the result of `run`, which makes the call, or an error in its place. Its own file operations are not
    /// watched.
    fn handle(&self, call: FileCall<'_>, run: Run<'_>) -> Result<isize, Errno>;
}

/// Makes a call of libc.
pub type Run<'a> = &'a dyn Fn() -> Result<isize, Errno>;

/// A call of libc. The path of a `file` opens it, but need not be its name.
#[derive(Clone, Debug)]
pub enum FileCall<'a> {
    /// A write, whose result is its length.
    Write {
        /// The file.
        file: &'a Path,
        /// The bytes that the caller asks to write.
        range: Range<u64>,
        /// Whether the write is durable when it returns, as with `O_DSYNC`.
        is_durable: bool,
    },
    /// A change of a file's length to this one.
    Resize(&'a Path, u64),
    /// A call that may change names. Their directories are canonical, and one may be outside.
    Name {
        /// The name that is created, replaced or deleted.
        path: &'a Path,
        /// The old name of a rename or a link.
        from: Option<&'a Path>,
        /// Whether the call empties the file, as with `O_TRUNC`.
        truncates: bool,
        /// Whether it creates the file exclusively and for its owner alone, as `mkstemp` does.
        is_private: bool,
    },
    /// An fsync of a file or a directory, or of these bytes of a file.
    Sync(&'a Path, Option<Range<u64>>),
    /// An fsync of the whole file system.
    SyncFileSystem,
    /// A `sync`, which names no file system. Every watcher gets it.
    SyncMachine,
}

/// A guard that ends a [`watch`] when it is dropped.
pub struct Watch(PathBuf);

/// Watches everything below `directory`, which must be a canonical path.
#[must_use]
pub fn watch(directory: &Path, watcher: Weak<dyn Watcher>) -> Watch {
    let mut watchers = WATCHERS.write().unwrap_or_else(PoisonError::into_inner);
    watchers.push((directory.to_owned(), watcher));
    WATCHING.store(process_id(), Ordering::Release);
    Watch(directory.to_owned())
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut watchers = WATCHERS.write().unwrap_or_else(PoisonError::into_inner);
        watchers.retain(|(directory, _)| *directory != self.0);
        if watchers.is_empty() {
            WATCHING.store(0, Ordering::Release);
        }
    }
}

/// Runs `work` without showing its file operations to any watcher.
pub fn unwatched<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            IS_UNWATCHED.set(self.0);
        }
    }
    let _restore = Restore(IS_UNWATCHED.replace(true));
    work()
}

/// A file in a watched directory.
pub(crate) struct Watched {
    watcher: Arc<dyn Watcher>,
    pub(crate) path: PathBuf,
}

impl Watched {
    pub(crate) fn call(&self, call: FileCall<'_>, run: Run<'_>) -> Result<isize, Errno> {
        unwatched(|| self.watcher.handle(call, run))
    }
}

/// The caller has checked [`is_watching`].
pub(crate) fn of_path(path: &Path) -> Option<Watched> {
    let watchers = WATCHERS.read().unwrap_or_else(PoisonError::into_inner);
    let (_, watcher) = watchers.iter().find(|(directory, _)| path.starts_with(directory))?;
    Some(Watched { watcher: watcher.upgrade()?, path: path.to_owned() })
}

pub(crate) fn all() -> Vec<Watched> {
    if !is_watching() {
        return Vec::new();
    }
    let watchers = WATCHERS.read().unwrap_or_else(PoisonError::into_inner).clone();
    watchers.iter().filter_map(|(directory, _)| of_path(directory)).collect()
}

pub(crate) fn of_descriptor(fd: RawFd) -> Option<Watched> {
    // A signal handler may write to a pipe, and must then neither allocate nor lock.
    if !is_watching() || !is_on_disk(fd) {
        return None;
    }
    let path = PathBuf::from(format!("/proc/self/fd/{fd}"));
    Some(Watched { watcher: of_path(&fs::read_link(&path).ok()?)?.watcher, path })
}

/// The name that a call means, in its canonical directory. `at` is that of `openat`.
pub(crate) fn resolve(at: RawFd, path: &Path) -> Option<PathBuf> {
    let base = if at == libc::AT_FDCWD { ".".into() } else { format!("/proc/self/fd/{at}") };
    let path = Path::new(&base).join(path);
    Some(path.parent()?.canonicalize().ok()?.join(path.file_name()?))
}

/// The file that is mapped at an address and shared, and the offset of that address in it.
pub(crate) fn of_mapping(address: u64) -> Option<(Watched, u64)> {
    is_watching().then_some(())?;
    let number = |hex| u64::from_str_radix(hex, 16).ok();
    let maps = fs::read_to_string("/proc/self/maps").ok()?;
    maps.lines().find_map(|line| {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let start = number(start)?;
        (start..number(end)?).contains(&address).then_some(())?;
        fields.next()?.ends_with('s').then_some(())?;
        let offset = number(fields.next()?)? + address - start;
        Some((of_path(fields.nth(2)?.trim_start().as_ref())?, offset))
    })
}

pub(crate) fn is_watching() -> bool {
    let watching = WATCHING.load(Ordering::Acquire);
    watching != 0 && !IS_UNWATCHED.get() && watching == process_id()
}

/// `getpid` may be simulated.
#[allow(clippy::useless_conversion, reason = "`c_long` has 32 bits on some systems")]
fn process_id() -> i64 {
    // SAFETY: the call takes no pointer.
    unsafe { libc::syscall(libc::SYS_getpid) }.into()
}

fn is_on_disk(fd: RawFd) -> bool {
    let mut status = MaybeUninit::<libc::stat>::uninit();
    // SAFETY: `fstat` fills the buffer if it succeeds.
    unsafe {
        libc::fstat(fd, status.as_mut_ptr()) == 0
            && matches!(status.assume_init().st_mode & libc::S_IFMT, libc::S_IFREG | libc::S_IFDIR)
    }
}
