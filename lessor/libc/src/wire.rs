//! The simulator's end of a socket.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use libc::{POLLIN, POLLOUT};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::options::{TcpOptions, Timeouts};
use crate::process::lock;
use crate::sys::{self, Errno};

/// Reads what a process has written to a socket, and writes what it will read. It needs no runtime.
pub struct Wire {
    number: u64,
    pub(crate) stream: UnixStream,
    pub(crate) status: Arc<Mutex<Status>>,
    wires: Arc<Wires>,
    /// Whether the process has been sent the end of the stream.
    is_shut_down: bool,
}

/// The state that both ends of a socket share.
#[derive(Default)]
pub(crate) struct Status {
    /// The error that has ended the connection or the attempt. It is cleared once the process has seen it.
    pub(crate) error: Errno,
    /// The process has closed the socket with unread bytes or without lingering, which resets a connection.
    pub(crate) is_aborted: bool,
    pub(crate) options: TcpOptions,
    /// Woken when the options change.
    pub(crate) watcher: Option<Waker>,
}

/// The options of a [`Wire`]'s socket, which the process may change at any time.
pub struct Options(Arc<Mutex<Status>>);

impl Options {
    /// `TCP_USER_TIMEOUT`, which also limits a handshake.
    #[must_use]
    pub fn user_timeout(&self) -> Option<std::time::Duration> {
        lock(&self.0).options.timeouts().user
    }

    /// Returns the current timeouts. The task is woken when they change.
    #[must_use]
    pub fn timeouts(&self, cx: &Context<'_>) -> Timeouts {
        let mut status = lock(&self.0);
        status.watcher.get_or_insert_with(|| cx.waker().clone());
        status.options.timeouts()
    }
}

/// The wires of one process.
pub(crate) struct Wires {
    process: Waker,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    count: u64,
    /// The waiting tasks, keyed by wire and event. Descriptor numbers depend on other threads, so they must not decide
    /// the order.
    waiting: BTreeMap<(u64, i16), (RawFd, Waker)>,
    has_ended: bool,
}

impl Wires {
    pub(crate) fn new(process: Waker) -> Self {
        Self { process, state: Mutex::default() }
    }

    /// Opens a socket pair. Returns the simulator's end, and the process's end, which is in blocking mode.
    pub(crate) fn open(self: &Arc<Self>) -> io::Result<(Wire, UnixStream)> {
        let (stream, near) = sys::socket_pair()?;
        stream.set_nonblocking(true)?;
        let mut state = lock(&self.state);
        state.count += 1;
        Ok((
            Wire {
                number: state.count,
                stream,
                status: Arc::default(),
                wires: self.clone(),
                is_shut_down: false,
            },
            near,
        ))
    }

    pub(crate) fn wake_ready(&self) {
        let waiting = &mut lock(&self.state).waiting;
        if !waiting.is_empty() {
            let mut ready = sys::poll(waiting.iter().map(|((_, event), (fd, _))| (*fd, *event)));
            let woken = waiting.extract_if(.., |_, _| ready.next() == Some(true));
            woken.for_each(|(_, (_, waker))| waker.wake());
        }
    }

    pub(crate) fn end(&self) {
        let mut state = lock(&self.state);
        state.has_ended = true;
        std::mem::take(&mut state.waiting).into_values().for_each(|(_, waker)| waker.wake());
    }
}

impl Wire {
    /// Returns the options of the process's socket.
    #[must_use]
    pub fn options(&self) -> Options {
        Options(self.status.clone())
    }

    /// Whether the process has reset the connection.
    #[must_use]
    pub fn is_aborted(&self) -> bool {
        lock(&self.status).is_aborted
    }

    /// Ends the connection. The process gets this error, unless the stream has ended before.
    pub fn fail(self, kind: ErrorKind) {
        if !self.is_shut_down {
            lock(&self.status).error = match kind {
                ErrorKind::ConnectionRefused => libc::ECONNREFUSED,
                ErrorKind::NetworkUnreachable => libc::ENETUNREACH,
                ErrorKind::TimedOut => libc::ETIMEDOUT,
                _ => libc::ECONNRESET,
            };
        }
    }

    pub(crate) fn wake_process(&self) {
        self.wires.process.wake_by_ref();
    }

    pub(crate) fn has_ended(&self) -> bool {
        lock(&self.wires.state).has_ended
    }

    fn complete<T>(
        &self,
        cx: &Context<'_>,
        event: i16,
        result: io::Result<T>,
    ) -> Poll<io::Result<T>> {
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            let waiter = (self.stream.as_raw_fd(), cx.waker().clone());
            lock(&self.wires.state).waiting.insert((self.number, event), waiter);
            return Poll::Pending;
        }
        self.wake_process();
        Poll::Ready(result)
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let result = match (&self.stream).read(buffer.initialize_unfilled()) {
            // An ended process's sockets are closed, whether or not its tasks have been dropped yet.
            Err(_) if self.has_ended() => Ok(0),
            // Ignore the kernel's own reset: a new child process may hold a copy of the descriptor, and so delay it.
            Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(0),
            result => result,
        };
        let is_reset = matches!(result, Ok(0)) && self.is_aborted();
        let result = if is_reset { Err(ErrorKind::ConnectionReset.into()) } else { result };
        self.complete(cx, POLLIN, result).map_ok(|count| buffer.advance(count))
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.has_ended() {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        self.complete(cx, POLLOUT, (&self.stream).write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.is_shut_down = true;
        self.complete(cx, POLLOUT, self.stream.shutdown(Shutdown::Write))
    }
}

impl Drop for Wire {
    fn drop(&mut self) {
        // Shut down explicitly, like the `close` override: a child process may hold a copy of the descriptor.
        let _ = self.stream.shutdown(Shutdown::Both);
        lock(&self.wires.state).waiting.retain(|(number, _), _| *number != self.number);
        self.wake_process();
    }
}
