//! Copies between a process's own socket and a simulated connection, and gives each the errors of the other.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use lessor_sim_libc::{Options, Wire};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::timers::Timers;
use crate::host::socket::{ConnectionEnd, Link, Socket};
use crate::host::time::WakerSlot;
use crate::host::{Shared, lock};

/// Copies between `wire` and `socket` until the connection ends. `inspect` sees the first bytes that the process sends.
pub(super) async fn relay(
    shared: Shared,
    mut wire: Wire,
    socket: Socket,
    inspect: impl FnOnce(&[u8]) + Unpin,
) {
    let timers = Mutex::new(Timers::new(shared.now()));
    let expired = run_timers(&shared, &timers, wire.options(), socket.link());
    let mut connection =
        Connection { shared: &shared, socket, timers: &timers, inspect: Some(inspect) };
    let error = tokio::select! {
        biased;
        copied = tokio::io::copy_bidirectional(&mut wire, &mut connection) => match copied {
            Ok(_) => return,
            Err(error) => error.kind(),
        },
        error = expired => error,
    };
    if wire.is_aborted() {
        connection.socket.abort(ConnectionEnd::Closed);
    } else if error == ErrorKind::TimedOut {
        connection.socket.abort(ConnectionEnd::TimedOut);
    } else if error == ErrorKind::ConnectionReset {
        connection.socket.abort(ConnectionEnd::Reset);
    }
    wire.fail(error);
}

/// Completes with an error when a TCP timer ends the connection. Poll it after each poll of the connection.
fn run_timers(
    shared: &Shared,
    timers: &Mutex<Timers>,
    options: Options,
    link: Link,
) -> impl Future<Output = ErrorKind> {
    let waker = Arc::<WakerSlot>::default();
    let mut armed = Duration::ZERO;
    poll_fn(move |cx| {
        let now = shared.now();
        match lock(timers).poll(now, options.timeouts(cx), || link.route()) {
            Err(error) => return Poll::Ready(error),
            Ok(None) => {}
            Ok(Some(at)) => {
                waker.register(cx.waker());
                if armed <= now || at < armed {
                    armed = at;
                    shared.time.wake_at(at, &waker);
                }
            }
        }
        Poll::Pending
    })
}

/// A socket that tells the timers of its traffic.
struct Connection<'a, F> {
    shared: &'a Shared,
    socket: Socket,
    timers: &'a Mutex<Timers>,
    inspect: Option<F>,
}

impl<F: Unpin> AsyncRead for Connection<'_, F> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let result = Pin::new(&mut self.socket).poll_read(cx, buffer);
        if result.is_ready() {
            lock(self.timers).handle_received(self.shared.now(), room - buffer.remaining());
        }
        result
    }
}

impl<F: FnOnce(&[u8]) + Unpin> AsyncWrite for Connection<'_, F> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.inspect.take().into_iter().for_each(|inspect| inspect(bytes));
        lock(self.timers).handle_sent(self.shared.now());
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
