//! Starts, pauses and ends the members' processes.

use std::time::Duration;

use lessor::MemberId;
use lessor_raft::Remedy;

use super::parts::agenda::Due;
use super::{HostAction, World};
use crate::env::disk::DiskFailures;
use crate::judge::health::Part;
use crate::judge::{ClusterEvent, Kind, OverBy};
use crate::model::Metrics;
use crate::model::clock::Clock;
use crate::scenario::FaultKind;

impl World {
    /// A member's clock: each has an epoch and a rate of its own.
    pub(crate) fn clock(&self, member: MemberId) -> Clock {
        self.machines.clock(member)
    }

    /// The number of this process of a member.
    pub(crate) fn process_number(&self, member: MemberId) -> u64 {
        self.machines.process(member).number()
    }

    pub(crate) fn is_running(&self, member: MemberId, process: u64) -> bool {
        !self.is_dead(member) && self.process_number(member) == process && !self.has_ended()
    }

    /// Whether a member's machine or process is gone, while its driver does not know yet.
    pub(super) fn is_dead(&self, member: MemberId) -> bool {
        !self.machines.is_started(member)
    }

    pub(super) fn boot(&mut self, member: MemberId) {
        self.machines.boot(self.now(), member);
        self.agenda.push_action(HostAction::Boot(member));
    }

    /// A member serves requests.
    pub(crate) fn booted(&mut self, member: MemberId) {
        self.machines.process_mut(member).serve();
        if self.machines.ids().all(|member| self.machines.is_up(member)) {
            self.log.bootstrap(self.now());
        }
        self.settle();
    }

    pub(super) fn restart(&mut self, member: MemberId) {
        self.emit(Some(member), Kind::Restarted);
        self.machines.storage(member).power_on();
        self.boot(member);
        self.update_health();
    }

    /// Resumes a paused process.
    pub(super) fn resume(&mut self, member: MemberId, process: u64) {
        let Some(inbox) = self.machines.process_mut(member).resume(process) else { return };
        // The engine runs before the buffered messages reach it.
        let delay = Duration::from_micros(100);
        for packet in inbox {
            self.agenda.plan(self.now() + delay, Due::Arrive(packet, process));
        }
        self.emit(Some(member), Kind::Resumed);
        self.agenda.push_action(HostAction::Resume(member));
        self.order(|raft, now| raft.pause(now, member, false));
        self.update_health();
    }

    /// How long a member's engine waits for a processor, now that it is woken.
    pub(crate) fn processor_wait(&mut self, member: MemberId) -> Duration {
        let wait = self.faults.active().starved(member);
        if !wait.is_zero() {
            self.machines.process_mut(member).starve_until(self.run.now() + wait);
            self.health.record_mut().impair(Part::Process(member), self.run.now() + wait);
            self.faults.meets_member(FaultKind::Starve, member);
        }
        wait
    }

    /// How long until a member's engine runs, if it is woken now. A wait in progress outlasts its fault.
    pub(crate) fn time_to_run(&mut self, member: MemberId) -> Duration {
        let in_progress = self.machines.process(member).starved_until().saturating_sub(self.now());
        in_progress.max(self.processor_wait(member))
    }

    /// The engine of this process of a member has ended by itself. One that was aborted may do so when the next
    /// process runs.
    pub(crate) fn process_ended(
        &mut self,
        member: MemberId,
        process: u64,
        outcome: Result<(), String>,
        shown: Option<&Metrics>,
    ) {
        // When a run is over, its log is too, and its members end with it.
        if self.is_dead(member) || self.has_ended() || self.process_number(member) != process {
            return;
        }
        if self.power_is_off(member) {
            // It went while the store was opened.
            return self.power_lost(member);
        }
        self.shows(member, shown, true);
        self.show_disk(member);
        // One that never opened may have met what an aborted engine has left at work.
        if self.machines.is_up(member) && self.machines.storage(member).has_own_commit() {
            self.emit(Some(member), Kind::EndsWrongly("its store is at work"));
        }
        let log_fails = self.machines.process_mut(member).take_log_failure();
        if log_fails {
            self.faults.has_effect(FaultKind::FailLog);
        }
        let has_reason = self.is_stopping(member)
            || self.machines.process(member).is_failing()
            || self.machines.storage(member).is_corrupt()
            || self.deployment.is_leaving(member);
        match outcome {
            Ok(()) if !has_reason => {
                self.emit(Some(member), Kind::EndsWrongly("it ended without being asked to"));
            }
            Ok(()) => self.emit(Some(member), Kind::Stopped),
            // The others have told it not to go on.
            Err(_) if log_fails || self.machines.storage(member).has_lost_log() => {}
            Err(error) => self.failed(member, &error),
        }
        self.machines.storage(member).detach_process();
        self.down(member);
        self.settle();
    }

    fn failed(&mut self, member: MemberId, error: &str) {
        let opening = !self.machines.is_up(member);
        let storage = self.machines.storage_mut(member);
        let (met, rotten) = (storage.disk().take_met(), storage.is_corrupt());
        storage.engine_failed(opening);
        self.emit(Some(member), Kind::Failed { error, met, rotten, opening });
        let DiskFailures { refused, failed_syncs } = met;
        for _ in 0..failed_syncs {
            self.faults.has_effect(FaultKind::FailSync);
        }
        if refused > 0 {
            self.faults.meets_member(FaultKind::FullDisk, member);
        }
    }

    /// A process of a member is about to end with an error.
    pub(crate) fn remedy_named(&mut self, member: MemberId, process: u64, remedy: Remedy) {
        let storage = self.machines.storage(member);
        if self.is_running(member, process) && !self.power_is_off(member) && !storage.is_corrupt() {
            let has_lost_its_log = storage.has_lost_log();
            self.observe_cluster(Some(member), &ClusterEvent::Failed { remedy, has_lost_its_log });
        }
    }

    /// A member's process ends at once, and so does a commit that an aborted engine has left behind.
    pub(super) fn end_process(&mut self, member: MemberId) {
        self.machines.storage(member).detach_process();
        self.machines.cancel_work(member);
        self.agenda.push_action(HostAction::Kill(member));
        if self.machines.is_started(member) {
            self.down(member);
        }
    }

    /// Whether a member's machine has lost its power.
    pub(crate) fn power_is_off(&self, member: MemberId) -> bool {
        self.machines.storage(member).disk().power_is_off()
    }

    /// A member's machine has lost its power.
    pub(crate) fn power_lost(&mut self, member: MemberId) {
        if self.is_dead(member) {
            // It also ends a commit that an aborted engine left behind.
            return self.machines.cancel_work(member);
        }
        self.show_disk(member);
        self.faults.has_effect(FaultKind::Crash);
        let storage = self.machines.storage_mut(member);
        let (waited, cut) = (storage.complete_crash(), storage.disk().last_cut());
        self.machines.cancel_work(member);
        self.emit(Some(member), Kind::PowerLost { waited, cut });
        self.agenda.push_action(HostAction::Kill(member));
        self.down(member);
        self.settle();
    }

    pub(super) fn down(&mut self, member: MemberId) {
        self.machines.exit(member);
        let ended = self.faults.active_mut().process_ended(member);
        self.are_over(&ended, OverBy::Process);
        let all_down = self.machines.ids().all(|member| self.is_dead(member));
        self.emit(Some(member), Kind::Down { all: all_down && self.machines.len() > 1 });
        self.log.consensus_mut().crash(self.run.now(), member);
        self.update_health();
        if !self.allows_faults() {
            self.agenda.plan(self.now() + REVIVAL, Due::Revive(member));
        }
    }
}

/// After this time a member of the core that ended is started again.
const REVIVAL: Duration = Duration::from_millis(500);
