//! Starts, pauses and ends the members' processes.

use std::time::Duration;

use lessor::MemberId;
use lessor_raft::Remedy;

use super::parts::agenda::Due;
use super::parts::process::{ProcessState, Start};
use super::{HostAction, World};
use crate::env::disk::{DiskFailures, PowerCut};
use crate::judge::health::Part;
use crate::judge::{Kind, OverBy};
use crate::model::clock::Clock;
use crate::model::{Metrics, text};
use crate::scenario::FaultKind;

impl World {
    /// A member's clock: each has an epoch and a rate of its own.
    pub(crate) fn clock(&self, member: MemberId) -> Clock {
        self.machines.clock(member)
    }

    /// The number of the member's current process.
    pub(crate) fn process_number(&self, member: MemberId) -> u64 {
        self.machines.process(member).number()
    }

    pub(crate) fn is_running(&self, member: MemberId, process: u64) -> bool {
        !self.is_dead(member) && self.process_number(member) == process && !self.has_ended()
    }

    /// Whether a member has no process. Its driver may not have noticed yet.
    pub(super) fn is_dead(&self, member: MemberId) -> bool {
        !self.machines.is_started(member)
    }

    pub(super) fn boot(&mut self, member: MemberId) {
        self.machines.boot(self.now(), member);
        self.agenda.push_action(HostAction::Boot(member));
    }

    /// Records that a member has begun to serve requests.
    pub(crate) fn booted(&mut self, member: MemberId) {
        self.machines.process_mut(member).serve();
        self.start_server(member);
        if let Start::Unknown = self.machines.process(member).start() {
            let is_restart = self.process_number(member) > 1;
            self.observers.note_serving(self.now(), self.with_role(member), is_restart);
        }
        self.bootstrap_log();
        self.drain_log();
    }

    pub(super) fn restart(&mut self, member: MemberId) {
        self.emit(Some(member), Kind::Restarted);
        if !self.parts().uses_log() {
            self.reset_clock(member);
        }
        self.machines.storage(member).power_on();
        self.boot(member);
        self.update_health();
        self.restart_partners(member);
    }

    /// Restarts a member, unless another process has followed the one of this number.
    pub(super) fn end_downtime(&mut self, member: MemberId, number: u64) {
        let process = self.machines.process(member);
        if process.state() == ProcessState::Down && process.number() == number {
            self.restart(member);
        }
    }

    /// Gives a member's clock a new epoch. A host of the bare core handles instants itself, and must not rely on those
    /// of an earlier process.
    fn reset_clock(&mut self, member: MemberId) {
        let reading = self.machines.reset_clock(self.now(), member);
        let ppm = self.clock(member).ppm();
        let role = self.with_role(member);
        self.emit(Some(member), Kind::ClockSet { ppm, step: None });
        let words = format!("its clock has a new epoch, and reads {}", text::span(reading));
        self.observers.recorder_mut().record(self.run.now(), Some(role), "boot", words);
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
        self.with_modelled_log(|raft, now| raft.pause(now, member, false));
        self.update_health();
    }

    /// How long a member's engine waits for a CPU after this wake-up.
    pub(crate) fn cpu_wait(&mut self, member: MemberId) -> Duration {
        let wait = self.faults.active().starved(member);
        if !wait.is_zero() {
            self.machines.process_mut(member).starve_until(self.run.now() + wait);
            self.health.record_mut().impair(Part::Process(member), self.run.now() + wait);
            self.faults.count_hit_at(FaultKind::Starve, member);
        }
        wait
    }

    /// How long until a member's engine runs, if it is woken now. A wait in progress outlasts its fault.
    pub(crate) fn time_to_run(&mut self, member: MemberId) -> Duration {
        let in_progress = self.machines.process(member).starved_until().saturating_sub(self.now());
        in_progress.max(self.cpu_wait(member))
    }

    /// Handles the exit of an engine. An aborted one may exit when the next process already runs.
    pub(crate) fn process_ended(
        &mut self,
        member: MemberId,
        process: u64,
        outcome: Result<(), String>,
        shown: Option<&Metrics>,
    ) {
        // The end of a run closes the log, which makes the members exit.
        if self.is_dead(member) || self.has_ended() || self.process_number(member) != process {
            return;
        }
        if self.power_is_off(member) {
            // The power was lost while the store was being opened.
            return self.power_lost(member);
        }
        self.check_metrics(member, shown, true);
        self.emit_disk_operations(member);
        // An engine that never opened its store may have inherited a commit from an aborted one.
        if self.machines.is_up(member) && self.machines.storage(member).has_own_commit() {
            self.emit(Some(member), Kind::EndsWrongly("its store is at work"));
        }
        let log_fails = self.machines.process_mut(member).take_log_failure();
        if log_fails {
            self.faults.complete(FaultKind::FailLog, member);
        }
        let has_reason = self.is_stopping(member)
            || self.machines.process(member).is_failing()
            || self.machines.storage(member).is_corrupt()
            || self.deployment.is_leaving(member);
        let is_error_expected = log_fails
            || self.machines.storage(member).has_lost_log()
            || self.machines.process(member).is_store_disconnected();
        match outcome {
            Ok(()) if !has_reason => {
                self.emit(Some(member), Kind::EndsWrongly("it ended without being asked to"));
            }
            Ok(()) => self.emit(Some(member), Kind::Stopped),
            Err(_) if is_error_expected => {}
            Err(error) => self.failed(member, &self.without_paths(&error)),
        }
        self.machines.storage(member).detach_process();
        self.process_exited(member);
        self.drain_log();
    }

    fn failed(&mut self, member: MemberId, error: &str) {
        let opening = !self.machines.is_up(member);
        let storage = self.machines.storage_mut(member);
        let met = storage.disk().take_met();
        let rotten = storage.is_corrupt();
        storage.engine_failed(opening);
        self.emit(Some(member), Kind::Failed { error, met, rotten, opening });
        self.count_disk_failures(member, met);
    }

    pub(super) fn count_disk_failures(&mut self, member: MemberId, met: DiskFailures) {
        let DiskFailures { refused, failed_syncs } = met;
        for _ in 0..failed_syncs {
            self.faults.fire(self.run.now(), FaultKind::FailSync.name(), member);
        }
        if refused > 0 {
            self.faults.complete(FaultKind::FullDisk, member);
        }
    }

    /// Reports the remedy for the error with which a process is about to exit.
    pub(crate) fn report_remedy(
        &mut self,
        member: MemberId,
        process: u64,
        remedy: Remedy,
        error: &str,
    ) {
        let storage = self.machines.storage(member);
        if self.is_running(member, process) && !self.power_is_off(member) && !storage.is_corrupt() {
            let has_lost_its_log = storage.has_lost_log();
            let failed = Kind::Remedied { error, remedy, has_lost_its_log };
            self.check(Some(member), failed);
        }
    }

    /// Kills a member's process, and cancels any commit that an aborted engine has left in flight.
    pub(super) fn end_process(&mut self, member: MemberId) {
        self.machines.storage(member).detach_process();
        self.machines.cancel_work(member);
        self.agenda.push_action(HostAction::Kill(member));
        if self.machines.is_started(member) {
            self.process_exited(member);
        }
    }

    /// Whether a member's machine has lost its power.
    pub(crate) fn power_is_off(&self, member: MemberId) -> bool {
        self.machines.storage(member).disk().power_is_off()
    }

    /// Handles a power cut of a member's machine.
    pub(crate) fn power_lost(&mut self, member: MemberId) {
        self.end_by_power_cut(member);
        self.cut_power_of_partners(member);
    }

    fn end_by_power_cut(&mut self, member: MemberId) {
        if self.is_dead(member) {
            // The power cut also ends a commit that an aborted engine left in flight.
            return self.machines.cancel_work(member);
        }
        self.emit_disk_operations(member);
        self.faults.fire(self.run.now(), FaultKind::Crash.name(), member);
        let storage = self.machines.storage_mut(member);
        let waited = storage.complete_crash();
        let cut = storage.disk().last_cut();
        self.machines.cancel_work(member);
        let losses = self.take_own_losses(member);
        let lost = losses.len() as u64;
        // The first disk may have lost nothing, although other files have.
        let of_files =
            PowerCut { unsynced: lost, dropped: lost, lossy: true, ..PowerCut::default() };
        let cut = cut.map(|cut| if cut.lossy || lost == 0 { cut } else { of_files });
        self.observers.recorder_mut().losses = losses;
        self.emit(Some(member), Kind::PowerLost { waited, cut });
        self.agenda.push_action(HostAction::Kill(member));
        self.process_exited(member);
        self.drain_log();
    }

    pub(super) fn process_exited(&mut self, member: MemberId) {
        self.machines.exit(member);
        self.close_streams(member);
        let ended = self.faults.active_mut().process_ended(member);
        self.emit_faults_ended(&ended, OverBy::Process);
        let all_down = self.machines.ids().all(|member| self.is_dead(member));
        self.emit(Some(member), Kind::Down { all: all_down && self.machines.len() > 1 });
        self.log.consensus_mut().crash(self.run.now(), member);
        self.update_health();
        let armed = self.machines.storage(member).pending_crash();
        if let Some(end) = self.steps.take_downtime(self.run.now(), member, armed) {
            self.agenda.plan(end, Due::Restart(member, self.process_number(member)));
        }
        self.run_scheduler();
        if !self.allows_faults() {
            self.agenda.plan(self.now() + RESTART_DELAY, Due::Revive(member));
        }
    }
}

/// The delay before a member of the core that has exited is restarted.
const RESTART_DELAY: Duration = Duration::from_millis(500);
