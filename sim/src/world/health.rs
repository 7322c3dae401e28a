//! Decides from the active faults alone which members of a Raft cluster are healthy.

use std::time::Duration;

use lessor::MemberId;
use lessor_raft::Remedy;

use super::World;
use super::machine::Process;
use crate::env::active_faults::Link;
use crate::fault::Condition;
use crate::judge::{ClusterEvent, Health, Severity};
use crate::scenario::FaultKind;

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// A disk operation that takes this long is a failure that the cluster must route around.
pub(super) const HANG: Duration = Duration::from_secs(5);
/// Covers a handshake timeout at the old address, a round of gossip and a commit.
const REPLICATION_TIME: Duration = Duration::from_secs(4);

impl World {
    pub(super) fn sample_health(&mut self) {
        if !self.scenario.runs_raft_host() {
            return;
        }
        let primary = self.log.leader().filter(|leader| self.watch.oracle.is_primary(*leader));
        let is_disturbed = std::mem::take(&mut self.deployment.is_disturbed);
        let responsive: Vec<_> =
            self.members().filter(|member| !is_disturbed && self.is_responsive(*member)).collect();
        let quorum = self.healthy_quorum(&responsive);
        let is_mixed = self.tuning().legacy.is_some();
        let is_faulty =
            is_mixed || responsive.len() < self.machines.len() || !self.are_linked(&responsive);
        let is_impaired =
            |member: &MemberId| self.is_throttled(*member) || self.has_slow_disk(*member);
        let is_unimpaired = !is_faulty && !responsive.iter().any(is_impaired);
        self.deployment.is_unimpaired = is_unimpaired;
        let severity = if is_faulty {
            Severity::Faulty
        } else if !self.deployment.changing.is_empty()
            || responsive.iter().any(|member| self.is_throttled(*member))
            || primary.is_none_or(|primary| self.has_slow_disk(primary))
        {
            Severity::Connected
        } else if responsive.iter().any(|member| self.has_slow_disk(*member)) {
            Severity::SlowFollowers
        } else {
            Severity::Calm
        };
        let since = self
            .deployment
            .new_address
            .map(|since| if severity == Severity::Calm { since } else { self.now });
        self.deployment.new_address = since.filter(|since| self.now < *since + REPLICATION_TIME);
        let severity = if severity != Severity::Faulty && self.may_dial_old_address() {
            Severity::Connected
        } else {
            severity
        };
        let is_alone = |member: &MemberId| {
            !self.machines.members().any(|other| other != *member && self.hears(*member, other))
        };
        let voters = &self.deployment.voters;
        let cut_off = voters.iter().copied().filter(is_alone).collect();
        // The operator waits before it removes a member that has lost its log.
        let is_leaving = |member| {
            self.deployment.leaving.contains(&member) && !self.machines.of(member).has_lost_its_log
        };
        let is_removal_due = matches!(self.deployment.changing[..], [member] if is_leaving(member))
            && quorum.len() + 1 == self.machines.len()
            && primary.is_some_and(|primary| quorum.contains(&primary));
        let health = Health {
            quorum,
            severity,
            is_disturbed,
            primary,
            cut_off,
            voters: voters.len(),
            changing: self.deployment.changing.len(),
            max_log_bytes: self.tuning().max_log_bytes,
            is_unimpaired,
            is_removal_due,
            has_streams: self.has_streams(),
            is_mixed,
        };
        self.observe_cluster(None, &ClusterEvent::Health(&health));
    }

    /// A member that has just started tries the configured address of a peer first, even if that peer has moved.
    fn may_dial_old_address(&self) -> bool {
        self.machines.iter().any(|(_, machine)| machine.moves > 0)
            && self.machines.iter().any(|(_, machine)| self.now < machine.since + REPLICATION_TIME)
    }

    /// A registered fault has struck. The checkers learn of it now, and again with the next sample.
    pub(super) fn disturb_cluster(&mut self) {
        if !std::mem::replace(&mut self.deployment.is_disturbed, true) {
            self.sample_health();
            self.deployment.is_disturbed = true;
        }
    }

    /// The largest set of healthy, connected voters, if it is a majority however the changes in progress end.
    fn healthy_quorum(&self, responsive: &[MemberId]) -> Vec<MemberId> {
        let voters = &self.deployment.voters;
        let is_healthy = |member: &MemberId| {
            voters.contains(member) && !self.has_slow_disk(*member) && !self.is_throttled(*member)
        };
        let healthy: Vec<_> = responsive.iter().copied().filter(is_healthy).collect();
        let mut quorum = Vec::new();
        for mask in (1..1_u32 << healthy.len()).rev() {
            if mask.count_ones() as usize > quorum.len() {
                let subset: Vec<_> = (0..healthy.len())
                    .filter(|at| mask >> at & 1 == 1)
                    .map(|at| healthy[at])
                    .collect();
                if self.are_linked(&subset) {
                    quorum = subset;
                }
            }
        }
        let may_vote = |member: &MemberId| {
            // A new member must not vote before it has the state.
            let has_state = self.deployment.founders.contains(member)
                || self.watch.oracle.applied(*member).is_some_and(|state| state.applied.0 > 0);
            voters.contains(member) || self.deployment.changing.contains(member) && has_state
        };
        // Raft keeps a leader that is merely slow, or reaches only some.
        let is_degraded = |leader: MemberId| {
            !quorum.contains(&leader)
                && self.machines.of(leader).hung_until <= self.now
                && self.machines.members().any(|other| other != leader && self.hears(leader, other))
        };
        if 2 * quorum.len() <= self.machines.members().filter(may_vote).count()
            || self.log.leader().is_some_and(is_degraded)
        {
            quorum.clear();
        }
        quorum
    }

    fn is_responsive(&self, member: MemberId) -> bool {
        let machine = self.machines.of(member);
        let has = |kind| self.injected.lasting.has(kind, member);
        machine.process == Process::Up
            && !(machine.paused || machine.has_lost_its_log || machine.clock_stepped_back)
            && !(has(FaultKind::Starve)
                || has(FaultKind::Drift)
                || has(FaultKind::FullDisk)
                || self.refuses_connections(member))
    }

    fn has_slow_disk(&self, member: MemberId) -> bool {
        let has = |kind| self.injected.lasting.has(kind, member);
        has(FaultKind::SlowDisk)
            || has(FaultKind::HoldStore)
            || self.now < self.machines.of(member).slow_until
            || self.conditions(member).any(|it| matches!(it, Condition::DiskThroughput(_)))
            || self.cannot_spool(member)
    }

    fn is_throttled(&self, member: MemberId) -> bool {
        self.conditions(member).any(|it| matches!(it, Condition::Bandwidth(_)))
    }

    fn are_linked(&self, members: &[MemberId]) -> bool {
        let is_clear = |from, to| self.injected.lasting.link(from, to) == Link::default();
        members.iter().all(|from| members.iter().all(|to| is_clear(*from, *to)))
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
