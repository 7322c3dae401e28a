//! The end of the faults, for all members or for a majority, and the end of the run.

use std::time::Duration;

use lessor::MemberId;

use super::machine::Medium;
use super::{Phase, World};
use crate::judge::{End, Exchange, Kind, OverBy};
use crate::scenario::{DELAYS, Fault, FaultKind, Instruction};

impl World {
    /// The members that are healthy from the ending on; all of them if there is none.
    pub(super) fn core(&self) -> Vec<MemberId> {
        self.members().filter(|member| self.is_in_core(*member)).collect()
    }

    pub(super) fn is_in_core(&self, member: MemberId) -> bool {
        let ending = self.scenario.ending.as_ref();
        ending.is_none_or(|ending| ending.core.is_empty() || ending.core.contains(&member))
    }

    pub(super) fn begin_ending(&mut self) {
        let core = self.core();
        self.phase = Phase::Healed;
        self.emit(None, Kind::Healed { core: &core, all: core.len() >= self.machines.len() });
        self.heal_core();
    }

    /// Ends the faults of steps after the ending, and those that would outlast any audit.
    pub(super) fn heal_for_audit(&mut self) {
        let healed = self.scenario.ending.as_ref().map_or(Duration::ZERO, |ending| ending.at);
        let mut later = self.scenario.steps.iter().filter(|step| step.at > healed);
        if later.any(|step| matches!(step.action, Instruction::Fault(_))) {
            self.heal_core();
        }
        // A log that is slower than the request timeout lets no request succeed.
        self.order(|raft, _| raft.set_delays(DELAYS));
        // A process's time stands still until its clock has made up for a backward step.
        for member in self.core() {
            if self.machines.of(member).clock_deficit(self.now) > LONGEST_STANDSTILL {
                self.end_process(member);
            }
        }
        self.settle();
    }

    /// Heals the core, and cuts off all others for ever.
    fn heal_core(&mut self) {
        let core = self.core();
        self.links.heal();
        self.deployment.conditions.clear();
        let ended = self.injected.lasting.end_for(&core);
        self.are_over(&ended, OverBy::Ending);
        let others = self.members().filter(|member| !core.contains(member));
        for (number, member) in others.enumerate() {
            let step = self.scenario.steps.len() + number;
            if !self.injected.lasting.lasts(step) {
                let fault = Fault::Isolate { member, span: None };
                self.emit(None, Kind::Ordered { step, fault: &fault });
                self.injected.lasting.begin(step, fault);
                self.injected.ordered(FaultKind::Isolate, 1);
                // It may have been the leader.
                self.vitals.record.disturb(self.now);
            }
        }
        self.faults_changed();
        for member in core {
            self.order(|raft, _| raft.lose_nothing(member));
            let machine = self.machines.of_mut(member);
            machine.crashing = None;
            machine.disk.heal();
            let (process, started) = (machine.processes, machine.is_started());
            self.resume(member, process);
            if !started {
                self.restart(member);
            }
        }
    }

    /// A member's process has ended: in the ending, one of the core is started again.
    pub(super) fn revive(&mut self, member: MemberId) {
        let ending = self.phase != Phase::Faulty && self.core().contains(&member);
        if ending && !self.machines.of(member).is_started() {
            if self.machines.of(member).medium == Medium::Refused {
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
        let hears = |member: &MemberId| primary.is_some_and(|it| self.hears(it, *member));
        let log = self.scenario.log;
        let change = log.commit + log.apply + log.confirm + self.scenario.disks.latency;
        let end = End {
            owed: self.phase != Phase::Faulty && 2 * running > self.machines.len(),
            primary,
            connected: core.iter().copied().filter(hears).collect(),
            stable_since: self.healthy_since(&core).map_or(self.now, |since| since.min(self.now)),
            clock: primary.map_or(lessor::Instant::ZERO, |it| self.clock(it).read(self.now)),
            losses: u32::try_from(self.injected.effective(FaultKind::Lose)).unwrap_or(u32::MAX),
            latency: 4 * change + self.round_trips(),
            ..End::default()
        };
        if self.audit.is_some() {
            self.findings.audited_until = Some(self.now);
        }
        (self.phase, self.until) = (Phase::Over, None);
        self.emit(None, Kind::Ended(&end));
    }

    /// The first store to open after a restore defines the log. An empty one waits for a restored one that may yet open.
    pub(crate) fn awaits_restore(&self, member: MemberId) -> bool {
        let has = |member, disk| self.machines.of(member).exchanged == Some(disk);
        let may_open = |other: &MemberId| self.phase == Phase::Faulty || self.is_in_core(*other);
        self.restores
            && has(member, Exchange::Empty)
            && self.members().filter(may_open).any(|other| has(other, Exchange::Older))
    }

    /// Whether a member leads a majority that it reaches.
    pub(super) fn is_led(&self) -> bool {
        self.log.leader().is_some_and(|leader| self.can_lead(leader))
    }

    /// Whether a member runs and reaches a majority of those that run.
    pub(super) fn can_lead(&self, member: MemberId) -> bool {
        let heard = || self.machines.members().filter(|other| self.hears(member, *other));
        self.hears(member, member) && 2 * heard().count() > self.machines.len()
    }

    /// Whether two members run, and messages go both ways between them.
    pub(super) fn hears(&self, one: MemberId, other: MemberId) -> bool {
        let runs = |member: MemberId| {
            let machine = self.machines.of(member);
            machine.is_up() && !machine.paused
        };
        runs(one) && runs(other) && (one == other || self.injected.lasting.connects(one, other))
    }

    /// What the network adds to a change that needs a few messages one after the other, at most, if it
    /// loses none.
    pub(super) fn round_trips(&self) -> Duration {
        8 * (self.scenario.network.latency + self.scenario.network.jitter + HOP)
    }
}

/// What the network takes at most, besides what the scenario says.
const HOP: Duration = Duration::from_millis(5);
/// The operator restarts a member whose clock is further behind than this when the audit begins.
const LONGEST_STANDSTILL: Duration = Duration::from_secs(10);
