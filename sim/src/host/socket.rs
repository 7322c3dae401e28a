//! A simulated TCP connection, as tokio's I/O traits.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake};
use std::time::Duration;

use lessor::MemberId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::time::WakerSlot;
use super::{Shared, lock};
use crate::world::{Pipe, Readable, Written};

pub(super) struct Socket {
    shared: Shared,
    incoming: Arc<Mutex<Direction>>,
    outgoing: Arc<Mutex<Direction>>,
    /// Held by an accepted connection, so that its listener can count those that are open.
    descriptor: Option<Arc<()>>,
}

struct Direction {
    pipe: Pipe,
    reader: Arc<WakerSlot>,
    writer: Arc<WakerSlot>,
    /// When a timer wakes the reader.
    armed: Duration,
}

impl Socket {
    /// The ends at `from` and at `to`.
    pub(super) fn pair(shared: &Shared, from: MemberId, to: MemberId) -> [Self; 2] {
        let [there, back] = [(from, to, true), (to, from, false)].map(|(from, to, dials)| {
            let (pipe, reader, writer) =
                (Pipe::new(shared.now(), from, to, dials), Arc::default(), Arc::default());
            Arc::new(Mutex::new(Direction { pipe, reader, writer, armed: Duration::ZERO }))
        });
        [(back.clone(), there.clone()), (there, back)].map(|(incoming, outgoing)| Self {
            shared: shared.clone(),
            incoming,
            outgoing,
            descriptor: None,
        })
    }

    pub(super) fn counted_by(mut self, open: &Arc<()>) -> Self {
        self.descriptor = Some(open.clone());
        self
    }
}

impl Direction {
    /// Segments arrive in order, so a timer that is already set is never too late.
    fn wake_reader(&mut self, shared: &Shared, at: Option<Duration>) {
        if let Some(at) = at
            && self.armed <= shared.now()
        {
            self.armed = at;
            shared.time.wake_at(at, &self.reader);
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let incoming = &mut *lock(&self.incoming);
        match self.shared.world().read_stream(&mut incoming.pipe) {
            Readable::Bytes(bytes) => {
                let count = bytes.len().min(buffer.remaining());
                buffer.put_slice(&bytes[..count]);
                incoming.pipe.consume(count);
                incoming.writer.wake_by_ref();
                Poll::Ready(Ok(()))
            }
            Readable::Pending(until) => {
                incoming.reader.register(cx.waker());
                incoming.wake_reader(&self.shared, until);
                Poll::Pending
            }
            Readable::Closed => Poll::Ready(Ok(())),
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
        match self.shared.world().write_stream(&mut outgoing.pipe, bytes) {
            Written::Bytes(count) => {
                outgoing.wake_reader(&self.shared, outgoing.pipe.next_arrival());
                Poll::Ready(Ok(count))
            }
            Written::Full => {
                outgoing.writer.register(cx.waker());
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

impl Socket {
    fn close(&self) {
        let outgoing = &mut *lock(&self.outgoing);
        let mut world = self.shared.world();
        if !world.has_ended() {
            world.close_stream(&mut outgoing.pipe);
            outgoing.wake_reader(&self.shared, outgoing.pipe.next_arrival());
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.close();
    }
}
