//! The directories whose file operations go through a [`Watcher`], and how an override finds the one of a file.

use std::cell::Cell;
use std::fs;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::os::fd::RawFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, Weak};

use crate::interpose::Errno;

static WATCHERS: RwLock<Vec<(PathBuf, Weak<dyn Watcher>)>> = RwLock::new(Vec::new());
/// The length of `WATCHERS`, which a program without any reads in place of the lock.
static COUNT: AtomicUsize = AtomicUsize::new(0);
/// The descriptors that are known to be in no watched directory, so that a write to one costs no system call more.
static IS_OUTSIDE: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];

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

/// A call of libc. Its path opens the file, but need not be its name.
#[derive(Clone, Debug)]
pub enum FileCall<'a> {
    /// A write, whose result is its length.
    Write {
        /// The file.
        file: &'a Path,
        /// Where the write begins.
        offset: u64,
        /// Whether the write is durable when it returns, as with `O_DSYNC`.
        is_durable: bool,
    },
    /// A change of a file's length.
    Resize(&'a Path),
    /// A call that may create, truncate, rename or delete a file.
    Name,
    /// An fsync of a file or a directory, or of these bytes of a file.
    Sync(&'a Path, Option<Range<u64>>),
    /// An fsync of the whole file system.
    SyncAll,
}

/// A guard that ends a [`watch`] when it is dropped.
pub struct Watch(PathBuf);

/// Watches everything below `directory`, which must be a canonical path.
#[must_use]
pub fn watch(directory: &Path, watcher: Weak<dyn Watcher>) -> Watch {
    let mut watchers = WATCHERS.write().unwrap_or_else(PoisonError::into_inner);
    watchers.push((directory.to_owned(), watcher));
    COUNT.store(watchers.len(), Ordering::Release);
    Watch(directory.to_owned())
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut watchers = WATCHERS.write().unwrap_or_else(PoisonError::into_inner);
        watchers.retain(|(directory, _)| *directory != self.0);
        COUNT.store(watchers.len(), Ordering::Release);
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

pub(crate) fn of_path(path: &Path) -> Option<Watched> {
    is_watching().then_some(())?;
    let watchers = WATCHERS.read().unwrap_or_else(PoisonError::into_inner);
    let (_, watcher) = watchers.iter().find(|(directory, _)| path.starts_with(directory))?;
    Some(Watched { watcher: watcher.upgrade()?, path: path.to_owned() })
}

pub(crate) fn all() -> Vec<Watched> {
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

/// As [`of_descriptor`], but it looks up a descriptor outside only once.
pub(crate) fn of_written(fd: RawFd) -> Option<Watched> {
    let is_outside = IS_OUTSIDE.get(fd as usize);
    if !is_watching() || is_outside.is_some_and(|it| it.load(Ordering::Relaxed)) {
        return None;
    }
    let watched = of_descriptor(fd);
    is_outside.inspect(|it| it.store(watched.is_none(), Ordering::Relaxed));
    watched
}

/// Notes that a descriptor is about to be closed, after which its number may be another file's.
pub(crate) fn forget(fd: RawFd) {
    IS_OUTSIDE.get(fd as usize).inspect(|it| it.store(false, Ordering::Relaxed));
}

/// The file that is mapped at an address, and the offset of that address in it.
pub(crate) fn of_mapping(address: u64) -> Option<(Watched, u64)> {
    is_watching().then_some(())?;
    let number = |hex| u64::from_str_radix(hex, 16).ok();
    let maps = fs::read_to_string("/proc/self/maps").ok()?;
    maps.lines().find_map(|line| {
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        let start = number(start)?;
        (start..number(end)?).contains(&address).then_some(())?;
        let offset = number(fields.nth(1)?)? + address - start;
        Some((of_path(fields.nth(2)?.trim_start().as_ref())?, offset))
    })
}

fn is_watching() -> bool {
    COUNT.load(Ordering::Acquire) > 0 && !IS_UNWATCHED.get()
}

fn is_on_disk(fd: RawFd) -> bool {
    let mut status = MaybeUninit::<libc::stat>::uninit();
    // SAFETY: `fstat` fills the buffer if it succeeds.
    unsafe {
        libc::fstat(fd, status.as_mut_ptr()) == 0
            && matches!(status.assume_init().st_mode & libc::S_IFMT, libc::S_IFREG | libc::S_IFDIR)
    }
}
