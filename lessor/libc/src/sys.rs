//! Safe wrappers of the system calls that std does not offer for a raw descriptor.

use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use libc::c_int;

pub(crate) use crate::interpose::Errno;

/// The buffer size for each direction of a socket. It is below Linux's default limit, so that all machines grant it.
pub(crate) const BUFFER_BYTES: usize = 128 << 10;

pub(crate) fn socket_pair() -> io::Result<(UnixStream, UnixStream)> {
    let (one, other) = UnixStream::pair()?;
    // Linux doubles the requested size.
    let size = (BUFFER_BYTES / 2) as c_int;
    for end in [&one, &other] {
        let fd = end.as_raw_fd();
        let value = (&raw const size).cast();
        // SAFETY: the value has that length. The override forwards, since no process has this socket yet.
        if unsafe { libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_SNDBUF, value, 4) } < 0 {
            return Err(io::Error::last_os_error());
        }
    }
    Ok((one, other))
}

/// Turns off the randomisation of a child's addresses, with which ahash and others seed their hashes. A container may
/// forbid that, and then nothing changes.
#[expect(clippy::disallowed_methods, reason = "this runs before the simulation's process starts")]
pub fn fix_addresses(command: &mut Command) {
    // glibc's cache hands a thread the blocks that it has freed, also those from the arena of another thread, whose
    // layout depends on the scheduler. Without the cache a thread allocates only in its own arena. It gets one only
    // below the limit on arenas, which `MALLOC_ARENA_MAX` may have lowered. Later tunables win.
    let mut tunables =
        std::ffi::OsString::from("glibc.malloc.tcache_count=0:glibc.malloc.arena_max=64");
    if let Some(own) = std::env::var_os("GLIBC_TUNABLES").filter(|own| !own.is_empty()) {
        tunables.push(":");
        tunables.push(own);
    }
    command.env("GLIBC_TUNABLES", tunables);
    // SAFETY: the closure makes one system call, which takes no pointer.
    unsafe {
        command.pre_exec(|| {
            libc::personality(libc::ADDR_NO_RANDOMIZE as _);
            Ok(())
        });
    }
}

/// Whether this process ignores a signal.
#[must_use]
pub fn is_ignored(signal: c_int) -> bool {
    let mut action = MaybeUninit::<libc::sigaction>::uninit();
    // SAFETY: without a new action the call changes nothing, and it fills the buffer if it succeeds.
    unsafe {
        libc::sigaction(signal, std::ptr::null(), action.as_mut_ptr()) == 0
            && action.assume_init().sa_sigaction == libc::SIG_IGN
    }
}

/// Whether the system allows [`fix_addresses`] to turn the randomisation off. Docker's default seccomp profile does not.
#[must_use]
pub fn can_fix_addresses() -> bool {
    // SAFETY: these calls take no pointer. They affect only this thread, and the second undoes the first.
    unsafe {
        let previous = libc::personality(libc::ADDR_NO_RANDOMIZE as _);
        previous >= 0 && libc::personality(previous as _) >= 0
    }
}

/// Raises the soft limit of open files towards the hard one, if it is below `count`. Returns whether that is enough.
pub(crate) fn allow_open_files(count: u64) -> bool {
    let mut limit = libc::rlimit64 { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: both calls get a pointer to that structure.
    unsafe {
        if libc::getrlimit64(libc::RLIMIT_NOFILE, &raw mut limit) < 0 || limit.rlim_cur >= count {
            return true;
        }
        limit.rlim_cur = limit.rlim_max.min(2 * count);
        libc::setrlimit64(libc::RLIMIT_NOFILE, &raw const limit) == 0 && limit.rlim_cur >= count
    }
}

pub(crate) fn has_unread_bytes(fd: RawFd) -> bool {
    let mut count: c_int = 0;
    // SAFETY: this request writes one integer.
    unsafe { libc::ioctl(fd, libc::FIONREAD, &raw mut count) == 0 && count > 0 }
}

/// Returns the descriptor's inode, or `None` if it is not a socket.
pub(crate) fn inode(fd: RawFd) -> Option<u64> {
    let mut status = MaybeUninit::<libc::stat64>::uninit();
    // SAFETY: `fstat64` fills the buffer if it returns 0.
    let status =
        unsafe { (libc::fstat64(fd, status.as_mut_ptr()) == 0).then(|| status.assume_init()) }?;
    (status.st_mode & libc::S_IFMT == libc::S_IFSOCK).then_some(status.st_ino)
}

pub(crate) fn is_nonblocking(fd: RawFd) -> bool {
    // SAFETY: this command takes no pointer.
    unsafe { libc::fcntl(fd, libc::F_GETFL) & libc::O_NONBLOCK != 0 }
}

pub(crate) fn write(fd: RawFd, bytes: &[u8]) -> Result<(), Errno> {
    // SAFETY: the pointer and the length are those of a slice.
    let written = unsafe { libc::write(fd, bytes.as_ptr().cast(), bytes.len()) };
    if usize::try_from(written) == Ok(bytes.len()) { Ok(()) } else { Err(libc::ENOBUFS) }
}

pub(crate) fn discard_byte(fd: RawFd) {
    // SAFETY: the buffer has one byte.
    unsafe { libc::read(fd, [0_u8].as_mut_ptr().cast(), 1) };
}

/// Returns whether each descriptor is ready for its event, or closed. Does not block.
pub(crate) fn poll(events: impl Iterator<Item = (RawFd, i16)>) -> std::vec::IntoIter<bool> {
    let mut fds =
        Vec::from_iter(events.map(|(fd, events)| libc::pollfd { fd, events, revents: 0 }));
    // SAFETY: the pointer and the length are those of the vector.
    while unsafe { libc::poll(fds.as_mut_ptr(), fds.len() as _, 0) } < 0
        && io::Error::last_os_error().kind() == io::ErrorKind::Interrupted
    {}
    Vec::from_iter(fds.iter().map(|fd| fd.revents != 0)).into_iter()
}
