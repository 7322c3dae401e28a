//! The overrides of libc's functions that change a file or make it durable. Their callers uphold libc's contracts, and
//! each override passes its arguments on unchanged or uses them as libc would.

use std::ffi::{CStr, OsStr};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use libc::{c_char, c_int, c_uint, c_void, iovec, off_t, off64_t};

use crate::interpose::{errno, overrides, result};
use crate::locks;
use crate::watch::{self, FileCall, Watched};

overrides! {
    fn write as real(fd: c_int, data: *const c_void, length: usize) -> isize {
        written(fd, None, 0, || real(fd, data, length))
    }

    fn writev as real(fd: c_int, buffers: *const iovec, count: c_int) -> isize {
        let count = written(fd, None, 0, || real(fd, buffers, count));
        #[cfg(feature = "process")]
        let count = crate::overrides::after_write(fd, count);
        count
    }

    fn pwrite as real(fd: c_int, data: *const c_void, length: usize, offset: off_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || real(fd, data, length, offset))
    }

    fn pwrite64 as real(fd: c_int, data: *const c_void, length: usize, offset: off64_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || real(fd, data, length, offset))
    }

    fn pwritev as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || real(fd, buffers, count, offset))
    }

    fn pwritev64 as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off64_t) -> isize {
        written(fd, offset.try_into().ok(), 0, || real(fd, buffers, count, offset))
    }

    fn pwritev2 as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off_t, flags: c_int) -> isize {
        written(fd, offset.try_into().ok(), flags, || real(fd, buffers, count, offset, flags))
    }

    fn pwritev64v2 as real(fd: c_int, buffers: *const iovec, count: c_int, offset: off64_t, flags: c_int) -> isize {
        written(fd, offset.try_into().ok(), flags, || real(fd, buffers, count, offset, flags))
    }

    fn ftruncate as real(fd: c_int, length: off_t) -> c_int {
        resized(fd, || real(fd, length))
    }

    fn ftruncate64 as real(fd: c_int, length: off64_t) -> c_int {
        resized(fd, || real(fd, length))
    }

    fn fsync as real(fd: c_int) -> c_int {
        watch::of_descriptor(fd).map_or_else(|| real(fd), |file| synced(&file, FileCall::Sync(&file.path, None)))
    }

    fn fdatasync as real(fd: c_int) -> c_int {
        watch::of_descriptor(fd).map_or_else(|| real(fd), |file| synced(&file, FileCall::Sync(&file.path, None)))
    }

    fn msync as real(address: *mut c_void, length: usize, flags: c_int) -> c_int {
        match (flags & libc::MS_SYNC != 0).then(|| watch::of_mapping(address as u64)).flatten() {
            // The kernel writes whole pages.
            Some((file, offset)) => {
                let page = libc::sysconf(libc::_SC_PAGESIZE) as u64;
                synced(&file, FileCall::Sync(&file.path, Some(offset..offset + (length as u64).next_multiple_of(page))))
            }
            None => real(address, length, flags),
        }
    }

    fn syncfs as real(fd: c_int) -> c_int {
        watch::of_descriptor(fd).map_or_else(|| real(fd), |file| synced(&file, FileCall::SyncAll))
    }

    fn sync as real() -> () {
        for directory in watch::all() {
            synced(&directory, FileCall::SyncAll);
        }
        real();
    }

    // `mode` is variadic; see `HAS_OVERRIDES`.
    fn open as real(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened(libc::AT_FDCWD, path, flags, || real(path, flags, mode))
    }

    fn open64 as real(path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened(libc::AT_FDCWD, path, flags, || real(path, flags, mode))
    }

    fn openat as real(at: c_int, path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened(at, path, flags, || real(at, path, flags, mode))
    }

    fn openat64 as real(at: c_int, path: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        opened(at, path, flags, || real(at, path, flags, mode))
    }

    fn mkdir as real(path: *const c_char, mode: libc::mode_t) -> c_int {
        named(libc::AT_FDCWD, path, || real(path, mode))
    }

    fn rename as real(from: *const c_char, to: *const c_char) -> c_int {
        named(libc::AT_FDCWD, to, || real(from, to))
    }

    fn renameat as real(from_at: c_int, from: *const c_char, at: c_int, to: *const c_char) -> c_int {
        named(at, to, || real(from_at, from, at, to))
    }

    fn link as real(from: *const c_char, to: *const c_char) -> c_int {
        named(libc::AT_FDCWD, to, || real(from, to))
    }

    fn linkat as real(from_at: c_int, from: *const c_char, at: c_int, to: *const c_char, flags: c_int) -> c_int {
        named(at, to, || real(from_at, from, at, to, flags))
    }

    fn unlink as real(path: *const c_char) -> c_int {
        named(libc::AT_FDCWD, path, || real(path))
    }

    fn unlinkat as real(at: c_int, path: *const c_char, flags: c_int) -> c_int {
        named(at, path, || real(at, path, flags))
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
        watch::forget(fd);
        #[cfg(feature = "process")]
        crate::overrides::before_close(fd);
        real(fd)
    }
}

/// `offset` is `None` for the descriptor's position, and `flags` are those of `pwritev2`.
fn written(fd: c_int, offset: Option<u64>, flags: c_int, real: impl Fn() -> isize) -> isize {
    let Some(file) = watch::of_written(fd) else { return real() };
    // SAFETY: these calls take no pointer.
    let (mode, position) =
        unsafe { (libc::fcntl(fd, libc::F_GETFL), libc::lseek(fd, 0, libc::SEEK_CUR)) };
    // `O_SYNC` includes the bit of `O_DSYNC`.
    let is_durable = mode & libc::O_DSYNC != 0 || flags & (libc::RWF_DSYNC | libc::RWF_SYNC) != 0;
    let is_append = mode & libc::O_APPEND != 0 || flags & libc::RWF_APPEND != 0;
    let end = is_append.then(|| file.path.metadata().map_or(0, |it| it.len()));
    let offset = end.or(offset).unwrap_or(position as u64);
    result(file.call(FileCall::Write { file: &file.path, offset, is_durable }, &|| outcome(real())))
}

fn resized(fd: c_int, real: impl Fn() -> c_int) -> c_int {
    let Some(file) = watch::of_written(fd) else { return real() };
    result(file.call(FileCall::Resize(&file.path), &|| outcome(real() as isize))) as c_int
}

/// The real disk is not synced, because only the watcher loses power.
fn synced(file: &Watched, call: FileCall<'_>) -> c_int {
    result(file.call(call, &|| Ok(0))) as c_int
}

/// # Safety
///
/// `path` is null or a C string.
unsafe fn opened(at: c_int, path: *const c_char, flags: c_int, real: impl Fn() -> c_int) -> c_int {
    if flags & (libc::O_CREAT | libc::O_TRUNC) == 0 {
        return real();
    }
    // SAFETY: the caller's promise.
    unsafe { named(at, path, real) }
}

/// # Safety
///
/// `path` is null or a C string.
unsafe fn named(at: c_int, path: *const c_char, real: impl Fn() -> c_int) -> c_int {
    if path.is_null() {
        return real();
    }
    // SAFETY: the caller's promise.
    let path = Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()));
    let directory =
        if path.is_absolute() { watch::of_path(path) } else { watch::of_descriptor(at) };
    let Some(directory) = directory else { return real() };
    result(directory.call(FileCall::Name, &|| outcome(real() as isize))) as c_int
}

fn outcome(returned: isize) -> Result<isize, c_int> {
    if returned < 0 { Err(errno()) } else { Ok(returned) }
}
