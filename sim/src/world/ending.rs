//! The liveness phase: from some moment on nothing goes wrong any more, for all members or for a
//! majority, and every promise must be kept.

use std::time::Duration;

use lessor::MemberId;

use super::machine::{Medium, Process};
use super::{Phase, World};
use crate::judge::{Exchange, Kind, OverBy};
use crate::scenario::{Fault, FaultKind, PartName};

impl World {
    /// The members that are whole from the ending on; all of them if there is none.
    pub(super) fn core(&self) -> Vec<MemberId> {
        let ending = self.scenario.ending.as_ref();
        let core = ending.map(|ending| &ending.core).filter(|core| !core.is_empty());
        self.members().filter(|member| core.is_none_or(|core| core.contains(member))).collect()
    }

    /// Heals the core, and cuts off all others for ever.
    pub(super) fn begin_ending(&mut self) {
        let core = self.core();
        self.stable_since = self.now;
        self.phase = Phase::Healed;
        self.links.heal();
        self.deployment.conditions.clear();
        let all = core.len() >= self.machines.len();
        self.emit(None, Kind::Healed { core: &core, all });
        let ended = self.injected.lasting.end_for(&core);
        self.are_over(&ended, OverBy::Ending);
        let others = self.members().filter(|member| !core.contains(member));
        for (number, member) in others.enumerate() {
            let step = self.scenario.steps.len() + number;
            let fault = Fault::Isolate { member, span: None };
            self.emit(None, Kind::Ordered { step, fault: &fault });
            self.injected.lasting.begin(step, fault);
            self.injected.ordered(FaultKind::Isolate, 1);
        }
        self.weather_changed();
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

    /// The first store to open after a restore defines the log. An empty one waits for a restored one that may yet open.
    pub(crate) fn awaits_restore(&self, member: MemberId) -> bool {
        let has = |member, disk| self.machines.of(member).exchanged == Some(disk);
        let may_open =
            |other: &MemberId| self.phase == Phase::Faulty || self.core().contains(other);
        self.restores
            && has(member, Exchange::Empty)
            && self.members().filter(may_open).any(|other| has(other, Exchange::Older))
    }

    /// Whether a member leads a majority that hears it.
    pub(super) fn is_led(&self) -> bool {
        self.log.leader().is_some_and(|leader| self.can_lead(leader))
    }

    /// Whether a member runs and reaches a majority of those that run.
    pub(super) fn can_lead(&self, member: MemberId) -> bool {
        let heard = || self.machines.members().filter(|other| self.hears(member, *other));
        self.hears(member, member) && 2 * heard().count() > self.machines.len()
    }

    /// Whether the ending has begun with a majority that a member leads or is elected to lead. A demoted
    /// sole member is never elected.
    pub(super) fn is_owed(&self) -> bool {
        let core = self.core();
        let is_local = self.scenario.log_name == PartName::LOCAL;
        if is_local && core.iter().any(|member| self.machines.of(*member).resigned) {
            return false;
        }
        let runs = |member: &&MemberId| self.machines.of(**member).is_started();
        self.phase != Phase::Faulty && 2 * core.iter().filter(runs).count() > self.machines.len()
    }

    /// Members of the core that have neither opened nor ended in a minute.
    pub(super) fn unsettled(&self) -> Vec<MemberId> {
        let unsettled = |member: &MemberId| {
            let machine = self.machines.of(*member);
            let long = self.now.saturating_sub(machine.since) > Duration::from_secs(60);
            let changes = matches!(machine.process, Process::Opening | Process::Stopping);
            long && !machine.paused && changes
        };
        self.core().into_iter().filter(unsettled).collect()
    }

    /// Whether the host of a member should have been asked again by now to delete keys of leases that have ended.
    pub(super) fn keys_are_overdue(&self, member: MemberId) -> bool {
        let machine = self.machines.of(member);
        let calm = self.stable_since.max(machine.since).max(machine.slow_until);
        let due = machine.keys.due(calm).is_some_and(|due| due < self.now);
        let is_slow = |kind: &FaultKind| self.injected.lasting.has(*kind, member);
        due && machine.is_up() && !machine.paused && !DELAY_DELETIONS.iter().any(is_slow)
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
}

/// While one of these lasts, a member may be late to have its host delete keys.
const DELAY_DELETIONS: [FaultKind; 6] = [
    FaultKind::SlowDisk,
    FaultKind::FullDisk,
    FaultKind::FailSync,
    FaultKind::HoldStore,
    FaultKind::Starve,
    FaultKind::Drift,
];
/// What the network takes at most, besides what the scenario says.
const HOP: Duration = Duration::from_millis(5);
