//! A watcher that has fallen behind gets old events under the header of the present revision.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body::Frame;
use lessor_etcd::proto::etcdserverpb::WatchResponse;
use prost::Message as _;
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

use super::{Connection, WATCH_HEADERS};
use crate::grpc::{encode_message, take_message};

/// The longest time by which a stream falls behind. In etcd, falling behind takes a backlog of a thousand revisions.
const LONGEST_LAG_MS: u64 = 4_000;

/// Delays the events of a stream while the scenario has that behaviour.
pub(super) fn lag(connection: Connection, responses: Body) -> Body {
    let lag = Duration::from_millis(connection.etcd.machine.executor().random() % LONGEST_LAG_MS);
    Body::new(Lagging { connection, responses: Some(responses), lag, backlog: VecDeque::new() })
}

struct Lagging {
    connection: Connection,
    /// The server's responses, or `None` once they have ended.
    responses: Option<Body>,
    lag: Duration,
    backlog: VecDeque<Held>,
}

struct Held {
    frame: Result<Frame<Bytes>, Status>,
    /// The frame's messages and the timer that releases them, if they have events that are delayed.
    late: Option<(Vec<WatchResponse>, Pin<Box<Sleep>>)>,
}

impl Lagging {
    fn hold(&mut self, frame: Result<Frame<Bytes>, Status>) {
        let lag = self.lag.min(self.connection.etcd.machine.imitation_left(WATCH_HEADERS));
        let data = frame.as_ref().ok().and_then(Frame::data_ref).filter(|_| !lag.is_zero());
        let messages =
            data.and_then(decode).filter(|all| all.iter().any(|it| !it.events.is_empty()));
        let late = messages.map(|messages| (messages, Box::pin(sleep(lag))));
        self.backlog.push_back(Held { frame, late });
    }

    fn with_present_revision(&self, messages: Vec<WatchResponse>) -> Frame<Bytes> {
        self.connection
            .note("a watch falls behind, and the header of its events has the present revision");
        let present = self.connection.etcd.node.header().unwrap_or_default().revision;
        let mut bytes = BytesMut::new();
        for mut message in messages {
            if let (Some(header), false) = (&mut message.header, message.events.is_empty()) {
                header.revision = header.revision.max(present);
            }
            bytes.extend_from_slice(&encode_message(&message));
        }
        Frame::data(bytes.freeze())
    }
}

impl http_body::Body for Lagging {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        // Without a lag, take one frame at a time, so that backpressure reaches the server.
        while self.backlog.front().is_none_or(|held| held.late.is_some())
            && let Some(responses) = &mut self.responses
            && let Poll::Ready(next) = Pin::new(responses).poll_frame(cx)
        {
            match next {
                Some(frame) => self.hold(frame),
                None => self.responses = None,
            }
        }
        if let Some(Held { late: Some((_, timer)), .. }) = self.backlog.front_mut() {
            ready!(timer.as_mut().poll(cx));
        }
        match self.backlog.pop_front() {
            Some(Held { late: Some((messages, _)), .. }) => {
                Poll::Ready(Some(Ok(self.with_present_revision(messages))))
            }
            Some(Held { frame, late: None }) => Poll::Ready(Some(frame)),
            None if self.responses.is_some() => Poll::Pending,
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.backlog.is_empty() && self.responses.as_ref().is_none_or(Body::is_end_stream)
    }
}

/// Decodes a frame of the server, which always has whole messages. Returns `None` if they are compressed.
fn decode(data: &Bytes) -> Option<Vec<WatchResponse>> {
    let mut bytes = BytesMut::from(&data[..]);
    let messages = std::iter::from_fn(|| take_message(&mut bytes));
    messages
        .map(|(is_compressed, message)| {
            WatchResponse::decode(message).ok().filter(|_| !is_compressed)
        })
        .collect()
}
