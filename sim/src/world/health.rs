//! Keeps the [health record](HealthRecord) in step with the faults, and shows it to the checkers of a Raft cluster.

use std::time::Duration;

use lessor::{Entry, MemberId};
use lessor_raft::Remedy;

use super::World;
use super::machine::Process;
use crate::env::active_faults::Link;
use crate::fault::Condition;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::health::{HealthRecord, Part, parts_of};
use crate::judge::{ClusterEvent, Health, entry_bytes, message_bytes};
use crate::scenario::{FaultKind, Script};

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// A disk operation that takes this long is a failure that the cluster must route around.
pub(super) const HANG: Duration = Duration::from_secs(5);

/// The health record, and what was last derived from it.
pub(super) struct Vitals {
    pub(super) record: HealthRecord,
    pub(super) bounds: Bounds,
    /// When a membership change was last requested or completed.
    pub(super) reconfigured_at: Duration,
    committed_bytes: u64,
    /// The start of the healthy period in which the cluster last settled, with its followers' disks left out.
    settled_in: Option<Duration>,
    last: Health,
}

impl Vitals {
    pub(super) fn new(scenario: &Script) -> Self {
        Self {
            record: HealthRecord::new(scenario.members),
            bounds: Bounds::new(scenario),
            reconfigured_at: Duration::ZERO,
            committed_bytes: 0,
            settled_in: None,
            last: Health::default(),
        }
    }

    /// Whether all members were healthy at the last sample.
    pub(super) fn is_unimpaired(&self) -> bool {
        self.last.unimpaired_since.is_some()
    }
}

impl World {
    /// Call it after each change of the active faults.
    pub(super) fn update_health(&mut self) {
        let members: Vec<_> = self.members().collect();
        for part in parts_of(&members) {
            let is_faulty = self.is_faulty(part);
            self.vitals.record.set_faulty(self.now, part, is_faulty);
        }
        if self.scenario.runs_raft_host() {
            let health = self.cluster_health(&members);
            self.observe_cluster(None, &ClusterEvent::Health(&health));
            self.vitals.last = health;
        }
    }

    /// A fault without a duration strikes this part, or delays one of its operations.
    pub(super) fn impair(&mut self, part: Part, delay: Duration) {
        self.vitals.record.impair(part, self.now.saturating_add(delay));
        if self.scenario.runs_raft_host() && !self.vitals.last.quorum.is_empty() {
            self.update_health();
        }
    }

    /// A fault strikes the whole cluster.
    pub(super) fn disturb_cluster(&mut self) {
        self.vitals.record.disturb(self.now);
        self.update_health();
    }

    /// A Raft member that recovers may have to receive the whole log.
    pub(super) fn count_committed(&mut self, entry: &Entry) {
        if self.scenario.runs_raft_host() {
            let message_bytes = message_bytes(self.tuning().max_log_bytes);
            let Vitals { record, bounds, committed_bytes: bytes, .. } = &mut self.vitals;
            *bytes += entry_bytes(entry.proposal.as_ref());
            record.set_catch_up(bounds.of(Promise::Transfer { bytes: *bytes, message_bytes }));
        }
    }

    /// From when on these members are healthy and their membership is settled; `None` while a fault is active.
    pub(super) fn healthy_since(&self, members: &[MemberId]) -> Option<Duration> {
        Some(self.vitals.record.healthy_since(members)?.max(self.vitals.reconfigured_at))
    }

    fn is_faulty(&self, part: Part) -> bool {
        let lasting = &self.injected.lasting;
        match part {
            Part::Process(member) => {
                let machine = self.machines.of(member);
                // A process that ends without a fault or a request to stop is a violation.
                !machine.is_started()
                    || machine.is_failing
                    || machine.paused
                    || machine.has_lost_its_log
                    || !machine.clock_deficit(self.now).is_zero()
                    || self.refuses_connections(member)
                    || PROCESS_FAULTS.iter().any(|kind| lasting.has(*kind, member))
            }
            Part::Disk(member) => {
                lasting.has(FaultKind::SlowDisk, member)
                    || lasting.has(FaultKind::HoldStore, member)
                    || self.cannot_spool(member)
                    || self.conditions(member).any(|it| matches!(it, Condition::DiskThroughput(_)))
            }
            Part::Bandwidth(member) => {
                self.conditions(member).any(|it| matches!(it, Condition::Bandwidth(_)))
            }
            Part::Link { from, to } => lasting.link(from, to) != Link::default(),
        }
    }

    fn cluster_health(&mut self, members: &[MemberId]) -> Health {
        let now = self.now;
        let primary = self.primary();
        let quorum = self.healthy_quorum();
        let Vitals { record, bounds, last, .. } = &self.vitals;
        let is_same = !last.quorum.is_empty() && last.quorum.iter().all(|it| quorum.contains(it));
        let quorum_since = if is_same { last.quorum_since.max(record.disturbed_at()) } else { now };

        let is_mixed = self.tuning().legacy.is_some();
        let is_whole = !is_mixed && members.iter().all(|member| !self.is_stopping(*member));
        let so_far = |since: Option<Duration>| since.filter(|since| is_whole && *since <= now);
        let calm_since =
            so_far(self.healthy_since(members)).filter(|_| self.deployment.changing.is_empty());
        let has_lasted = |promise| calm_since.is_some_and(|at| now >= at + bounds.of(promise));
        let voters = &self.deployment.voters;
        let is_settled = voters.len() >= 3 && has_lasted(Promise::Settling);
        let has_addresses = has_lasted(Promise::Failover);

        let is_of_follower = |part| matches!(part, Part::Disk(member) if Some(member) != primary);
        let period = so_far(record.healthy_since_except(members, is_of_follower))
            .map(|since| since.max(self.vitals.reconfigured_at));
        let settled_in = if is_settled { period } else { self.vitals.settled_in };

        // The operator waits before it removes a member that has lost its log.
        let is_leaving = |member| {
            self.deployment.leaving.contains(&member) && !self.machines.of(member).has_lost_its_log
        };
        let is_alone = |member: &MemberId| {
            !members.iter().any(|other| other != member && self.hears(*member, *other))
        };
        let health = Health {
            is_removal_due: matches!(self.deployment.changing[..], [member] if is_leaving(member))
                && quorum.len() + 1 == members.len(),
            quorum,
            quorum_since,
            primary,
            disturbed_at: record.disturbed_at(),
            connected_since: so_far(record.connected_since(members)),
            unimpaired_since: so_far(record.healthy_since(members)),
            is_settled,
            is_stable: period.is_some() && period == settled_in,
            cut_off: voters.iter().copied().filter(is_alone).collect(),
            voters: voters.len(),
            changing: self.deployment.changing.len(),
            transfer: record.catch_up(),
            max_log_bytes: self.tuning().max_log_bytes,
            is_mixed,
        };
        self.vitals.settled_in = settled_in;
        self.deployment.has_new_address &= !has_addresses;
        health
    }

    /// The largest set of healthy, connected voters, if it is a majority however the changes in progress end.
    pub(super) fn healthy_quorum(&self) -> Vec<MemberId> {
        let voters = &self.deployment.voters;
        let staying: Vec<_> = voters.iter().copied().filter(|it| !self.is_stopping(*it)).collect();
        let mut quorum = self.vitals.record.largest_healthy_set(self.now, &staying);
        let may_vote = |member: &MemberId| {
            // A new member must not vote before it has the state.
            let has_state = self.deployment.founders.contains(member)
                || self.watch.oracle.applied(*member).is_some_and(|state| state.applied.0 > 0);
            voters.contains(member) || self.deployment.changing.contains(member) && has_state
        };
        // A leader hands over if its disk hangs, provided that it runs and reaches the quorum.
        let hands_over = |leader: MemberId| {
            let connected_since =
                self.vitals.record.connected_since(&[&quorum[..], &[leader]].concat());
            self.machines.of(leader).hung_until > self.now
                && connected_since.is_some_and(|since| since <= self.now)
        };
        // Raft keeps a leader that is merely slow, or reaches only some.
        let is_degraded = |leader: MemberId| {
            !quorum.contains(&leader)
                && !hands_over(leader)
                && self.machines.members().any(|other| other != leader && self.hears(leader, other))
        };
        if 2 * quorum.len() <= self.machines.members().filter(may_vote).count()
            || self.log.leader().is_some_and(is_degraded)
        {
            quorum.clear();
        }
        quorum
    }

    fn is_stopping(&self, member: MemberId) -> bool {
        self.machines.of(member).process == Process::Stopping
    }

    /// A process of a member is about to end with an error.
    pub(crate) fn remedy_named(&mut self, member: MemberId, process: u64, remedy: Remedy) {
        let machine = self.machines.of(member);
        if self.is_running(member, process) && !self.power_is_off(member) && !machine.is_rotten() {
            let has_lost_its_log = machine.has_lost_its_log;
            self.observe_cluster(Some(member), &ClusterEvent::Failed { remedy, has_lost_its_log });
        }
    }

    pub(crate) fn forward_returned(&mut self, member: MemberId, leader: MemberId, sent: Duration) {
        self.observe_cluster(Some(member), &ClusterEvent::ForwardReturned { member, leader, sent });
    }

    pub(crate) fn observe_cluster(&mut self, member: Option<MemberId>, event: &ClusterEvent<'_>) {
        if !self.has_ended() {
            self.watch.oracle.observe_cluster(self.now, member, event);
            self.watch.write_violations(self.now);
        }
    }
}

/// The lasting faults that impair a member's process, its clock or its host.
const PROCESS_FAULTS: [FaultKind; 7] = [
    FaultKind::Starve,
    FaultKind::Drift,
    FaultKind::FullDisk,
    FaultKind::Subscribe,
    FaultKind::RefuseDeletion,
    FaultKind::LoseRequests,
    FaultKind::LoseAnswers,
];
