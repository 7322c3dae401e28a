//! The overrides of libc's functions that change a file or make it durable. Their callers uphold libc's contracts, and
//! each override passes its arguments on unchanged or uses them as libc would.

use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use libc::{AT_FDCWD, c_char, c_int, c_uint, c_void, iovec, off_t, off64_t};

use crate::interpose::{errno, overrides, result};
use crate::locks;
use crate::watch::{self, FileCall, Watched};

overrides! {
    fn write as real(fd: c_int, data: *const c_void, length: usize) -> isize {
        written(fd, None, 0, || length, || real(fd, data, length))
    }

    fn writev as real(fd: c_int, buffers: *const iovec, count: c_int) -> isize {
        let count = written(fd, None, 0, || total(buffers, count), || real(fd, buffers, count));
        #[cfg(feature = "process")]
        let count = crate::overrides::after_write(fd, count);
        count
    }

    fn pwrite as real(fd: c_int, data: *const c_void, length: usize, offset: off_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || length, || real(fd, data, length, offset))
    }

    fn pwrite64 as real(fd: c_int, data: *const c_void, length: usize, offset: off64_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || length, || real(fd, data, length, offset))
    }

    fn pwritev as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || total(buffers, count), || real(fd, buffers, count, offset))
    }

    fn pwritev64 as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off64_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || total(buffers, count), || real(fd, buffers, count, offset))
    }

    fn pwritev2 as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off_t, flags: c_int) -> isize {
        written(fd, offset.try_into().ok(), flags, || total(buffers, count), || real(fd, buffers, count, offset, flags))
    }

    fn pwritev64v2 as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off64_t, flags: c_int) -> isize {
        written(fd, offset.try_into().ok(), flags, || total(buffers, count), || real(fd, buffers, count, offset, flags))
    }

    fn ftruncate as real(fd: c_int, length: off_t) -> c_int {
        resized(fd, length.try_into().ok(), || real(fd, length))
    }

    fn ftruncate64 as real(fd: c_int, length: off64_t) -> c_int {
        resized(fd, length.try_into().ok(), || real(fd, length))
    }

    fn truncate as real(path: *const c_char, length: off_t) -> c_int {
        resized_at(path, length.try_into().ok(), || real(path, length))
    }

    fn truncate64 as real(path: *const c_char, length: off64_t) -> c_int {
        resized_at(path, length.try_into().ok(), || real(path, length))
    }

    fn fsync as real(fd: c_int) -> c_int {
        watch::of_descriptor(fd).map_or_else(|| real(fd), |file| synced(fd, &file, FileCall::Sync(&file.path, None)))
    }

    fn fdatasync as real(fd: c_int) -> c_int {
        watch::of_descriptor(fd).map_or_else(|| real(fd), |file| synced(fd, &file, FileCall::Sync(&file.path, None)))
    }

    fn syncfs as real(fd: c_int) -> c_int {
        watch::of_descriptor(fd).map_or_else(|| real(fd), |file| synced(fd, &file, FileCall::SyncFileSystem))
    }

    fn msync as real(address: *mut c_void, length: usize, flags: c_int) -> c_int {
        let is_sync = flags & (libc::MS_SYNC | libc::MS_ASYNC) == libc::MS_SYNC && length > 0;
        let Some((file, offset)) = is_sync.then(|| watch::of_mapping(address as u64)).flatten() else {
            return real(address, length, flags);
        };
        // The kernel writes whole pages. Without the flag, it only checks the arguments.
        let page = libc::sysconf(libc::_SC_PAGESIZE) as u64;
        let range = offset..offset.saturating_add((length as u64).div_ceil(page).saturating_mul(page));
        passed(&file, FileCall::Sync(&file.path, Some(range)), || real(address, length, flags & !libc::MS_SYNC))
    }

    fn sync as real() -> () {
        for directory in watch::all() {
            passed(&directory, FileCall::SyncMachine, || 0);
        }
        real();
    }

    // `mode` is variadic; see `HAS_OVERRIDES`.
    fn open as real(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened((AT_FDCWD, path), flags, mode, || real(path, flags, mode))
    }

    fn open64 as real(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened((AT_FDCWD, path), flags, mode, || real(path, flags, mode))
    }

    fn openat as real(at: c_int, path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened((at, path), flags, mode, || real(at, path, flags, mode))
    }

    fn openat64 as real(at: c_int, path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened((at, path), flags, mode, || real(at, path, flags, mode))
    }

    fn mkdir as real(path: *const c_char, mode: libc::mode_t) -> c_int {
        named((AT_FDCWD, path), None, || real(path, mode))
    }

    fn mkdirat as real(at: c_int, path: *const c_char, mode: libc::mode_t) -> c_int {
        named((at, path), None, || real(at, path, mode))
    }

    fn symlink as real(target: *const c_char, path: *const c_char) -> c_int {
        named((AT_FDCWD, path), None, || real(target, path))
    }

    fn symlinkat as real(target: *const c_char, at: c_int, path: *const c_char) -> c_int {
        named((at, path), None, || real(target, at, path))
    }

    fn rename as real(from: *const c_char, to: *const c_char) -> c_int {
        named((AT_FDCWD, to), Some((AT_FDCWD, from)), || real(from, to))
    }

    fn renameat as real(from_at: c_int, from: *const c_char, at: c_int, to: *const c_char) -> c_int {
        named((at, to), Some((from_at, from)), || real(from_at, from, at, to))
    }

    fn renameat2 as real(from_at: c_int, from: *const c_char, at: c_int, to: *const c_char, flags: c_uint) -> c_int {
        named((at, to), Some((from_at, from)), || real(from_at, from, at, to, flags))
    }

    fn link as real(from: *const c_char, to: *const c_char) -> c_int {
        named((AT_FDCWD, to), Some((AT_FDCWD, from)), || real(from, to))
    }

    fn linkat as real(from_at: c_int, from: *const c_char, at: c_int, to: *const c_char, flags: c_int) -> c_int {
        named((at, to), Some((from_at, from)), || real(from_at, from, at, to, flags))
    }

    fn unlink as real(path: *const c_char) -> c_int {
        named((AT_FDCWD, path), None, || real(path))
    }

    fn unlinkat as real(at: c_int, path: *const c_char, flags: c_int) -> c_int {
        named((at, path), None, || real(at, path, flags))
    }

    fn rmdir as real(path: *const c_char) -> c_int {
        named((AT_FDCWD, path), None, || real(path))
    }

    fn flock as real(fd: c_int, operation: c_int) -> c_int {
        let code = real(fd, operation);
        if code == 0 && operation != libc::LOCK_UN {
            locks::after_lock(fd);
        }
        code
    }

    fn close as real(fd: c_int) -> c_int {
        locks::before_close(fd);
        #[cfg(feature = "process")]
        crate::overrides::before_close(fd);
        real(fd)
    }
}

/// A directory's descriptor, and a path that is null or a C string.
type Location = (c_int, *const c_char);

/// `offset` is `None` for the descriptor's position, and `flags` are those of `pwritev2`.
fn written(
    fd: c_int,
    offset: Option<u64>,
    flags: c_int,
    length: impl FnOnce() -> usize,
    real: impl Fn() -> isize,
) -> isize {
    let Some(file) = watch::of_descriptor(fd) else { return real() };
    // SAFETY: these calls take no pointer.
    let (mode, position) =
        unsafe { (libc::fcntl(fd, libc::F_GETFL), libc::lseek64(fd, 0, libc::SEEK_CUR)) };
    // `O_SYNC` includes the bit of `O_DSYNC`.
    let is_durable = mode & libc::O_DSYNC != 0 || flags & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0;
    let is_append = mode & libc::O_APPEND != 0 || flags & libc::RWF_APPEND != 0;
    let end = is_append.then(|| file.path.metadata().map_or(0, |it| it.len()));
    let offset = end.or(offset).unwrap_or(position.max(0) as u64);
    let range = offset..offset.saturating_add(length() as u64);
    result(file.call(FileCall::Write { file: &file.path, range, is_durable }, &|| outcome(real())))
}

/// # Safety
///
/// `buffers` points to `count` of them, if that number is valid.
unsafe fn total(buffers: *const iovec, count: c_int) -> usize {
    let count = if count > libc::UIO_MAXIOV { 0 } else { count };
    // SAFETY: the caller's promise.
    (0..count)
        .map(|at| unsafe { *buffers.offset(at as isize) }.iov_len)
        .fold(0, usize::saturating_add)
}

/// `length` is `None` if it is negative.
fn resized(fd: c_int, length: Option<u64>, real: impl Fn() -> c_int) -> c_int {
    let Some((file, length)) = watch::of_descriptor(fd).zip(length) else { return real() };
    passed(&file, FileCall::Resize(&file.path, length), real)
}

/// # Safety
///
/// `path` is null or a C string.
unsafe fn resized_at(path: *const c_char, length: Option<u64>, real: impl Fn() -> c_int) -> c_int {
    // SAFETY: the caller's promise.
    let file = unsafe { resolve((AT_FDCWD, path)) }.and_then(|path| watch::of_path(&path));
    let Some((file, length)) = file.zip(length) else { return real() };
    passed(&file, FileCall::Resize(&file.path, length), real)
}

/// The real disk is not synced, because only the watcher loses power. The kernel still checks the
/// descriptor as for an fsync, in a call that has nothing to do.
fn synced(fd: c_int, file: &Watched, call: FileCall<'_>) -> c_int {
    // SAFETY: the call takes no pointer.
    passed(file, call, || unsafe { libc::sync_file_range(fd, 0, 0, 0) })
}

/// # Safety
///
/// See [`Location`].
unsafe fn opened(path: Location, flags: c_int, mode: c_uint, real: impl Fn() -> c_int) -> c_int {
    let may_change = flags & (libc::O_CREAT | libc::O_TRUNC) != 0 && flags & libc::O_PATH == 0;
    // SAFETY: the caller's promise.
    let path = may_change.then(|| unsafe { resolve(path) }).flatten();
    let Some(file) = path.and_then(|path| watch::of_path(&path)) else { return real() };
    let truncates = flags & libc::O_TRUNC != 0;
    let is_private = flags & libc::O_EXCL != 0 && mode == 0o600;
    passed(&file, FileCall::Name { path: &file.path, from: None, truncates, is_private }, real)
}

/// # Safety
///
/// See [`Location`].
unsafe fn named(path: Location, from: Option<Location>, real: impl Fn() -> c_int) -> c_int {
    // SAFETY: the caller's promise.
    let Some(path) = (unsafe { resolve(path) }) else { return real() };
    // SAFETY: the caller's promise.
    let from = from.and_then(|from| unsafe { resolve(from) });
    let from = from.as_deref();
    let Some(file) = watch::of_path(&path).or_else(|| watch::of_path(from?)) else { return real() };
    passed(&file, FileCall::Name { path: &path, from, truncates: false, is_private: false }, real)
}

/// # Safety
///
/// See [`Location`].
unsafe fn resolve((at, path): Location) -> Option<PathBuf> {
    (!path.is_null() && watch::is_watching()).then_some(())?;
    // SAFETY: the caller's promise.
    let path = unsafe { CStr::from_ptr(path) }.to_bytes();
    (!path.is_empty()).then(|| watch::resolve(at, Path::new(OsStr::from_bytes(path))))?
}

/// Passes a call to the file's watcher.
fn passed(file: &Watched, call: FileCall<'_>, real: impl Fn() -> c_int) -> c_int {
    result(file.call(call, &|| outcome(real() as isize))) as c_int
}

fn outcome(returned: isize) -> Result<isize, c_int> {
    if returned < 0 { Err(errno()) } else { Ok(returned) }
}
