//! The network between members: latency, loss, duplication and connection resets.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::random::Stream;
use crate::env::active_faults::Link;
use crate::env::packet::{Content, Packet};
use crate::scenario::{NetworkSettings, Script};

pub(crate) struct Network {
    settings: NetworkSettings,
    random: ChaCha8Rng,
    /// How many messages were sent.
    sent: u64,
    /// A member's connections that are older than this time break at their next write, because of this step.
    reset_at: BTreeMap<MemberId, (Duration, usize)>,
}

impl Network {
    pub(crate) fn new(scenario: &Script) -> Self {
        let random = Stream::Network.of(scenario.seed);
        Self { settings: scenario.network, random, sent: 0, reset_at: BTreeMap::new() }
    }

    pub(crate) fn reseed(&mut self, seed: u64) {
        self.random = Stream::Network.of(seed);
    }

    pub(crate) fn number(&mut self, content: Content) -> Packet {
        self.sent += 1;
        Packet { number: self.sent, content }
    }

    pub(crate) fn reset_connections(&mut self, now: Duration, member: MemberId, step: usize) {
        self.reset_at.insert(member, (now, step));
    }

    /// The step that has reset a member's connection of this age, if any.
    pub(crate) fn reset_after(&self, member: MemberId, opened: Duration) -> Option<usize> {
        self.reset_at.get(&member).filter(|(at, _)| *at > opened).map(|(_, step)| *step)
    }

    /// An upper bound on the network latency of an operation that takes a few round trips, if no message is lost.
    pub(crate) fn round_trips(&self) -> Duration {
        8 * (self.settings.latency + self.settings.jitter + HOP)
    }

    /// From now on only active faults drop or duplicate messages.
    pub(crate) fn heal(&mut self) {
        self.settings.loss_ppm = 0;
        self.settings.duplicate_ppm = 0;
    }

    pub(crate) fn sample_latency(&mut self) -> Duration {
        let NetworkSettings { latency, jitter, .. } = self.settings;
        let jitter = u64::try_from(jitter.as_nanos()).unwrap_or(u64::MAX);
        MIN_LATENCY + latency + Duration::from_nanos(self.random.next_u64() % jitter.max(1))
    }

    pub(crate) fn loses(&mut self, link: Link) -> bool {
        self.chance(self.settings.loss_ppm.max(link.loss_ppm))
    }

    pub(crate) fn duplicates(&mut self, link: Link) -> bool {
        self.chance(self.settings.duplicate_ppm.max(link.duplicate_ppm))
    }

    /// Returns true with a probability of `ppm` in a million.
    fn chance(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.random.next_u64() % 1_000_000 < u64::from(ppm)
    }
}

/// Added to the scenario's latency, which may be zero.
const MIN_LATENCY: Duration = Duration::from_millis(1);
/// An upper bound on a message's latency beyond the scenario's settings.
const HOP: Duration = Duration::from_millis(5);
