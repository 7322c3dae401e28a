//! Byte streams between members, with the behaviour of TCP: in order, with finite bandwidth and buffers. Loss costs a
//! retransmission, and a blocked link is a black hole.

use std::collections::VecDeque;
use std::time::Duration;

use lessor::MemberId;
use lessor_raft::simulation::StreamDescriber;

use super::World;
use crate::env::packet::{Content, Packet};
use crate::judge::Disturbance;
use crate::judge::health::Part;
use crate::scenario::Fault;

/// One direction of a connection.
pub(crate) struct Pipe {
    from: MemberId,
    to: MemberId,
    in_flight: VecDeque<(Duration, Packet)>,
    received: VecDeque<u8>,
    /// Written and not yet read.
    buffered: usize,
    /// When the link has sent all that was written.
    idle_at: Duration,
    opened: Duration,
    /// Only the side that dials sends Raft messages, after its handshake.
    is_from_dialer: bool,
    has_handshake: bool,
    /// Gets bytes only if the trace may show them.
    describer: StreamDescriber,
    /// When the end of the stream arrives.
    closes_at: Option<Duration>,
}

pub(crate) enum Written {
    Bytes(usize),
    Full,
    Reset,
}

pub(crate) enum Readable<'a> {
    Bytes(&'a [u8]),
    /// Nothing, until this time or the next write.
    Pending(Option<Duration>),
    Closed,
}

impl Pipe {
    pub(crate) fn new(now: Duration, from: MemberId, to: MemberId, is_from_dialer: bool) -> Self {
        let (in_flight, received) = (VecDeque::new(), VecDeque::new());
        Self {
            from,
            to,
            in_flight,
            received,
            buffered: 0,
            idle_at: now,
            opened: now,
            is_from_dialer,
            has_handshake: false,
            describer: StreamDescriber::new(is_from_dialer),
            closes_at: None,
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
}

impl World {
    pub(crate) fn write_stream(&mut self, pipe: &mut Pipe, bytes: &[u8]) -> Written {
        let Pipe { from, to, .. } = *pipe;
        if pipe.closes_at.is_some() {
            return Written::Reset;
        }
        let bandwidth = self.bandwidth(from).min(self.bandwidth(to));
        let capacity = (bandwidth as usize / 4).clamp(16, BUFFER_BYTES);
        let mut count = bytes.len().min(capacity.saturating_sub(pipe.buffered)).min(capacity / 4);
        if count == 0 || self.is_dead(from) {
            return Written::Full;
        }
        if [from, to].iter().any(|member| self.machines.of(*member).reset_at > pipe.opened) {
            // In the middle of a frame.
            count = count.div_ceil(2);
            pipe.closes_at = Some(self.now);
        }
        pipe.buffered += count;
        pipe.idle_at = pipe.idle_at.max(self.now) + Duration::from_secs(count as u64) / bandwidth;
        let content = Content::Bytes { from, to, bytes: bytes[..count].to_vec() };
        let (delay, packet) = if from == to {
            (Duration::from_millis(1), Packet { number: 0, content })
        } else {
            self.send_segment(content)
        };
        pipe.in_flight.push_back((pipe.idle_at + delay, packet));
        Written::Bytes(count)
    }

    /// Returns how long it takes.
    fn send_segment(&mut self, content: Content) -> (Duration, Packet) {
        let (packet, link) = self.route(content);
        let (from, to) = (packet.from(), packet.to());
        let mut delay = link.slower;
        // The receiver discards a duplicate.
        let mut is_noisy = self.links.doubles(link);
        for attempt in 0..MAX_RETRANSMISSIONS {
            if !self.links.loses(link) {
                break;
            }
            delay += RETRANSMISSION_TIMEOUT * (1 << attempt);
            is_noisy = true;
        }
        if link.blocked {
            // An injector's block ends with its callback, so a read would not notice it.
            let is_lasting = self.injected.lasting.link(from, to).blocked;
            delay += RETRANSMISSION_TIMEOUT * if is_lasting { 1 } else { 1 << MAX_RETRANSMISSIONS };
        }
        if !delay.is_zero() {
            self.disturb(&packet, Disturbance::Slowed);
            self.impair(Part::Link { from, to }, delay);
        }
        self.injected.meets(|fault| {
            fault.blocks(from, to)
                || fault.slows(from, to)
                || is_noisy && matches!(fault, Fault::Noise { .. })
        });
        (delay + self.links.sample_latency(), packet)
    }

    pub(crate) fn read_stream<'a>(&mut self, pipe: &'a mut Pipe) -> Readable<'a> {
        if pipe.received.is_empty() {
            match pipe.next_arrival() {
                _ if self.is_dead(pipe.to) && pipe.from != pipe.to => {
                    return Readable::Pending(None);
                }
                Some(at) if at <= self.now => {}
                later => return Readable::Pending(later),
            }
            if self.injected.lasting.link(pipe.from, pipe.to).blocked {
                return Readable::Pending(Some(self.now + RETRANSMISSION_TIMEOUT));
            }
            let Some((_, packet)) = pipe.in_flight.pop_front() else { return Readable::Closed };
            if pipe.from != pipe.to {
                self.hear(&packet, |bytes| Some(pipe.describer.describe(bytes)));
            }
            let Content::Bytes { bytes, .. } = packet.content else {
                unreachable!("a stream has bytes")
            };
            let is_message =
                std::mem::replace(&mut pipe.has_handshake, true) && bytes.len() > KEEPALIVE_BYTES;
            let sender = self.machines.of_mut(pipe.from);
            if is_message
                && pipe.is_from_dialer
                && pipe.closes_at.is_none()
                && sender.since <= pipe.opened
            {
                sender.heard_by.insert(pipe.to);
            }
            pipe.received = bytes.into();
        }
        Readable::Bytes(pipe.received.make_contiguous())
    }

    /// The writer is gone. A machine without power sends no FIN, which leaves the connection half-open.
    pub(crate) fn close_stream(&mut self, pipe: &mut Pipe) {
        if !self.power_is_off(pipe.from) {
            pipe.closes_at.get_or_insert(self.now + self.links.sample_latency());
        }
    }
}

const KEEPALIVE_BYTES: usize = 4;
const BUFFER_BYTES: usize = 256 << 10;
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// Together they outlast the transport's idle timeout.
const MAX_RETRANSMISSIONS: u32 = 5;
