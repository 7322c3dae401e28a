//! A client's connection to one member, which it reopens for as long as it lives.

use std::convert::identity;
use std::io;
use std::time::Duration;

use lessor::MemberId;
use lessor::driver::{Rejection, RejectionKind};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::protocol::{self, Reply, View};
use crate::knobs;
use crate::limits::MAX_HANDSHAKE_BYTES;
use crate::transport::frame::Connection;
use crate::transport::handshake::{Endpoint, HANDSHAKE_TIMEOUT, Resolved};
use crate::transport::platform::timeout;

const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_millis(500);

pub(super) enum Event {
    Connected(MemberId, View, Writer),
    Reply(Reply),
    /// The connection has closed, or an attempt has failed.
    Closed(io::Error),
}

/// The sending side of a connection. Dropping it closes the connection.
pub(super) struct Writer {
    frames: mpsc::Sender<Vec<u8>>,
    /// The most calls that the connection has had in flight at once.
    peak_calls: usize,
    _is_wanted: oneshot::Sender<()>,
}

impl Writer {
    /// Queues a frame, while `calls` are in flight. Returns false if the member has stopped reading.
    pub(super) fn send(&mut self, frame: Vec<u8>, calls: usize) -> bool {
        self.peak_calls = self.peak_calls.max(calls);
        let unsent = self.frames.max_capacity() - self.frames.capacity();
        // A burst is no evidence against the member. Each call may queue its own frame, and one that cancels it.
        unsent < 2 * self.peak_calls + knobs::UNSENT_FRAMES.get()
            && self.frames.try_send(frame).is_ok()
    }
}

pub(super) struct Link {
    pub(super) position: usize,
    pub(super) address: String,
    pub(super) hello: Vec<u8>,
    pub(super) endpoint: Endpoint,
    pub(super) events: mpsc::Sender<(usize, Event)>,
}

impl Link {
    pub(super) async fn run(self) {
        let platform = &*self.endpoint.platform;
        let mut backoff = MIN_BACKOFF;
        loop {
            let error = match self.connect().await {
                Ok((connection, member, view)) => {
                    backoff = MIN_BACKOFF;
                    self.exchange(connection, member, view).await
                }
                Err(error) => error,
            };
            self.report(Event::Closed(error)).await;
            platform.sleep(backoff).await;
            backoff = (2 * backoff).min(MAX_BACKOFF);
        }
    }

    async fn connect(&self) -> io::Result<(Connection, MemberId, View)> {
        let address = self.endpoint.resolve(&self.address).await?;
        timeout(&*self.endpoint.platform, HANDSHAKE_TIMEOUT, self.handshake(&address)).await?
    }

    async fn handshake(&self, address: &Resolved<'_>) -> io::Result<(Connection, MemberId, View)> {
        let mut connection = self.endpoint.dial(address).await.map_err(classify_tls)?;
        // If the member has hung up, its TLS alert may still be readable.
        let _ = connection.writer.send(&self.hello).await;
        let kind = match connection.reader.read(MAX_HANDSHAKE_BYTES).await {
            Ok(frame) => match protocol::decode_welcome(&frame) {
                Some(Ok((member, view))) => return Ok((connection, member, view)),
                Some(Err(rejection)) => return Err(io::Error::other(rejection)),
                None => RejectionKind::Incompatible,
            },
            Err(error) if error.get_ref().is_some() || error.kind() == io::ErrorKind::TimedOut => {
                return Err(classify_tls(error));
            }
            Err(error) if error.kind() == io::ErrorKind::InvalidData => RejectionKind::Incompatible,
            Err(_) => RejectionKind::Unavailable,
        };
        let why = "it sends no welcome; check that this is a member's port for lessor's clients, and that both sides or \
                   neither use TLS";
        Err(io::Error::other(Rejection::new(kind, why)))
    }

    async fn exchange(&self, connection: Connection, member: MemberId, view: View) -> io::Error {
        let Connection { mut reader, mut writer } = connection;
        // `Writer::send` bounds the queue.
        let (frames, mut queued) = mpsc::channel(Semaphore::MAX_PERMITS);
        let (_is_wanted, dropped) = oneshot::channel();
        let sender = Writer { frames, peak_calls: 0, _is_wanted };
        self.report(Event::Connected(member, view, sender)).await;
        let recv_loop = async {
            loop {
                let reply =
                    Reply::decode(&reader.next().await?).ok_or(io::ErrorKind::InvalidData)?;
                self.report(Event::Reply(reply)).await;
            }
        };
        let ended = tokio::select! {
            biased;
            _ = dropped => Ok(()),
            sent = writer.send_loop(&mut queued, identity::<Vec<u8>>) => sent,
            received = recv_loop => received,
        };
        ended.err().unwrap_or_else(|| io::Error::other("the member does not read"))
    }

    async fn report(&self, event: Event) {
        // If the client has ended, so will this task.
        let _ = self.events.send((self.position, event)).await;
    }
}

/// rustls reports all its errors as `InvalidData`, which a socket never does.
fn classify_tls(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::InvalidData {
        return error;
    }
    let why = format!("{error}; check the certificates of both sides, and renew an expired one");
    io::Error::new(error.kind(), Rejection::new(RejectionKind::Certificate, why))
}

/// What a failure of the link to this address means for a call.
pub(super) fn cause(address: &str, error: &io::Error) -> Rejection {
    let rejection = error.get_ref().and_then(|inner| inner.downcast_ref());
    let kind = rejection.map_or(RejectionKind::Unavailable, Rejection::kind);
    Rejection::new(kind, format!("{address}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many frames a connection queues while its member reads none.
    fn queued_frames(calls: usize) -> usize {
        let (frames, _unread) = mpsc::channel(Semaphore::MAX_PERMITS);
        let mut writer = Writer { frames, peak_calls: 0, _is_wanted: oneshot::channel().0 };
        assert!(writer.send(Vec::new(), calls));
        // The calls have ended since, but their frames still wait.
        (1..).find(|_| !writer.send(Vec::new(), 0)).unwrap()
    }

    #[test]
    fn backlog_limit_excludes_a_burst_of_calls() {
        assert_eq!(queued_frames(0), knobs::UNSENT_FRAMES.default);
        assert_eq!(queued_frames(100), knobs::UNSENT_FRAMES.default + 200);
    }
}
