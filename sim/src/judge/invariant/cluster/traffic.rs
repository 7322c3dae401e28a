//! S35, bounded traffic: over TCP, a settled cluster sends each entry to a follower once, appends no
//! entry that was not proposed, and needs no fsync without a new entry. Its messages are bounded by
//! its ticks, reads and entries. While members are connected, a snapshot is hardly retransmitted.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;
use lessor_raft::simulation::Stats;

use super::stability::Settled;
use super::{TICK, is_fast_cluster, message_bytes, within};
use crate::judge::{Check, Checker, ClusterEvent, Event, Health, Kind, PropertyDef, Severity};
use crate::scenario::Scenario;

#[derive(Default)]
pub(crate) struct Traffic {
    applies: bool,
    peers: u64,
    settled: Settled,
    health: Health,
    reads: u64,
    /// The last two of each member since the cluster settled, oldest first.
    samples: BTreeMap<MemberId, [Option<Sample>; 2]>,
    /// Each member's dropped snapshot bytes at its first sample under this leader and connection.
    dropped: BTreeMap<MemberId, u64>,
}

#[derive(Clone, Copy)]
struct Sample {
    at: Duration,
    reads: u64,
    stats: Stats,
}

impl Traffic {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let peers = u64::from(scenario.members) - 1;
        Self { applies: is_fast_cluster(scenario), peers, ..Self::default() }
    }

    /// Checks the work between the last two samples. Its cause may lie between the first two.
    fn check_interval(&self, member: MemberId, [first, before, last]: [Sample; 3]) -> Check {
        let added = |of: fn(&Stats) -> u64| of(&last.stats) - of(&before.stats);
        let entries = last.stats.last_index - first.stats.last_index;
        let ticks = (last.at - before.at).as_millis().div_ceil(TICK.as_millis());
        let ticks = u64::try_from(ticks).unwrap_or(u64::MAX) + 1;
        // An append and the news of its commit, a heartbeat per tick and per read, or the responses to them.
        let per_follower = 2 * entries + ticks + (last.reads - first.reads);
        let followers = if self.health.primary == Some(member) { self.peers } else { 1 };
        let gossip = self.peers * ticks.div_ceil(3);
        within([
            ("messages", added(|it| it.messages_sent), followers * per_follower + gossip),
            ("entries received", added(|it| it.entries_received), added(|it| it.last_index)),
            ("fsyncs of the log", added(|it| it.saves), entries),
        ])
    }
}

impl Checker for Traffic {
    const PROPERTY: PropertyDef = PropertyDef::safety("S35", "bounded traffic");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.settled.on_event(event);
        match event.kind {
            Kind::Confirm(_) => self.reads += 1,
            Kind::Log(_) => self.dropped.clear(),
            Kind::Committed(entry) if entry.proposal.is_none() && self.settled.is_settled => {
                return Check::fail(
                    "only proposed entries",
                    format_args!("a no-op {}", entry.index),
                );
            }
            _ => {}
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        self.settled.on_cluster_event(now, event, Severity::Calm);
        if let ClusterEvent::Health(health) = event {
            self.health.clone_from(health);
        }
        if !self.settled.is_settled {
            self.samples.clear();
        }
        if self.health.severity > Severity::Connected || !self.health.has_streams {
            self.dropped.clear();
            return Check::skip();
        }
        let ClusterEvent::Sample { member, stats, .. } = *event else { return Check::skip() };
        let sample = Sample { at: now, reads: self.reads, stats };
        let samples = self.samples.entry(member).or_default();
        if let [Some(first), Some(before)] = std::mem::replace(samples, [samples[1], Some(sample)])
        {
            return self.check_interval(member, [first, before, sample]);
        }
        let dropped = stats.snapshot_bytes_dropped;
        let dropped = dropped - *self.dropped.entry(member).or_insert(dropped);
        // What was in flight before, and one more window if the connection was half-open.
        let limit = 2 * 17 * message_bytes(self.health.max_log_bytes);
        within([("snapshot bytes sent in vain", dropped, limit)])
    }
}
