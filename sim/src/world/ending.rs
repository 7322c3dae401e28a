//! The end of the faults, for all members or for a majority, and the end of the run.

use std::time::Duration;

use lessor::MemberId;

use super::World;
use super::parts::storage::Medium;
use crate::judge::{End, Exchange, Kind, OverBy};
use crate::scenario::{DELAYS, Fault, FaultKind};

impl World {
    /// The members that are healthy from the ending on; all members if the scenario has no ending.
    pub(super) fn core(&self) -> Vec<MemberId> {
        self.members().filter(|member| self.is_in_core(*member)).collect()
    }

    pub(super) fn is_in_core(&self, member: MemberId) -> bool {
        // A core with roles is unknown until the ending resolves them.
        let ending = self.scenario.ending.as_ref().filter(|_| self.scenario.core.is_empty());
        ending.is_none_or(|ending| ending.core.is_empty() || ending.core.contains(&member))
    }

    pub(super) fn begin_ending(&mut self) {
        self.resolve_core();
        let core = self.core();
        self.report_unfired_faults();
        self.run.heal();
        self.emit(None, Kind::Healed { core: &core, all: core.len() >= self.machines.len() });
        self.heal_core();
    }

    /// Whether a step of the scenario, or of an injector, injects a fault after this time.
    pub(super) fn has_fault_after(&self, at: Duration) -> bool {
        let mut steps = self.scenario.steps.iter().chain(self.steps.added());
        steps.any(|step| step.at > at && step.action.is_primitive_fault())
    }

    /// Ends the faults of steps after the ending, and those that would outlast any audit.
    pub(super) fn heal_for_audit(&mut self) {
        let healed = self.scenario.ending.as_ref().map_or(Duration::ZERO, |ending| ending.at);
        if self.has_fault_after(healed) {
            self.heal_core();
        }
        // A log that is slower than the request timeout lets no request succeed.
        self.with_modelled_log(|raft, _| raft.set_delays(DELAYS));
        // A process's time stands still until its clock has made up for a backward step.
        for member in self.core() {
            if self.machines.clock_deficit(self.now(), member) > LONGEST_STANDSTILL {
                self.end_process(member);
            }
        }
        self.drain_log();
    }

    /// Heals the core, and cuts off all others for ever.
    fn heal_core(&mut self) {
        let core = self.core();
        self.network.heal();
        let mut ended = self.faults.active_mut().end_for(&core);
        ended.extend(self.deployment.heal());
        self.emit_faults_ended(&ended, OverBy::Ending);
        let others = self.members().filter(|member| !core.contains(member));
        for (number, member) in others.enumerate() {
            let step = self.steps.len() + number;
            if !self.faults.active().lasts(step) {
                let fault = Fault::Isolate { member, span: None };
                self.emit(None, Kind::Ordered { step, fault: &fault });
                self.faults.active_mut().begin(step, fault);
                self.faults.outcomes.begin(
                    self.run.now(),
                    step,
                    Some(FaultKind::Isolate.name()),
                    1,
                );
                // The isolated member may have been the leader.
                self.health.record_mut().disturb(self.run.now());
            }
        }
        self.faults_changed();
        for member in core {
            self.with_modelled_log(|raft, _| raft.lose_nothing(member));
            self.machines.storage_mut(member).heal();
            let process = self.process_number(member);
            let started = !self.is_dead(member);
            self.resume(member, process);
            if !started {
                self.restart(member);
            }
        }
    }

    /// Restarts a member of the core whose process has exited after the faults ended.
    pub(super) fn revive(&mut self, member: MemberId) {
        let ending = !self.allows_faults() && self.core().contains(&member);
        if ending && !self.machines.is_started(member) {
            if self.machines.storage(member).medium() == Medium::Refused {
                self.exchange_disk(member, Exchange::Empty);
            }
            self.restart(member);
        }
    }

    /// Ends the run, and tells the checkers how the cluster stands.
    pub(super) fn end(&mut self) {
        let core = self.core();
        let running = core.iter().filter(|member| self.machines.is_started(**member)).count();
        let primary = self.primary().filter(|primary| self.can_lead(*primary));
        let is_connected =
            |member: &MemberId| primary.is_some_and(|it| self.are_connected(it, *member));
        let log = self.scenario.log;
        let change = log.commit + log.apply + log.confirm + self.scenario.disks.latency;
        let losses =
            self.faults.outcomes.counts().remove(FaultKind::Lose.name()).unwrap_or_default();
        let end = End {
            owed: !self.allows_faults() && 2 * running > self.machines.len(),
            primary,
            connected: core.iter().copied().filter(is_connected).collect(),
            stable_since: self
                .health
                .healthy_since(&core)
                .map_or(self.now(), |since| since.min(self.now())),
            clock: primary.map_or(lessor::Instant::ZERO, |it| self.clock(it).read(self.now())),
            losses: u32::try_from(losses.effective).unwrap_or(u32::MAX),
            latency: 4 * change + self.network.round_trips(),
            ..End::default()
        };
        // A host with its own store may have survived the failures of its disk.
        for member in self.members() {
            self.count_disk_failures(member, self.machines.storage(member).disk().take_met());
        }
        self.run.end(self.scenario.duration);
        self.emit(None, Kind::Ended(&end));
    }
}

/// The operator restarts a member whose clock is further behind than this when the audit begins.
const LONGEST_STANDSTILL: Duration = Duration::from_secs(10);
