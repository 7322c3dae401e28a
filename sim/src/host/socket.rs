//! A simulated TCP connection, as tokio's I/O traits.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::time::WakerSlot;
use super::{Shared, lock};
use crate::world::{Endpoint, Pipe, Readable, Written};

pub(super) struct Socket {
    shared: Shared,
    incoming: Arc<Mutex<Direction>>,
    outgoing: Arc<Mutex<Direction>>,
    /// Held by an accepted connection, so that its listener can count those that are open.
    descriptor: Option<Arc<()>>,
    idle: Option<IdleTimeout>,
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
    /// When a timer wakes it.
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

    /// The ends at `from` and at `to`.
    pub(super) fn pair(shared: &Shared, from: Endpoint, to: Endpoint) -> [Self; 2] {
        let [there, back] = [(from, to, true), (to, from, false)].map(|(from, to, dials)| {
            let (pipe, reader, writer) =
                (Pipe::new(shared.now(), from, to, dials), Waiter::default(), Waiter::default());
            Arc::new(Mutex::new(Direction { pipe, reader, writer }))
        });
        [(back.clone(), there.clone()), (there, back)].map(|(incoming, outgoing)| Self {
            shared: shared.clone(),
            incoming,
            outgoing,
            descriptor: None,
            idle: None,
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

    /// Its bytes are in no protocol that the simulator knows.
    #[cfg(all(tokio_unstable, target_os = "linux"))]
    pub(super) fn of_custom_host(self) -> Self {
        lock(&self.incoming).pipe.set_opaque();
        self
    }

    #[cfg(all(tokio_unstable, target_os = "linux"))]
    pub(super) fn peer(&self) -> Endpoint {
        lock(&self.incoming).pipe.ends().0
    }

    /// Those of the tasks that wait to read and to write.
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

    /// If bytes find their reader gone, an RST ends the opposite direction.
    fn reset_if_rejected(&self, sent: &Pipe, back: &Mutex<Direction>) {
        if let Some(at) = sent.rejected_at() {
            let back = &mut *lock(back);
            back.pipe.close(at);
            back.reader.wake_at(&self.shared, back.pipe.next_arrival());
        }
    }
}

impl Waiter {
    /// Segments arrive in order, so a timer that is already set is never too late.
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

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { shared, incoming, idle, .. } = self.get_mut();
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
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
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

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.close();
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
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
