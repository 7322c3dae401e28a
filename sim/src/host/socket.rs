//! A simulated TCP connection, as tokio's I/O traits.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::time::WakerSlot;
use super::{Shared, lock};
use crate::world::{Endpoint, Pipe, Readable, Route, Written};

pub(super) struct Socket {
    shared: Shared,
    incoming: Arc<Mutex<Direction>>,
    outgoing: Arc<Mutex<Direction>>,
    /// Held by an accepted connection, so that its listener can count those that are open.
    descriptor: Option<Arc<()>>,
    idle: Option<IdleTimeout>,
    decoding: Option<Decoding>,
}

/// Sees the bytes at a client's end of a connection.
pub trait Decoder: Send {
    /// The client is about to send these bytes.
    fn handle_sent(&mut self, bytes: &[u8]);
    /// These bytes have reached the client's socket.
    fn handle_received(&mut self, bytes: &[u8]);
    /// Nothing more reaches the client. Only the first call counts.
    fn handle_end(&mut self, end: ConnectionEnd);
}

/// How a client's connection has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ConnectionEnd {
    /// The client has closed the connection.
    Closed,
    /// The peer has closed the connection.
    ClosedByPeer,
    /// The connection was reset.
    Reset,
    /// The client's kernel has timed the connection out.
    TimedOut,
}

struct Decoding {
    decoder: Box<dyn Decoder>,
    /// How many bytes the decoder has seen that the pipe has not accepted yet. The writer will offer them again.
    ahead: usize,
}

/// The network path from one end of a connection to the other.
#[derive(Clone)]
pub(super) struct Link {
    shared: Shared,
    outgoing: Arc<Mutex<Direction>>,
}

impl Link {
    pub(super) fn route(&self) -> Route {
        let outgoing = lock(&self.outgoing);
        self.shared.world().route_of(&outgoing.pipe)
    }
}

/// Fails a read once nothing has arrived for a while.
struct IdleTimeout {
    limit: Duration,
    last_arrival: Duration,
    /// When a timer wakes the reader.
    armed: Duration,
}

struct Direction {
    pipe: Pipe,
    reader: Waiter,
    writer: Waiter,
}

#[derive(Default)]
struct Waiter {
    slot: Arc<WakerSlot>,
    /// When a timer wakes the waiting task.
    armed: Duration,
}

impl Socket {
    /// Repeats a SYN until the other machine responds, which it does only while it `has_address`.
    pub(super) async fn handshake(
        shared: &Shared,
        from: Endpoint,
        to: Endpoint,
        has_address: impl Fn() -> bool,
    ) {
        loop {
            match shared.update(|world| world.send_syn(from, to)) {
                Some(round_trip) if has_address() => return shared.time.sleep(round_trip).await,
                _ => shared.time.sleep(SYN_TIMEOUT).await,
            }
        }
    }

    /// Creates a connection, and returns its ends at `from` and at `to`.
    pub(super) fn pair(shared: &Shared, from: Endpoint, to: Endpoint) -> [Self; 2] {
        let [there, back] = [(from, to, true), (to, from, false)].map(|(from, to, dials)| {
            let pipe = Pipe::new(shared.now(), from, to, dials);
            Arc::new(Mutex::new(Direction {
                pipe,
                reader: Waiter::default(),
                writer: Waiter::default(),
            }))
        });
        [(back.clone(), there.clone()), (there, back)].map(|(incoming, outgoing)| Self {
            shared: shared.clone(),
            incoming,
            outgoing,
            descriptor: None,
            idle: None,
            decoding: None,
        })
    }

    pub(super) fn counted_by(mut self, open: &Arc<()>) -> Self {
        self.descriptor = Some(open.clone());
        self
    }

    pub(super) fn with_idle_timeout(mut self, limit: Duration) -> Self {
        self.idle =
            Some(IdleTimeout { limit, last_arrival: self.shared.now(), armed: Duration::ZERO });
        self
    }

    pub(super) fn with_decoder(mut self, decoder: Box<dyn Decoder>) -> Self {
        self.decoding = Some(Decoding { decoder, ahead: 0 });
        self
    }

    pub(super) fn link(&self) -> Link {
        Link { shared: self.shared.clone(), outgoing: self.outgoing.clone() }
    }

    /// Ends the connection with an RST.
    #[cfg(all(tokio_unstable, target_os = "linux"))]
    pub(super) fn abort(mut self, end: ConnectionEnd) {
        self.report_end(end);
        self.close();
        lock(&self.outgoing).pipe.abort();
    }

    fn report_end(&mut self, end: ConnectionEnd) {
        if let Some(mut decoding) = self.decoding.take() {
            decoding.decoder.handle_end(end);
        }
    }

    /// Marks the socket as a custom host's, whose protocol the simulator cannot decode.
    #[cfg(all(tokio_unstable, target_os = "linux"))]
    pub(super) fn of_custom_host(self) -> Self {
        lock(&self.incoming).pipe.set_opaque();
        self
    }

    #[cfg(all(tokio_unstable, target_os = "linux"))]
    pub(super) fn peer(&self) -> Endpoint {
        lock(&self.incoming).pipe.ends().0
    }

    /// The wakers of the tasks that wait to read and to write.
    pub(super) fn wakers(&self) -> [Weak<WakerSlot>; 2] {
        [&lock(&self.incoming).reader.slot, &lock(&self.outgoing).writer.slot].map(Arc::downgrade)
    }

    fn close(&self) {
        let outgoing = &mut *lock(&self.outgoing);
        let mut world = self.shared.world();
        if !world.has_ended() {
            world.close_stream(&mut outgoing.pipe);
            outgoing.reader.wake_at(&self.shared, outgoing.pipe.next_arrival());
        }
    }

    /// Ends the opposite direction with an RST, if bytes were sent to a reader that is gone.
    fn reset_if_rejected(&self, sent: &Pipe, back: &Mutex<Direction>) {
        if let Some(at) = sent.rejected_at() {
            let back = &mut *lock(back);
            back.pipe.reset(at);
            back.reader.wake_at(&self.shared, back.pipe.next_arrival());
        }
    }
}

impl Waiter {
    /// Sets a timer unless one is pending. Segments arrive in order, so a pending timer is never too late.
    fn wake_at(&mut self, shared: &Shared, at: Option<Duration>) {
        if let Some(at) = at
            && self.armed <= shared.now()
        {
            self.armed = at;
            shared.time.wake_at(at, &self.slot);
        }
    }
}

impl IdleTimeout {
    fn poll_expired(&mut self, shared: &Shared, reader: &Waiter) -> Poll<io::Result<()>> {
        let deadline = self.last_arrival + self.limit;
        if deadline <= shared.now() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        if self.armed <= shared.now() {
            self.armed = deadline;
            shared.time.wake_at(deadline, &reader.slot);
        }
        Poll::Pending
    }
}

/// The pipes, without the decoder.
impl Socket {
    fn poll_pipe(&mut self, cx: &Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { shared, incoming, idle, .. } = self;
        let incoming = &mut *lock(incoming);
        match shared.world().read_stream(&mut incoming.pipe) {
            Readable::Bytes(bytes) => {
                if let Some(idle) = idle {
                    idle.last_arrival = shared.now();
                }
                let count = bytes.len().min(buffer.remaining());
                buffer.put_slice(&bytes[..count]);
                incoming.pipe.consume(count);
                incoming.writer.slot.wake_by_ref();
                Poll::Ready(Ok(()))
            }
            Readable::Pending(until) => {
                incoming.reader.slot.register(cx.waker());
                incoming.reader.wake_at(shared, until);
                idle.as_mut()
                    .map_or(Poll::Pending, |idle| idle.poll_expired(shared, &incoming.reader))
            }
            Readable::Closed => Poll::Ready(Ok(())),
            Readable::Reset => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }

    fn write_pipe(&self, cx: &Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let outgoing = &mut *lock(&self.outgoing);
        match self.shared.update(|world| world.write_stream(&mut outgoing.pipe, bytes)) {
            Written::Bytes(count) => {
                outgoing.reader.wake_at(&self.shared, outgoing.pipe.next_arrival());
                self.reset_if_rejected(&outgoing.pipe, &self.incoming);
                Poll::Ready(Ok(count))
            }
            Written::Full(until) => {
                outgoing.writer.slot.register(cx.waker());
                outgoing.writer.wake_at(&self.shared, until);
                Poll::Pending
            }
            Written::Reset => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(self.poll_pipe(cx, buffer));
        match (&result, &buffer.filled()[before..]) {
            (Err(_), _) => self.report_end(ConnectionEnd::Reset),
            (Ok(()), []) => self.report_end(ConnectionEnd::ClosedByPeer),
            (Ok(()), bytes) => {
                self.decoding.iter_mut().for_each(|it| it.decoder.handle_received(bytes));
            }
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // Decode first, because a fault that waits for a request must take effect before the request is sent.
        if let Some(Decoding { decoder, ahead }) = &mut self.decoding
            && *ahead < bytes.len()
        {
            decoder.handle_sent(&bytes[std::mem::replace(ahead, bytes.len())..]);
        }
        let result = ready!(self.write_pipe(cx, bytes));
        match &result {
            Ok(count) => self.decoding.iter_mut().for_each(|it| it.ahead -= count),
            Err(_) => self.report_end(ConnectionEnd::Reset),
        }
        Poll::Ready(result)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.report_end(ConnectionEnd::Closed);
        self.close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.report_end(ConnectionEnd::Closed);
        self.close();
        let incoming = &mut *lock(&self.incoming);
        incoming.pipe.abandon();
        if !self.shared.world().has_ended() {
            incoming.writer.wake_at(&self.shared, incoming.pipe.rejected_at());
            self.reset_if_rejected(&incoming.pipe, &self.outgoing);
        }
    }
}

const SYN_TIMEOUT: Duration = Duration::from_secs(1);
