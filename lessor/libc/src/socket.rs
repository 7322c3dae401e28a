//! The TCP sockets of a process.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::os::fd::{AsRawFd as _, IntoRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, Weak};

use crate::options::TcpOptions;
use crate::process::{Call, Process, lock};
use crate::sys::{self, BUFFER_BYTES, Errno};
use crate::wire::{Options, Status, Wire, Wires};

const EPHEMERAL_PORTS: std::ops::Range<u16> = 49_152..u16::MAX;
/// Bytes that make a Unix socket look like a TCP socket that waits for its handshake. A Unix socket is not writable
/// while a quarter of its buffer is in use.
static FILLER: [u8; BUFFER_BYTES / 4 + 1] = [0; _];

#[derive(Default)]
pub(crate) struct Sockets {
    /// The open sockets, keyed by inode. Unlike a descriptor's number, the inode is shared by duplicates, and differs
    /// when the process reuses the number.
    open: BTreeMap<u64, Socket>,
    /// The number of duplicate descriptors of each socket, keyed by inode.
    duplicates: BTreeMap<u64, usize>,
    listeners: BTreeMap<SocketAddr, Weak<Queue>>,
    ports_used: usize,
}

struct Socket {
    local: SocketAddr,
    state: State,
    status: Arc<Mutex<Status>>,
}

enum State {
    New(Wire),
    Listening(Arc<Queue>),
    /// The socket is connected or connecting to this peer.
    Connected(SocketAddr),
}

struct Queue {
    /// Holds one byte for each connection, which makes the listener readable.
    signal: Wire,
    connections: Mutex<VecDeque<Accepted>>,
}

struct Accepted {
    near: UnixStream,
    peer: SocketAddr,
    status: Arc<Mutex<Status>>,
}

/// A connection that waits for its handshake.
pub struct Attempt {
    /// The port of the connecting socket.
    pub port: u16,
    wire: Wire,
}

/// The connections that a listener has not accepted yet.
#[derive(Clone)]
pub struct Backlog(Arc<Queue>, Arc<Wires>);

impl Attempt {
    /// Completes the handshake.
    #[must_use]
    pub fn succeed(self) -> Wire {
        (&self.wire.stream).read_exact(&mut vec![0; FILLER.len()]).expect("it was written");
        self.wire.wake_process();
        self.wire
    }

    /// Fails the handshake.
    pub fn fail(self, kind: ErrorKind) {
        self.wire.fail(kind);
    }

    /// Returns the options of the connecting socket.
    #[must_use]
    pub fn options(&self) -> Options {
        self.wire.options()
    }
}

impl Backlog {
    /// Whether the process still listens.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.is_open()
    }

    /// Adds a connection.
    ///
    /// # Errors
    ///
    /// If the backlog is full or closed, or the test program has too many open files.
    pub fn push(&self, peer: SocketAddr) -> io::Result<Wire> {
        let (wire, near) = self.1.open()?;
        (&self.0.signal.stream).write_all(&[0])?;
        lock(&wire.status).options = lock(&self.0.signal.status).options;
        lock(&self.0.connections).push_back(Accepted { near, peer, status: wire.status.clone() });
        wire.wake_process();
        Ok(wire)
    }
}

impl Queue {
    fn is_open(&self) -> bool {
        let read = (&self.signal.stream).read(&mut [0]);
        !self.signal.has_ended() && read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

impl Sockets {
    /// Whether a listener has this port, on an address that overlaps this one. IPv6's wildcard includes IPv4.
    fn is_in_use(&self, address: SocketAddr) -> bool {
        let covers = |all: &SocketAddr, one: &SocketAddr| {
            all.ip() == one.ip() || all.ip().is_unspecified() && (all.is_ipv6() || one.is_ipv4())
        };
        self.listeners.iter().any(|(bound, queue)| {
            bound.port() == address.port()
                && (covers(bound, &address) || covers(&address, bound))
                && queue.upgrade().is_some_and(|queue| queue.is_open())
        })
    }

    fn ephemeral_port(&mut self) -> u16 {
        self.ports_used += 1;
        EPHEMERAL_PORTS.cycle().nth(self.ports_used - 1).expect("it is endless")
    }
}

/// The socket calls. Most take the inode that [`find`](Self::find) returns for a descriptor of this process.
impl Process {
    pub(crate) fn find(&self, fd: RawFd) -> Option<u64> {
        sys::inode(fd).filter(|inode| lock(&self.sockets).open.contains_key(inode))
    }

    pub(crate) fn socket(&self, is_nonblocking: bool) -> Result<RawFd, Errno> {
        let (wire, near) = self.wires.open().map_err(|error| {
            if crate::is_out_of_descriptors(&error) {
                self.push(Call::OutOfDescriptors);
            }
            errno(error)
        })?;
        let local = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let status = wire.status.clone();
        self.add(near, is_nonblocking, Socket { local, state: State::New(wire), status })
    }

    pub(crate) fn bind(&self, inode: u64, mut address: SocketAddr) -> Result<(), Errno> {
        let mut sockets = lock(&self.sockets);
        let ip = address.ip();
        if !ip.is_unspecified() && !ip.is_loopback() && ip != self.settings.address {
            return Err(libc::EADDRNOTAVAIL);
        } else if sockets.is_in_use(address) {
            return Err(libc::EADDRINUSE);
        } else if address.port() == 0 {
            address.set_port(sockets.ephemeral_port());
        }
        sockets.open.get_mut(&inode).ok_or(libc::EBADF)?.local = address;
        Ok(())
    }

    pub(crate) fn listen(&self, inode: u64) -> Result<(), Errno> {
        let sockets = &mut *lock(&self.sockets);
        let (local, signal) = Self::take_new(sockets, inode, libc::EINVAL)?;
        let status = signal.status.clone();
        let queue = Arc::new(Queue { signal, connections: Mutex::default() });
        sockets.listeners.insert(local, Arc::downgrade(&queue));
        sockets
            .open
            .insert(inode, Socket { local, state: State::Listening(queue.clone()), status });
        self.push(Call::Listen(local, Backlog(queue, self.wires.clone())));
        Ok(())
    }

    pub(crate) fn accept(
        &self,
        (fd, inode): (RawFd, u64),
        is_nonblocking: bool,
    ) -> Result<(RawFd, SocketAddr), Errno> {
        self.require_nonblocking(fd, "accept")?;
        let (bound, next) = match lock(&self.sockets).open.get(&inode) {
            Some(Socket { local, state: State::Listening(queue), .. }) => {
                (*local, lock(&queue.connections).pop_front())
            }
            _ => return Err(libc::EINVAL),
        };
        let Accepted { near, peer, status } = next.ok_or(libc::EAGAIN)?;
        sys::discard_byte(fd);
        let local = if bound.ip().is_unspecified() {
            self.local_address(peer, bound.port())
        } else {
            bound
        };
        let socket = Socket { local, state: State::Connected(peer), status };
        Ok((self.add(near, is_nonblocking, socket)?, peer))
    }

    /// Starts to connect. `Ok` means that the attempt is in progress.
    pub(crate) fn connect(&self, (fd, inode): (RawFd, u64), peer: SocketAddr) -> Result<(), Errno> {
        self.require_nonblocking(fd, &format!("connect to {peer}"))?;
        let sockets = &mut *lock(&self.sockets);
        let (local, wire) = Self::take_new(sockets, inode, libc::EISCONN)?;
        sys::write(fd, &FILLER)?;
        let port = local.port();
        let status = wire.status.clone();
        self.push(Call::Connect(peer, Attempt { port, wire }));
        let local = self.local_address(peer, port);
        sockets.open.insert(inode, Socket { local, state: State::Connected(peer), status });
        Ok(())
    }

    pub(crate) fn duplicate(&self, inode: u64) {
        *lock(&self.sockets).duplicates.entry(inode).or_default() += 1;
    }

    /// Records the close of a descriptor. Returns whether it was the last descriptor of one of the process's sockets.
    pub(crate) fn close(&self, fd: RawFd) -> bool {
        // If `sockets` is locked, this module is closing a descriptor of its own.
        let (Some(inode), Ok(mut sockets)) = (sys::inode(fd), self.sockets.try_lock()) else {
            return false;
        };
        if let Some(count @ 1..) = sockets.duplicates.get_mut(&inode) {
            *count -= 1;
            return false;
        }
        let socket = sockets.open.remove(&inode);
        match &socket {
            Some(Socket { state: State::Listening(queue), .. }) => {
                for Accepted { near, status, .. } in lock(&queue.connections).drain(..) {
                    lock(&status).is_aborted = true;
                    let _ = near.shutdown(Shutdown::Both);
                }
            }
            Some(Socket { status, .. }) => {
                let mut status = lock(status);
                status.is_aborted = status.options.resets_on_close || sys::has_unread_bytes(fd);
            }
            None => {}
        }
        socket.is_some()
    }

    /// Returns a socket's local address and its peer's address.
    pub(crate) fn addresses(&self, inode: u64) -> (Option<SocketAddr>, Option<SocketAddr>) {
        match lock(&self.sockets).open.get(&inode) {
            Some(Socket { local, state: State::Connected(peer), .. }) => {
                (Some(*local), Some(*peer))
            }
            socket => (socket.map(|it| it.local), None),
        }
    }

    /// Takes the error that has ended a connection, or zero if there is none. Returns `None` if the descriptor is not
    /// one of the process's sockets.
    pub(crate) fn take_error(&self, fd: RawFd) -> Option<Errno> {
        // If `sockets` is locked, this module is using a descriptor of its own.
        let sockets = self.sockets.try_lock().ok()?;
        Some(std::mem::take(&mut lock(&sockets.open.get(&sys::inode(fd)?)?.status).error))
    }

    /// Returns an option's value, or `None` if the simulator ignores that option.
    pub(crate) fn option(&self, inode: u64, level: i32, name: i32) -> Option<i32> {
        lock(&lock(&self.sockets).open.get(&inode)?.status).options.value_mut(level, name).copied()
    }

    pub(crate) fn set_option(
        &self,
        inode: u64,
        level: i32,
        name: i32,
        value: i32,
    ) -> Result<(), Errno> {
        if !TcpOptions::is_valid(level, name, value) {
            return Err(libc::EINVAL);
        }
        let sockets = lock(&self.sockets);
        let Status { options, watcher, .. } =
            &mut *lock(&sockets.open.get(&inode).ok_or(libc::EBADF)?.status);
        if let Some(option) = options.value_mut(level, name) {
            *option = value;
            watcher.iter().for_each(std::task::Waker::wake_by_ref);
        }
        Ok(())
    }

    pub(crate) fn set_linger(&self, inode: u64, linger: libc::linger) {
        if let Some(socket) = lock(&self.sockets).open.get(&inode) {
            lock(&socket.status).options.resets_on_close =
                linger.l_onoff != 0 && linger.l_linger == 0;
        }
    }

    fn add(&self, near: UnixStream, is_nonblocking: bool, socket: Socket) -> Result<RawFd, Errno> {
        near.set_nonblocking(is_nonblocking).map_err(errno)?;
        lock(&self.sockets).open.insert(sys::inode(near.as_raw_fd()).ok_or(libc::EBADF)?, socket);
        Ok(near.into_raw_fd())
    }

    /// Removes a socket that is neither connected nor listening, and binds it if the process has not.
    fn take_new(
        sockets: &mut Sockets,
        inode: u64,
        error: Errno,
    ) -> Result<(SocketAddr, Wire), Errno> {
        match sockets.open.remove(&inode).ok_or(libc::EBADF)? {
            Socket { mut local, state: State::New(wire), .. } => {
                if local.port() == 0 {
                    local.set_port(sockets.ephemeral_port());
                }
                Ok((local, wire))
            }
            socket => {
                sockets.open.insert(inode, socket);
                Err(error)
            }
        }
    }

    fn local_address(&self, peer: SocketAddr, port: u16) -> SocketAddr {
        let is_local = peer.ip().is_loopback();
        SocketAddr::new(if is_local { peer.ip() } else { self.settings.address.into() }, port)
    }

    /// Rejects a blocking socket, because nothing else runs while a process blocks in a call.
    fn require_nonblocking(&self, fd: RawFd, what: &str) -> Result<(), Errno> {
        if sys::is_nonblocking(fd) { Ok(()) } else { Err(self.refuse_to_block(what)) }
    }

    pub(crate) fn refuse_to_block(&self, what: &str) -> Errno {
        let why = "a blocking socket cannot be simulated; use `tokio::net` instead of `std::net`";
        self.push(Call::Refused(format!("cannot {what}: {why}")));
        libc::EOPNOTSUPP
    }
}

fn errno(error: io::Error) -> Errno {
    error.raw_os_error().unwrap_or(libc::EIO)
}
