//! One direction of a TCP connection: ordered, with finite bandwidth and buffers.

use std::collections::VecDeque;
use std::time::Duration;

use lessor::MemberId;
use lessor_raft::internal::StreamDescriber;

/// The machine at one end of a connection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Endpoint {
    Member(MemberId),
    Client(usize),
}

impl Endpoint {
    pub(crate) fn member(self) -> Option<MemberId> {
        if let Self::Member(member) = self { Some(member) } else { None }
    }
}

/// The bytes of one write.
pub(crate) struct Segment {
    /// The segment's number in the trace, which shows only segments between two members.
    pub(crate) number: u64,
    pub(crate) bytes: Vec<u8>,
}

/// One direction of a connection.
pub(crate) struct Pipe {
    from: Endpoint,
    to: Endpoint,
    in_flight: VecDeque<(Duration, Segment)>,
    received: VecDeque<u8>,
    /// The number of bytes that were written and not yet read.
    buffered: usize,
    /// When the link has sent all that was written.
    idle_at: Duration,
    opened: Duration,
    /// Only the side that dials sends Raft messages, after its handshake.
    is_from_dialer: bool,
    has_handshake: bool,
    /// Decodes the stream for the trace, and gets only the bytes that the trace may show. `None` unless the protocol is
    /// that of `lessor-raft`.
    describer: Option<StreamDescriber>,
    /// When the end of the stream arrives.
    closes_at: Option<Duration>,
    /// Whether the stream ends with an RST, rather than a FIN.
    is_reset: bool,
    /// Whether the reader's machine answers bytes with an RST.
    is_abandoned: bool,
}

/// The state of the path to the peer of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Route {
    Open,
    /// Nothing responds.
    Silent,
    /// The other machine responds with an RST.
    Rejected,
}

pub(crate) enum Written {
    Bytes(usize),
    /// The buffer is full until this time or the next read.
    Full(Option<Duration>),
    Reset,
}

pub(crate) enum Readable<'a> {
    Bytes(&'a [u8]),
    /// There is nothing to read until this time or the next write.
    Pending(Option<Duration>),
    Closed,
    Reset,
}

impl Pipe {
    pub(crate) fn new(now: Duration, from: Endpoint, to: Endpoint, is_from_dialer: bool) -> Self {
        Self {
            from,
            to,
            in_flight: VecDeque::new(),
            received: VecDeque::new(),
            buffered: 0,
            idle_at: now,
            opened: now,
            is_from_dialer,
            has_handshake: false,
            describer: Some(StreamDescriber::new(is_from_dialer)),
            closes_at: None,
            is_reset: false,
            is_abandoned: false,
        }
    }

    pub(crate) fn next_arrival(&self) -> Option<Duration> {
        self.in_flight.front().map(|(at, _)| *at).or(self.closes_at)
    }

    /// Removes bytes that were read.
    pub(crate) fn consume(&mut self, count: usize) {
        self.received.drain(..count);
        self.buffered -= count;
    }

    pub(crate) fn ends(&self) -> (Endpoint, Endpoint) {
        (self.from, self.to)
    }

    /// The pipe's ends, if both are members.
    pub(crate) fn peers(&self) -> Option<(MemberId, MemberId)> {
        self.from.member().zip(self.to.member())
    }

    /// Records that the reader is gone. A member of `lessor-raft` gets no RST from another, so that its transport must
    /// rely on timeouts.
    pub(crate) fn abandon(&mut self) {
        self.is_abandoned = self.peers().is_none() || self.describer.is_none();
    }

    /// When the unread bytes reach a machine whose reader is gone, and cause an RST.
    pub(crate) fn rejected_at(&self) -> Option<Duration> {
        (self.is_abandoned && self.buffered > 0).then(|| self.next_arrival().unwrap_or_default())
    }

    pub(crate) fn opened(&self) -> Duration {
        self.opened
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closes_at.is_some()
    }

    pub(crate) fn close(&mut self, at: Duration) {
        self.closes_at.get_or_insert(at);
    }

    /// Makes an RST arrive at this time, unless the stream is closed already.
    pub(crate) fn reset(&mut self, at: Duration) {
        self.is_reset |= !self.is_closed();
        self.close(at);
    }

    /// Turns the end of the stream into an RST.
    #[cfg(all(tokio_unstable, target_os = "linux"))]
    pub(crate) fn abort(&mut self) {
        self.is_reset = self.is_closed();
    }

    pub(crate) fn is_reset(&self) -> bool {
        self.is_reset
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_abandoned
    }

    /// How many bytes the next write may have.
    pub(crate) fn room(&self, bandwidth: u32) -> usize {
        let capacity = (bandwidth as usize / 4).clamp(16, BUFFER_BYTES);
        capacity.saturating_sub(self.buffered).min(capacity / 4)
    }

    /// Queues a segment that arrives `delay` after the link has transmitted it.
    pub(crate) fn send(
        &mut self,
        now: Duration,
        bandwidth: u32,
        (delay, segment): (Duration, Segment),
    ) {
        let count = segment.bytes.len();
        self.buffered += count;
        self.idle_at = self.idle_at.max(now) + Duration::from_secs(count as u64) / bandwidth;
        self.in_flight.push_back((self.idle_at + delay, segment));
    }

    pub(crate) fn pop_segment(&mut self) -> Option<Segment> {
        self.in_flight.pop_front().map(|(_, segment)| segment)
    }

    pub(crate) fn describe(&mut self, bytes: &[u8]) -> String {
        let described = self.describer.as_mut().map(|describer| describer.describe(bytes));
        described.unwrap_or_else(|| format!("{} bytes", bytes.len()))
    }

    #[cfg(all(tokio_unstable, target_os = "linux"))]
    pub(crate) fn set_opaque(&mut self) {
        self.describer = None;
    }

    /// Makes a segment readable. Returns whether it carries a Raft message on an open connection.
    pub(crate) fn receive(&mut self, bytes: Vec<u8>) -> bool {
        let is_message =
            std::mem::replace(&mut self.has_handshake, true) && bytes.len() > KEEPALIVE_BYTES;
        self.received = bytes.into();
        is_message && self.is_from_dialer && !self.is_closed()
    }

    pub(crate) fn readable(&mut self) -> &[u8] {
        self.received.make_contiguous()
    }
}

const KEEPALIVE_BYTES: usize = 4;
const BUFFER_BYTES: usize = 256 << 10;
