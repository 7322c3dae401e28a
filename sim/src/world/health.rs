//! Keeps the health record in step with the faults, and shows it to the checkers of a Raft cluster.

use std::time::Duration;

use lessor::{Entry, Instant, MemberId};

use super::World;
use super::parts::process::ProcessState;
use crate::env::active_faults::Link;
use crate::judge::health::{Part, parts_of};
use crate::judge::{Event, Health, Kind, entry_bytes, message_bytes};
use crate::scenario::FaultKind;
use crate::scenario::Impaired;

impl World {
    /// Updates the health record. Call it after each change of the active faults.
    pub(super) fn update_health(&mut self) {
        let members: Vec<_> = self.members().collect();
        for part in parts_of(&members) {
            let is_faulty = self.is_faulty(part);
            self.health.record_mut().set_faulty(self.run.now(), part, is_faulty);
            // A fault of the founder can hold up its wait, or set it back.
            if let (Some(wait), Part::Process(member) | Part::Disk(member)) =
                (self.deployment.recovery_wait, part)
                && is_faulty
                && self.deployment.founders() == [member]
            {
                let until = self.now().saturating_add(wait).saturating_add(SAMPLE_INTERVAL);
                self.health.record_mut().impair(part, until);
            }
        }
        if self.scenario.runs_raft_host() {
            self.sample_health(&members);
        }
    }

    /// Records that a fault without a duration hits this part, or delays one of its operations.
    pub(super) fn impair(&mut self, part: Part, delay: Duration) {
        self.health.record_mut().impair(part, self.run.now().saturating_add(delay));
        if self.scenario.runs_raft_host() && !self.health.last_sample().quorum.is_empty() {
            self.update_health();
        }
    }

    /// Records what a fault impairs as it starts.
    pub(super) fn impair_at(&mut self, member: MemberId, impaired: Impaired) {
        let links =
            |other| [(member, other), (other, member)].map(|(from, to)| Part::Link { from, to });
        let parts = match impaired {
            Impaired::Process => vec![Part::Process(member)],
            Impaired::Disk => vec![Part::Disk(member)],
            Impaired::Bandwidth => vec![Part::Bandwidth(member)],
            Impaired::Links => self.members().filter(|it| *it != member).flat_map(links).collect(),
        };
        parts.into_iter().for_each(|part| self.health.record_mut().impair(part, self.run.now()));
        self.update_health();
    }

    /// Records a fault that affects the whole cluster.
    pub(super) fn disturb_cluster(&mut self) {
        self.health.record_mut().disturb(self.run.now());
        self.update_health();
    }

    pub(super) fn count_committed(&mut self, entry: &Entry) {
        if self.scenario.runs_raft_host() {
            let message_bytes = message_bytes(self.scenario.deployment.max_log_bytes);
            self.health.count_committed(entry_bytes(entry.proposal.as_ref()), message_bytes);
        }
    }

    fn is_faulty(&self, part: Part) -> bool {
        let lasting = self.faults.active();
        let has =
            |member, part| self.conditions(member).any(|it| it.kind().impairs() == Some(part));
        match part {
            Part::Process(member) => {
                let process = self.machines.process(member);
                // A process that is down counts as faulty, because an exit without a fault or a request to stop is a
                // violation in itself.
                !process.is_started()
                    || process.is_failing()
                    || process.is_paused()
                    || self.machines.storage(member).has_lost_log()
                    || !self.machines.clock_deficit(self.now(), member).is_zero()
                    || has(member, Impaired::Process)
                    || PROCESS_FAULTS.iter().any(|kind| lasting.has(*kind, member))
            }
            Part::Disk(member) => {
                lasting.has(FaultKind::SlowDisk, member)
                    || lasting.has(FaultKind::HoldStore, member)
                    || has(member, Impaired::Disk)
            }
            Part::Bandwidth(member) => has(member, Impaired::Bandwidth),
            Part::Link { from, to } => {
                lasting.link(from, to) != Link::default()
                    || has(from, Impaired::Links)
                    || has(to, Impaired::Links)
            }
        }
    }

    fn sample_health(&mut self, members: &[MemberId]) {
        let quorum = self.healthy_quorum();
        let voters = self.deployment.voters();
        let changing = self.deployment.changing();
        // The operator waits before it removes a member that has lost its log.
        let is_leaving = |member| {
            self.deployment.is_leaving(member) && !self.machines.storage(member).has_lost_log()
        };
        let is_alone = |member: &MemberId| {
            !members.iter().any(|other| other != member && self.are_connected(*member, *other))
        };
        let current = Health {
            is_removal_due: matches!(*changing, [member] if is_leaving(member))
                && quorum.len() + 1 == members.len(),
            quorum,
            primary: self.primary(),
            cut_off: voters.iter().copied().filter(is_alone).collect(),
            voters: voters.len(),
            changing: changing.len(),
            max_log_bytes: self.scenario.deployment.max_log_bytes,
            ..Health::default()
        };
        let any_stopping = members.iter().any(|member| self.is_stopping(*member));
        if self.health.sample(self.now(), members, any_stopping, current) {
            self.deployment.addresses_replicated();
        }
        if !self.has_ended() {
            let kind = Kind::Health(self.health.last_sample());
            self.observers.check(&Event {
                now: self.now(),
                member: None,
                clock: Instant::ZERO,
                kind,
            });
        }
    }

    /// The largest set of healthy, connected voters, if it is a majority however the changes in progress end.
    pub(super) fn healthy_quorum(&self) -> Vec<MemberId> {
        let voters = self.deployment.voters();
        let staying: Vec<_> = voters.iter().copied().filter(|it| !self.is_stopping(*it)).collect();
        let mut quorum = self.health.record().largest_healthy_set(self.now(), &staying);
        let may_vote = |member: &MemberId| {
            // A new member must not vote before it has the state.
            let has_state = self.deployment.founders().contains(member)
                || self
                    .observers
                    .oracle()
                    .applied(*member)
                    .is_some_and(|state| state.applied.0 > 0);
            voters.contains(member) || self.deployment.changing().contains(member) && has_state
        };
        // A leader transfers its leadership if a write waits for its hung disk, provided that it runs and reaches the quorum.
        let hands_over = |leader: MemberId| {
            let connected_since =
                self.health.record().connected_since(&[&quorum[..], &[leader]].concat());
            self.machines.storage(leader).stalled_until() > self.now()
                && connected_since.is_some_and(|since| since <= self.now())
        };
        // Raft keeps a leader that is merely slow, or that reaches only some of its peers.
        let is_degraded = |leader: MemberId| {
            !quorum.contains(&leader)
                && !hands_over(leader)
                && self
                    .machines
                    .members()
                    .any(|other| other != leader && self.are_connected(leader, other))
        };
        if 2 * quorum.len() <= self.machines.members().filter(may_vote).count()
            || self.log.leader().is_some_and(is_degraded)
        {
            quorum.clear();
        }
        quorum
    }

    pub(super) fn is_stopping(&self, member: MemberId) -> bool {
        self.machines.process(member).state() == ProcessState::Stopping
    }
}

pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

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
