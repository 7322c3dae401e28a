//! A member's inputs, outputs, metrics and subscribers, as its host shows them.

use lessor::driver::Missed;
use lessor::{ExpiredBatch, Instant, Member, MemberId, MemberInput, Output, Request};

use super::World;
use super::audit::resources::Resource;
use super::parts::process::ProcessState;
use crate::judge::{Finding, Kind, PropertyDef};
use crate::model::{Metric, Metrics};
use crate::record::report::Panic;
use crate::scenario::FaultKind;
use crate::scenario::PartName;

impl World {
    /// A member is about to handle an input.
    pub(crate) fn before_input(&mut self, member: MemberId, clock: Instant, input: &MemberInput) {
        if self.is_dead(member) {
            return;
        }
        self.parts_mut().is_tapped = true;
        if self.defer_first_input(member, clock, input) {
            return;
        }
        self.tap_log_input(member, input);
        if matches!(input, MemberInput::HoldExpired(true)) {
            self.faults.count_hit_at(FaultKind::Subscribe, member);
        }
        self.emit_at(clock, member, Kind::Input(input));
        if let MemberInput::Request { request: Request::Promote | Request::Demote, .. } = input {
            self.disturb_cluster();
        }
    }

    /// A member has handled an input.
    pub(crate) fn after_input(&mut self, id: MemberId, clock: Instant, member: &Member) {
        if self.is_dead(id) {
            return;
        }
        self.resume_first_input(id, member);
        let was_primary = self.observers.oracle().is_primary(id);
        let shows = self.clock(id).read(self.now());
        self.emit_at(clock, id, Kind::Handled { member, was_primary, shows });
        if member.is_primary() && !was_primary {
            self.discount_ended_demotions(id);
        }
    }

    /// A member's host is about to execute an output.
    pub(crate) fn output(&mut self, member: MemberId, output: &Output) {
        if !self.is_dead(member) {
            let clock = self.clock(member).read(self.now());
            self.emit_at(clock, member, Kind::Output(output));
            self.tap_log_output(member, output);
        } else if matches!(output, Output::Answer { .. }) {
            self.machines.process_mut(member).record_late_response();
        }
    }

    /// A member's host has drained its outputs. `shown` has its metrics, if it exports any.
    pub(crate) fn idle(&mut self, member: MemberId, shown: Option<&Metrics>) {
        if !self.is_dead(member) && !self.observers.oracle().trusts_engine() {
            let clock = self.clock(member).read(self.now());
            self.observers.oracle_mut().idle(self.run.now(), member, clock);
            self.check_metrics(member, shown, false);
            if let Some(shown) = shown.filter(|_| self.scenario.host == PartName::DRIVER) {
                #[expect(
                    clippy::cast_possible_truncation,
                    clippy::cast_sign_loss,
                    reason = "a count"
                )]
                let held = shown[Metric::Pending] as usize;
                let unused = held.saturating_sub(self.observers.oracle().unanswered(member));
                self.set_member_level(member, Resource::QueuePlaces, unused);
            }
        }
    }

    /// Checks a member's metrics, when it is idle or its engine has exited.
    pub(super) fn check_metrics(&mut self, member: MemberId, shown: Option<&Metrics>, ended: bool) {
        // Without a tap there is nothing to compare the metrics with.
        if let Some(shown) = shown.filter(|_| self.parts().shows_state()) {
            let clock = self.clock(member).read(self.now());
            self.observers.oracle_mut().shows(self.run.now(), member, clock, shown, ended);
        }
    }

    /// Records that a member's host serves requests without a driver's handle.
    pub(crate) fn has_no_handle(&mut self) {
        self.parts_mut().has_handle = false;
    }

    /// Whether the subscriber of this step is still stalled.
    pub(crate) fn subscriber_stalls(&self, step: usize) -> bool {
        self.faults.active().lasts(step) && !self.has_ended()
    }

    /// A subscriber has received a batch, or an error for missed ones.
    pub(crate) fn batch_taken(
        &mut self,
        member: MemberId,
        process: u64,
        step: usize,
        batch: &Result<ExpiredBatch, Missed>,
    ) {
        // An engine finishes its current poll after a power cut, unseen by the oracle.
        if self.power_is_off(member) {
            return;
        }
        let subscriber = (self.process_number(member) == process).then_some(step);
        let others_sleep = self.faults.active().has(FaultKind::Subscribe, member);
        self.emit(Some(member), Kind::BatchTaken { subscriber, batch, others_sleep });
    }

    /// A subscriber's stream from this process has just ended.
    pub(crate) fn stream_ended(&mut self, member: MemberId, process: u64) {
        let current = self.machines.process(member);
        if current.state() == ProcessState::Up && current.number() == process {
            self.emit(Some(member), Kind::StreamEnded);
        }
    }

    /// A number that rises with every event but a member's input.
    pub(crate) fn progress(&self) -> u64 {
        self.observers.progress()
    }

    /// A member's task was polled `polls` times without any [progress](Self::progress).
    pub(crate) fn spins(&mut self, member: MemberId, polls: u32) {
        let what = format!(
            "expected the tasks of member {member} to wait or make progress, but one spins: {polls} polls without an event"
        );
        self.report_violation(Finding::new(PropertyDef::S12, what));
    }

    /// Fails the run with a panic, unless an earlier one has.
    pub(crate) fn panicked(&mut self, panic: Panic) {
        if self.observers.has_panic() {
            return;
        }
        let panic = Panic { message: self.without_paths(&panic.message), ..panic };
        if !panic.is_of_testbed() {
            self.emit(None, Kind::Panicked(&panic.to_string()));
        }
        self.observers.set_panic(panic);
    }
}
