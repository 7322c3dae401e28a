//! Carries datagrams between members, and byte streams between any two machines. In a stream, loss costs a retransmission,
//! and a blocked link is a black hole.

use std::time::Duration;

use lessor::MemberId;
use lessor_raft::internal::{Activity, describe_message};

use super::parts::agenda::Due;
use super::parts::pipe::Segment;
use super::{Endpoint, HostAction, Pipe, Readable, Route, World, Written};
use crate::env::active_faults::Link;
use crate::env::consensus::Consensus;
use crate::env::packet::{Content, Packet};
use crate::judge::health::Part;
use crate::judge::{Disturbance, Kind};
use crate::scenario::client_fault::Exposure;
use crate::scenario::{Fault, PartName};

impl World {
    /// A custom log sends a datagram to a peer.
    pub(crate) fn log_sends(&mut self, from: MemberId, to: MemberId, bytes: Vec<u8>) {
        if !self.is_dead(from) {
            self.send_datagram(Content::Bytes { from, to, bytes });
        }
    }

    /// Sends a datagram, subject to the faults of its link.
    pub(super) fn send_datagram(&mut self, content: Content) {
        let (packet, link) = self.route(content);
        let from = packet.from();
        let to = packet.to();
        if link.blocked {
            self.emit_disturbance(&packet, Disturbance::Blocked);
            return self.faults.count_hit(|fault| fault.blocks(from, to));
        }
        let noise = |fault: &Fault| matches!(fault, Fault::Noise { .. });
        if self.network.loses(link) {
            self.emit_disturbance(&packet, Disturbance::Lost);
            self.impair(Part::Link { from, to }, Duration::ZERO);
            return self.faults.count_hit(noise);
        }
        if !link.slower.is_zero() {
            self.emit_disturbance(&packet, Disturbance::Slowed);
            self.impair(Part::Link { from, to }, link.slower);
            self.faults.count_hit(|fault| fault.slows(from, to));
        }
        if self.network.duplicates(link) {
            self.emit_disturbance(&packet, Disturbance::Doubled);
            self.faults.count_hit(noise);
            self.send(link, packet.clone());
        }
        self.send(link, packet);
    }

    fn send(&mut self, link: Link, packet: Packet) {
        if link.slower.is_zero() {
            self.transmit(packet);
        } else {
            self.agenda.plan(self.now() + link.slower, Due::Send(packet));
        }
    }

    /// Schedules a datagram's arrival.
    pub(super) fn transmit(&mut self, packet: Packet) {
        if self.is_dead(packet.from()) || self.is_dead(packet.to()) {
            return self.emit_disturbance(&packet, Disturbance::Dead);
        }
        let process = self.process_number(packet.to());
        self.agenda.plan(self.now() + self.network.sample_latency(), Due::Arrive(packet, process));
    }

    /// Delivers a message, unless the process that it was sent to has ended.
    pub(super) fn arrive(&mut self, packet: Packet, process: u64) {
        let receiver = self.machines.process_mut(packet.to());
        if !receiver.is_started() || receiver.number() != process {
            return self.emit_disturbance(&packet, Disturbance::Dead);
        }
        let Some(packet) = receiver.receive(packet) else { return };
        let is_raft = self.scenario.log_name == PartName::RAFT;
        self.emit_received(&packet, |bytes| is_raft.then(|| describe_message(bytes)));
        match (self.log.consensus_mut(), packet.content) {
            (Consensus::Modelled(raft), Content::Raft(envelope)) => {
                raft.received(self.run.now(), envelope);
            }
            (_, Content::Bytes { from, to, bytes }) => {
                self.machines.handle_delivery(from, to);
                self.agenda.push_action(HostAction::Receive(from, to, bytes));
            }
            (Consensus::Own(_), Content::Raft(_)) => unreachable!("no model sends anything"),
        }
        self.drain_log();
    }

    /// A member receives a message. Its bytes are decoded only if the trace may show them.
    fn emit_received(&mut self, packet: &Packet, decode: impl FnOnce(&[u8]) -> Option<String>) {
        if let Content::Bytes { to, bytes, .. } = &packet.content
            && self.observers.recorder_mut().may_show_messages(*to)
        {
            self.observers.recorder_mut().decoded = decode(bytes);
        }
        self.emit(Some(packet.to()), Kind::Heard(packet));
    }

    /// Numbers a message, and finds the state of its link.
    fn route(&mut self, content: Content) -> (Packet, Link) {
        let packet = self.network.number(content);
        let from = packet.from();
        let to = packet.to();
        let mut link = self.faults.active().link(from, to);
        self.call_injectors(None, |injector, context| {
            let before = link;
            injector.on_message(context, &packet, &mut link);
            link != before
        });
        self.emit(Some(from), Kind::Posted(&packet));
        // Decoding every message would be slow.
        if self.scenario.log_name == PartName::RAFT
            && self.log.leader().is_none()
            && let Some(Activity::Vote { term, candidate }) = packet.activity()
        {
            self.observers.recorder_mut().vote(self.run.now(), term, candidate);
            self.check(Some(from), Kind::Voted { member: from, term, candidate });
        }
        (packet, link)
    }

    fn emit_disturbance(&mut self, packet: &Packet, disturbance: Disturbance) {
        let from = packet.from();
        let message = packet.number;
        self.emit(Some(from), Kind::Disturbed { message, disturbance });
    }

    /// The latency of a lossless connection between two members; `None` while the link is blocked.
    pub(crate) fn link_latency(&self, from: MemberId, to: MemberId) -> Option<Duration> {
        let link = self.faults.active().link(from, to);
        let is_open = !link.blocked || self.has_ended();
        is_open.then(|| self.scenario.network.latency + link.slower)
    }

    /// The round-trip time of a connection attempt, if it gets a response.
    pub(crate) fn send_syn(&mut self, from: Endpoint, to: Endpoint) -> Option<Duration> {
        self.expose_link(from, to);
        let round_trip = match from.member().zip(to.member()) {
            Some((from, to)) => {
                self.faults.count_hit(|fault| fault.blocks(from, to));
                self.link_latency(from, to)? + self.link_latency(to, from)?
            }
            None if self.clients.is_unreachable(self.now(), from, to) => {
                return Some(UNREACHABLE_DELAY);
            }
            None if !self.clients.held_for(self.now(), from, to).is_zero() => return None,
            // The SYN must not use up a `delay` fault, which waits for a request.
            None if to.member().is_some() => self.clients.latency(self.run.now(), from, to),
            None => self.client_transmits(from, to),
        };
        self.has_power(to).then_some(round_trip)
    }

    pub(crate) fn write_stream(&mut self, pipe: &mut Pipe, bytes: &[u8]) -> Written {
        let (from, to) = pipe.ends();
        let is_rejected = pipe.rejected_at().is_some_and(|at| at <= self.now())
            && self.has_power(to)
            && !self.clients.is_half_open(pipe);
        if pipe.is_closed() || is_rejected || self.is_broken(pipe, from) {
            return Written::Reset;
        }
        let mut limit = |end: Endpoint| end.member().map_or(u32::MAX, |it| self.bandwidth(it));
        let bandwidth = limit(from).min(limit(to));
        let mut count = bytes.len().min(pipe.room(bandwidth));
        if count == 0 || pipe.peers().is_some_and(|(from, _)| self.is_dead(from)) {
            return Written::Full(pipe.rejected_at().map(|_| self.now() + RETRANSMISSION_TIMEOUT));
        }
        let resets = [from, to].map(|end| self.network.reset_after(end.member()?, pipe.opened()));
        if resets != [None; 2] && !self.clients.is_half_open(pipe) {
            resets.into_iter().flatten().for_each(|step| self.faults.outcomes.record_effect(step));
            // Break the connection in the middle of a frame.
            count = count.div_ceil(2);
            pipe.reset(self.now());
            // An idle connection breaks long after the fault.
            if let Some((from, to)) = pipe.peers() {
                self.impair(Part::Link { from, to }, RETRANSMISSION_TIMEOUT);
            }
        }
        let bytes = bytes[..count].to_vec();
        let segment = match pipe.peers() {
            Some((from, to)) if from != to => self.send_segment(Content::Bytes { from, to, bytes }),
            Some(_) => (Duration::from_millis(1), Segment { number: 0, bytes }),
            None => (self.client_transmits(from, to), Segment { number: 0, bytes }),
        };
        pipe.send(self.now(), bandwidth, segment);
        Written::Bytes(count)
    }

    /// Sends a segment between two members, subject to the faults of their link. Returns it with its latency.
    fn send_segment(&mut self, content: Content) -> (Duration, Segment) {
        let (packet, link) = self.route(content);
        let from = packet.from();
        let to = packet.to();
        let mut delay = link.slower;
        // The receiver discards a duplicate.
        let mut is_noisy = self.network.duplicates(link);
        for attempt in 0..MAX_RETRANSMISSIONS {
            if !self.network.loses(link) {
                break;
            }
            delay += RETRANSMISSION_TIMEOUT * (1 << attempt);
            is_noisy = true;
        }
        if link.blocked {
            // An injector blocks the link only during its callback, so `read_stream` would not notice. Delay the
            // segment instead.
            let is_lasting = self.faults.active().link(from, to).blocked;
            delay += RETRANSMISSION_TIMEOUT * if is_lasting { 1 } else { 1 << MAX_RETRANSMISSIONS };
        }
        if !delay.is_zero() {
            self.emit_disturbance(&packet, Disturbance::Slowed);
            self.impair(Part::Link { from, to }, delay);
        }
        self.faults.count_hit(|fault| {
            fault.blocks(from, to)
                || fault.slows(from, to)
                || is_noisy && matches!(fault, Fault::Noise { .. })
        });
        (delay + self.network.sample_latency(), into_segment(packet))
    }

    pub(crate) fn read_stream<'a>(&mut self, pipe: &'a mut Pipe) -> Readable<'a> {
        let (from, to) = pipe.ends();
        let peers = pipe.peers();
        if self.is_broken(pipe, to) {
            return Readable::Reset;
        }
        if pipe.readable().is_empty() {
            let is_silent = match peers {
                Some((from, to)) => self.is_dead(to) && from != to,
                None => self.clients.is_half_open(pipe),
            };
            if is_silent && pipe.next_arrival().is_some() {
                self.expose(&[from, to], Exposure::OldConnection);
            }
            match pipe.next_arrival().filter(|_| !is_silent) {
                Some(at) if at <= self.now() => {}
                later => return Readable::Pending(later),
            }
            let retry = Readable::Pending(Some(self.now() + RETRANSMISSION_TIMEOUT));
            if peers.is_some_and(|(from, to)| self.faults.active().link(from, to).blocked) {
                return retry;
            }
            match (pipe.pop_segment(), peers) {
                (Some(segment), Some((from, to))) => self.receive_segment(pipe, from, to, segment),
                (Some(segment), None) => _ = pipe.receive(segment.bytes),
                // The RST comes once the machine is back.
                (None, None) if !self.has_power(from) => return retry,
                (None, None) if pipe.is_reset() => return Readable::Reset,
                (None, _) => return Readable::Closed,
            }
        }
        Readable::Bytes(pipe.readable())
    }

    fn receive_segment(&mut self, pipe: &mut Pipe, from: MemberId, to: MemberId, segment: Segment) {
        let Segment { number, bytes } = segment;
        let packet = Packet { number, content: Content::Bytes { from, to, bytes } };
        if from != to {
            self.emit_received(&packet, |bytes| Some(pipe.describe(bytes)));
        }
        let is_message = pipe.receive(into_segment(packet).bytes);
        if is_message && self.machines.process(from).since() <= pipe.opened() {
            self.machines.handle_delivery(from, to);
        }
    }

    /// Closes a stream whose writer is gone. A machine without power sends no FIN, which leaves the connection
    /// half-open.
    pub(crate) fn close_stream(&mut self, pipe: &mut Pipe) {
        let (from, to) = pipe.ends();
        let now = self.now();
        if self.has_power(from) {
            let latency = match pipe.peers() {
                Some(_) => self.network.sample_latency(),
                None => self.clients.latency(now, from, to),
            };
            pipe.close(now + latency);
        }
    }

    pub(crate) fn route_of(&mut self, pipe: &Pipe) -> Route {
        let (from, to) = pipe.ends();
        let is_blocked = match pipe.peers() {
            Some((from, to)) => {
                self.link_latency(from, to).and(self.link_latency(to, from)).is_none()
            }
            None if self.clients.is_half_open(pipe) => {
                // A keep-alive probe, or a wait for a response, uses the connection without any data.
                self.expose(&[from, to], Exposure::OldConnection);
                true
            }
            None => !self.clients.held_for(self.now(), from, to).is_zero(),
        };
        if is_blocked || !self.has_power(to) {
            Route::Silent
        } else if pipe.is_abandoned() {
            Route::Rejected
        } else {
            Route::Open
        }
    }

    /// Whether this end of a client's connection can no longer use it.
    fn is_broken(&self, pipe: &Pipe, end: Endpoint) -> bool {
        pipe.peers().is_none() && (!self.has_power(end) || self.clients.was_disconnected(pipe))
    }

    fn has_power(&self, end: Endpoint) -> bool {
        end.member().is_none_or(|member| !self.power_is_off(member))
    }
}

fn into_segment(Packet { number, content }: Packet) -> Segment {
    let Content::Bytes { bytes, .. } = content else { unreachable!("a stream has bytes") };
    Segment { number, bytes }
}

/// How long a disconnected client's connection attempt takes to fail. It slows a client that retries without backoff.
const UNREACHABLE_DELAY: Duration = Duration::from_millis(100);
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// The most retransmissions of one segment. Their delays together exceed the transport's idle timeout.
const MAX_RETRANSMISSIONS: u32 = 5;
