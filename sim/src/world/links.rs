//! Messages between members: what the links make of them, before the network has them.

use std::time::Duration;

use lessor::MemberId;
use lessor_raft::simulation::{Activity, describe_message};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::agenda::Due;
use super::{HostAction, World};
use crate::env::active_faults::Link;
use crate::env::consensus::Consensus;
use crate::env::packet::{Content, Packet};
use crate::judge::health::Part;
use crate::judge::{ClusterEvent, Disturbance, Kind};
use crate::scenario::{Fault, NetworkSettings, PartName};

/// The links between members.
pub(super) struct Links {
    settings: NetworkSettings,
    random: ChaCha8Rng,
    /// How many messages were sent.
    sent: u64,
}

impl Links {
    pub(super) fn new(settings: NetworkSettings, random: ChaCha8Rng) -> Self {
        Self { settings, random, sent: 0 }
    }

    /// Replaces its RNG.
    pub(super) fn draw_from(&mut self, random: ChaCha8Rng) {
        self.random = random;
    }

    /// From now on only faults that last lose messages or send them twice.
    pub(super) fn heal(&mut self) {
        self.settings.loss_ppm = 0;
        self.settings.duplicate_ppm = 0;
    }

    pub(super) fn sample_latency(&mut self) -> Duration {
        let NetworkSettings { latency, jitter, .. } = self.settings;
        let jitter = u64::try_from(jitter.as_nanos()).unwrap_or(u64::MAX);
        MIN_LATENCY + latency + Duration::from_nanos(self.random.next_u64() % jitter.max(1))
    }

    pub(super) fn loses(&mut self, link: Link) -> bool {
        self.strikes(self.settings.loss_ppm.max(link.loss_ppm))
    }

    pub(super) fn doubles(&mut self, link: Link) -> bool {
        self.strikes(self.settings.duplicate_ppm.max(link.duplicate_ppm))
    }

    /// Whether something happens now that happens to this many of a million.
    fn strikes(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.random.next_u64() % 1_000_000 < u64::from(ppm)
    }
}

impl World {
    /// Delivers a message, unless the process that it was sent to has ended.
    pub(super) fn arrive(&mut self, packet: Packet, process: u64) {
        let machine = self.machines.of_mut(packet.to());
        if !machine.is_started() || machine.processes != process {
            return self.disturb(&packet, Disturbance::Dead);
        }
        if machine.paused {
            return machine.inbox.push(packet);
        }
        let is_raft = self.scenario.log_name == PartName::RAFT;
        self.hear(&packet, |bytes| is_raft.then(|| describe_message(bytes)));
        match (&mut self.log, packet.content) {
            (Consensus::Modelled(raft), Content::Raft(envelope)) => {
                raft.received(self.now, envelope);
            }
            (_, Content::Bytes { from, to, bytes }) => {
                self.machines.of_mut(from).heard_by.insert(to);
                self.actions.push_back(HostAction::Receive(from, to, bytes));
            }
            (Consensus::Own(_), Content::Raft(_)) => unreachable!("no model sends anything"),
        }
        self.settle();
    }

    /// A member receives a message. Its bytes are decoded only if the trace may show them.
    pub(super) fn hear(&mut self, packet: &Packet, decode: impl FnOnce(&[u8]) -> Option<String>) {
        if let Content::Bytes { to, bytes, .. } = &packet.content
            && self.watch.recorder.may_show_messages(*to)
        {
            self.watch.recorder.decoded = decode(bytes);
        }
        self.emit(Some(packet.to()), Kind::Heard(packet));
    }

    /// Numbers a message, and finds the state of its link.
    pub(super) fn route(&mut self, content: Content) -> (Packet, Link) {
        self.links.sent += 1;
        let packet = Packet { number: self.links.sent, content };
        let (from, to) = (packet.from(), packet.to());
        let mut link = self.injected.lasting.link(from, to);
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
            self.observe_cluster(
                Some(from),
                &ClusterEvent::Voted { member: from, term, candidate },
            );
        }
        (packet, link)
    }

    /// Sends a message, or loses it.
    pub(super) fn post(&mut self, content: Content) {
        let (packet, link) = self.route(content);
        let (from, to) = (packet.from(), packet.to());
        if link.blocked {
            self.disturb(&packet, Disturbance::Blocked);
            return self.injected.meets(|fault| fault.blocks(from, to));
        }
        let noise = |fault: &Fault| matches!(fault, Fault::Noise { .. });
        if self.links.loses(link) {
            self.disturb(&packet, Disturbance::Lost);
            self.impair(Part::Link { from, to }, Duration::ZERO);
            return self.injected.meets(noise);
        }
        if !link.slower.is_zero() {
            self.disturb(&packet, Disturbance::Slowed);
            self.impair(Part::Link { from, to }, link.slower);
            self.injected.meets(|fault| fault.slows(from, to));
        }
        if self.links.doubles(link) {
            self.disturb(&packet, Disturbance::Doubled);
            self.injected.meets(noise);
            self.send(link, packet.clone());
        }
        self.send(link, packet);
    }

    /// How long something takes over the connection of two members, which loses nothing; `None` while the link is
    /// blocked.
    pub(crate) fn passage(&self, from: MemberId, to: MemberId) -> Option<Duration> {
        let link = self.injected.lasting.link(from, to);
        let is_open = !link.blocked || self.has_ended();
        is_open.then(|| self.scenario.network.latency + link.slower)
    }

    pub(super) fn disturb(&mut self, packet: &Packet, disturbance: Disturbance) {
        let (from, message) = (packet.from(), packet.number);
        self.emit(Some(from), Kind::Disturbed { message, disturbance });
    }

    fn send(&mut self, link: Link, packet: Packet) {
        if link.slower.is_zero() {
            self.hand_over(packet);
        } else {
            self.agenda.plan(self.now + link.slower, Due::Send(packet));
        }
    }

    /// The network gets a message.
    pub(super) fn hand_over(&mut self, packet: Packet) {
        if self.is_dead(packet.from()) || self.is_dead(packet.to()) {
            return self.disturb(&packet, Disturbance::Dead);
        }
        let process = self.process_number(packet.to());
        self.agenda.plan(self.now + self.links.sample_latency(), Due::Arrive(packet, process));
    }
}

/// Added to the scenario's latency, which may be zero.
const MIN_LATENCY: Duration = Duration::from_millis(1);
