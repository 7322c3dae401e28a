//! The functions that override libc's. Their callers uphold libc's contracts, and each override passes its arguments on
//! unchanged or uses them as libc would.

use std::ffi::{CStr, CString};
use std::io::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::{mem, ptr};

use libc::{
    addrinfo, c_char, c_int, c_long, c_void, sockaddr, sockaddr_in, sockaddr_in6, socklen_t,
};

use crate::interpose::{errno, overrides, result};
use crate::process::{Call, Process, draw_outside_process, is_run, lock, may_start_thread};
use crate::sys::Errno;

overrides! {
    fn socket as real(domain: c_int, kind: c_int, protocol: c_int) -> c_int {
        let Some(process) = Process::current() else { return real(domain, kind, protocol) };
        let is_stream = kind & !(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC) == libc::SOCK_STREAM;
        if is_stream && matches!(domain, libc::AF_INET | libc::AF_INET6) {
            return result(process.socket(kind & libc::SOCK_NONBLOCK != 0));
        }
        let what = if domain == libc::AF_UNIX { "a Unix socket" } else { "a UDP or raw socket" };
        process.push(Call::Refused(format!("cannot open {what}: only TCP is simulated; use that, or `Client::try_call`")));
        result(Err(libc::EAFNOSUPPORT))
    }

    fn connect as real(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
        let Some(process) = Process::current() else { return real(fd, address, length) };
        let Some(inode) = process.find(fd) else {
            process.push(Call::Refused("cannot connect a socket that was opened outside the client".into()));
            return result(Err(libc::ENETUNREACH));
        };
        let started = read_address(address, length).and_then(|peer| process.connect((fd, inode), peer));
        result(started.and(Err(libc::EINPROGRESS)))
    }

    fn bind as real(fd: c_int, address: *const sockaddr, length: socklen_t) -> c_int {
        let Some((process, inode)) = simulated(fd) else { return real(fd, address, length) };
        result(read_address(address, length).and_then(|own| process.bind(inode, own)).map(|()| 0))
    }

    fn listen as real(fd: c_int, backlog: c_int) -> c_int {
        let Some((process, inode)) = simulated(fd) else { return real(fd, backlog) };
        result(process.listen(inode).map(|()| 0))
    }

    fn accept4 as real(fd: c_int, address: *mut sockaddr, length: *mut socklen_t, flags: c_int) -> c_int {
        let Some((process, inode)) = simulated(fd) else { return real(fd, address, length, flags) };
        let accepted = process.accept((fd, inode), flags & libc::SOCK_NONBLOCK != 0);
        result(accepted.and_then(|(fd, peer)| write_address(Some(peer), address, length).map(|_| fd)))
    }

    fn getsockname as real(fd: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let Some((process, inode)) = simulated(fd) else { return real(fd, address, length) };
        result(write_address(process.addresses(inode).0, address, length))
    }

    fn getpeername as real(fd: c_int, address: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let Some((process, inode)) = simulated(fd) else { return real(fd, address, length) };
        result(write_address(process.addresses(inode).1, address, length))
    }

    fn getsockopt as real(fd: c_int, level: c_int, name: c_int, value: *mut c_void, length: *mut socklen_t) -> c_int {
        let Some((process, inode)) = simulated(fd) else { return real(fd, level, name, value, length) };
        let is_error = (level, name) == (libc::SOL_SOCKET, libc::SO_ERROR);
        match if is_error { process.take_error(fd) } else { process.option(inode, level, name) } {
            None if level == libc::SOL_SOCKET => real(fd, level, name, value, length),
            option => write_value(option.unwrap_or_default(), value.cast(), length),
        }
    }

    fn setsockopt as real(fd: c_int, level: c_int, name: c_int, value: *const c_void, length: socklen_t) -> c_int {
        let Some((process, inode)) = simulated(fd) else { return real(fd, level, name, value, length) };
        if value.is_null() || (length as usize) < size_of::<c_int>() {
            return 0;
        }
        if (level, name) == (libc::SOL_SOCKET, libc::SO_LINGER) {
            // The kernel checks the length, and keeps the value for `getsockopt`.
            let result = real(fd, level, name, value, length);
            if result == 0 {
                process.set_linger(inode, value.cast::<libc::linger>().read_unaligned());
            }
            return result;
        }
        result(process.set_option(inode, level, name, value.cast::<c_int>().read_unaligned()).map(|()| 0))
    }

    fn recv as real(fd: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize {
        let count = real(fd, buffer, length, flags);
        if length == 0 { count } else { after_read(fd, count) }
    }

    fn readv as real(fd: c_int, buffers: *const libc::iovec, length: c_int) -> isize {
        after_read(fd, real(fd, buffers, length))
    }

    fn send as real(fd: c_int, buffer: *const c_void, length: usize, flags: c_int) -> isize {
        after_write(fd, real(fd, buffer, length, flags))
    }

    // std's `connect_timeout` waits here.
    fn poll as real(fds: *mut libc::pollfd, length: libc::nfds_t, timeout: c_int) -> c_int {
        let has_socket = |process: &Arc<Process>| (0..length as usize).any(|at| process.find((*fds.add(at)).fd).is_some());
        let Some(process) = Process::current().filter(|process| timeout != 0 && has_socket(process)) else {
            return real(fds, length, timeout);
        };
        match real(fds, length, 0) {
            0 => result(Err(process.refuse_to_block("wait for a socket"))),
            ready => ready,
        }
    }

    // madsim overrides `gethostname`, which returns the name of its node.
    fn uname as real(names: *mut libc::utsname) -> c_int {
        let result = real(names);
        if let (0, Some(process)) = (result, Process::current()) {
            let field = &mut (*names).nodename;
            let name = process.settings.host_name.bytes().take(field.len() - 1).chain([0]);
            field.iter_mut().zip(name).for_each(|(to, byte)| *to = byte as c_char);
        }
        result
    }

    fn getpid as real() -> libc::pid_t {
        Process::current().and_then(|process| process.settings.process_id).unwrap_or_else(|| real())
    }

    fn fcntl as real(fd: c_int, command: c_int, argument: c_long) -> c_int {
        let result = real(fd, command, argument);
        if matches!(command, libc::F_DUPFD | libc::F_DUPFD_CLOEXEC)
            && result >= 0
            && let Some((process, inode)) = simulated(fd)
        {
            process.duplicate(inode);
        }
        result
    }

    fn getaddrinfo as real(name: *const c_char, service: *const c_char, hints: *const addrinfo, found: *mut *mut addrinfo) -> c_int {
        let Some(process) = Process::current().filter(|_| !name.is_null()) else {
            return real(name, service, hints, found);
        };
        let Some(address) = process.resolve(&CStr::from_ptr(name).to_string_lossy()) else {
            return libc::EAI_NONAME;
        };
        // libc must allocate the result, because `freeaddrinfo` frees it. A numeric host causes no lookup.
        let hints = addrinfo { ai_flags: libc::AI_NUMERICHOST, ..hints.as_ref().copied().unwrap_or(mem::zeroed()) };
        real(CString::new(address.to_string()).unwrap_or_default().as_ptr(), service, &raw const hints, found)
    }

    // Linux passes variadic integers as it does fixed ones. getrandom 0.2, and so rand 0.8, call `syscall`.
    fn syscall as real(number: c_long, a: c_long, b: c_long, c: c_long, d: c_long, e: c_long, f: c_long) -> c_long {
        if number == libc::SYS_getrandom && Process::current().is_some() {
            return libc::getrandom(a as _, b as _, c as _) as _;
        }
        if number == libc::SYS_getrandom && is_run() {
            (0..b).for_each(|offset| ((a + offset) as *mut u8).write(draw_outside_process()));
            return b;
        }
        real(number, a, b, c, d, e, f)
    }

    // rand 0.8 passes one counter as all three handlers, and reseeds every thread's generator once that has changed. A
    // fork in any other test would then change the runs in progress. Later versions of rand have no such handler.
    fn __register_atfork as real(prepare: *mut c_void, parent: *mut c_void, child: *mut c_void, library: *mut c_void) -> c_int {
        if prepare == parent && parent == child { 0 } else { real(prepare, parent, child, library) }
    }

    fn sigaction as real(signal: c_int, new: *const libc::sigaction, old: *mut libc::sigaction) -> c_int {
        let (Some(process), Some(action)) = (Process::current(), new.as_ref()) else {
            return real(signal, new, old);
        };
        // A crash must still end the test program.
        if [libc::SIG_DFL, libc::SIG_IGN].contains(&action.sa_sigaction) {
            return real(signal, new, old);
        }
        if signal == libc::SIGTERM {
            *lock(&SIGTERM_HANDLER) = Some(action.sa_sigaction);
            process.push(Call::CatchSigterm);
        }
        real(signal, ptr::null(), old)
    }

    fn pthread_create as real(thread: *mut c_void, attributes: *const c_void, start: *const c_void, argument: *mut c_void) -> c_int {
        if may_start_thread() { real(thread, attributes, start, argument) } else { libc::EPERM }
    }

    // std has begun to shut down, and would block a second exit for ever, so the remaining tests cannot run.
    fn exit as real(code: c_int) -> ! {
        match Process::current() {
            Some(process) => (process.settings.on_exit)(code),
            None if !is_run() => real(code),
            // libtest's captured output would be lost.
            None => drop(writeln!(
                std::io::stderr(),
                "\n`process::exit({code})` was called during a simulation, outside any client's tasks. It ends all \
                 tests of this program, so they fail. Return or panic instead"
            )),
        }
        libc::_exit(TEST_FAILED)
    }
}

/// libtest's exit code for a failed test.
const TEST_FAILED: c_int = 101;

static SIGTERM_HANDLER: Mutex<Option<libc::sighandler_t>> = Mutex::new(None);

/// Calls the handler that a process has installed for SIGTERM, if any. The whole test program has only one.
pub fn raise_sigterm() {
    type Handler = unsafe extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);
    let Some(handler) = *lock(&SIGTERM_HANDLER) else { return };
    // SAFETY: a signal handler may run at any time, and the kernel passes three arguments also to one that takes fewer.
    unsafe {
        let mut info: libc::siginfo_t = mem::zeroed();
        info.si_signo = libc::SIGTERM;
        mem::transmute::<libc::sighandler_t, Handler>(handler)(
            libc::SIGTERM,
            &raw mut info,
            ptr::null_mut(),
        );
    }
}

fn simulated(fd: c_int) -> Option<(Arc<Process>, u64)> {
    let process = Process::current()?;
    process.find(fd).map(|inode| (process, inode))
}

/// Replaces the end of the stream with the connection's error, if any, because a Unix socket cannot fail as TCP does.
fn after_read(fd: c_int, count: isize) -> isize {
    match (count == 0 || count < 0 && errno() == libc::ECONNRESET).then(|| take_error(fd)).flatten()
    {
        None => count,
        Some(0) => 0,
        Some(error) => result(Err(error)),
    }
}

pub(crate) fn before_close(fd: c_int) {
    if Process::current().is_some_and(|process| process.close(fd)) {
        // A child that another thread is starting may hold a copy of the descriptor, and so delay its close.
        // SAFETY: the call takes no pointer.
        unsafe { libc::shutdown(fd, libc::SHUT_RDWR) };
    }
}

pub(crate) fn after_write(fd: c_int, count: isize) -> isize {
    let has_ended = count < 0 && [libc::EPIPE, libc::ECONNRESET].contains(&errno());
    match has_ended.then(|| take_error(fd)).flatten() {
        None => count,
        Some(0) => result(Err(libc::EPIPE)),
        Some(error) => result(Err(error)),
    }
}

fn take_error(fd: c_int) -> Option<Errno> {
    Process::current()?.take_error(fd)
}

/// Reads a socket address. `address` must point to `length` bytes.
unsafe fn read_address(address: *const sockaddr, length: socklen_t) -> Result<SocketAddr, Errno> {
    let has = |size| !address.is_null() && length as usize >= size;
    // SAFETY: each read is within the length.
    unsafe {
        let family = has(size_of::<sockaddr>()).then(|| address.read_unaligned().sa_family.into());
        let (ip, port) = match family {
            Some(libc::AF_INET) => {
                let it = address.cast::<sockaddr_in>().read_unaligned();
                (IpAddr::from(it.sin_addr.s_addr.to_ne_bytes()), it.sin_port)
            }
            Some(libc::AF_INET6) if has(size_of::<sockaddr_in6>()) => {
                let it = address.cast::<sockaddr_in6>().read_unaligned();
                (IpAddr::from(it.sin6_addr.s6_addr).to_canonical(), it.sin6_port)
            }
            _ => return Err(libc::EAFNOSUPPORT),
        };
        Ok(SocketAddr::new(ip, u16::from_be(port)))
    }
}

/// Writes a socket address, with the same contract as [`write_value`].
unsafe fn write_address(
    address: Option<SocketAddr>,
    to: *mut sockaddr,
    length: *mut socklen_t,
) -> Result<c_int, Errno> {
    let address = address.ok_or(libc::ENOTCONN)?;
    // SAFETY: the pointers are the caller's, and zeros are a valid address.
    Ok(unsafe {
        match address.ip() {
            IpAddr::V4(ip) => {
                let mut it: sockaddr_in = mem::zeroed();
                it.sin_family = libc::AF_INET as _;
                it.sin_port = address.port().to_be();
                it.sin_addr.s_addr = u32::from_ne_bytes(ip.octets());
                write_value(it, to.cast(), length)
            }
            IpAddr::V6(ip) => {
                let mut it: sockaddr_in6 = mem::zeroed();
                it.sin6_family = libc::AF_INET6 as _;
                it.sin6_port = address.port().to_be();
                it.sin6_addr.s6_addr = ip.octets();
                write_value(it, to.cast(), length)
            }
        }
    })
}

/// Copies as much of `value` as fits, stores its full size in `length`, and returns 0. Unless `to` is null, it must
/// point to `*length` bytes.
unsafe fn write_value<T>(value: T, to: *mut u8, length: *mut socklen_t) -> c_int {
    if !to.is_null() && !length.is_null() {
        // SAFETY: the copy is within both sizes.
        unsafe {
            ptr::copy_nonoverlapping(
                (&raw const value).cast(),
                to,
                size_of::<T>().min(*length as usize),
            );
            *length = size_of::<T>() as socklen_t;
        }
    }
    0
}
