//! A member's inputs, outputs, metrics and subscribers, as its host shows them.

use lessor::driver::Missed;
use lessor::{ExpiredBatch, Instant, Member, MemberId, MemberInput, Output, Request};

use super::World;
use super::parts::observers::Unseen;
use super::parts::process::ProcessState;
use crate::judge::{Broken, Kind, Property};
use crate::model::Metrics;
use crate::record::report::Panic;
use crate::scenario::FaultKind;

impl World {
    /// A member is about to handle an input.
    pub(crate) fn before(&mut self, member: MemberId, clock: Instant, input: &MemberInput) {
        if self.is_dead(member) {
            return;
        }
        self.observers.reveal(Unseen::Inside);
        if matches!(input, MemberInput::HoldExpired(true)) {
            self.faults.meets_member(FaultKind::Subscribe, member);
        }
        self.emit_at(clock, member, Kind::Input(input));
        if let MemberInput::Request { request: Request::Promote | Request::Demote, .. } = input {
            self.disturb_cluster();
        }
    }

    /// A member has handled an input.
    pub(crate) fn after(&mut self, id: MemberId, clock: Instant, member: &Member) {
        if self.is_dead(id) {
            return;
        }
        let was_primary = self.observers.oracle().is_primary(id);
        let shows = self.clock(id).read(self.now());
        self.emit_at(clock, id, Kind::Handled { member, was_primary, shows });
    }

    /// A member's host is about to do an output.
    pub(crate) fn output(&mut self, member: MemberId, output: &Output) {
        if !self.is_dead(member) {
            let clock = self.clock(member).read(self.now());
            self.emit_at(clock, member, Kind::Output(output));
        }
    }

    /// A member's host has done all that there was to do, and its metrics show this, if it has any.
    pub(crate) fn idle(&mut self, member: MemberId, shown: Option<&Metrics>) {
        if !self.is_dead(member) {
            let clock = self.clock(member).read(self.now());
            self.observers.oracle_mut().idle(self.run.now(), member, clock);
            self.shows(member, shown, false);
        }
    }

    /// The metrics of a member show this, now that it waits or that its engine has ended.
    pub(super) fn shows(&mut self, member: MemberId, shown: Option<&Metrics>, ended: bool) {
        // A host that does not show its member shows nothing to compare them with.
        if let Some(shown) = shown.filter(|_| self.observers.sees(Unseen::Inside)) {
            let clock = self.clock(member).read(self.now());
            self.observers.oracle_mut().shows(self.run.now(), member, clock, shown, ended);
        }
    }

    /// A member's host serves without a handle of the product.
    pub(crate) fn has_no_handle(&mut self) {
        self.observers.hide_handle();
    }

    /// Whether a subscriber that takes nothing goes on doing so.
    pub(crate) fn subscriber_sleeps(&self, step: usize) -> bool {
        self.faults.active().lasts(step) && !self.has_ended()
    }

    /// A subscriber has taken a batch, or is told that it missed some.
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

    /// The stream of a subscriber ended a moment ago, which watched this process.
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

    /// A task of a member was polled so often without any [progress](Self::progress).
    pub(crate) fn spins(&mut self, member: MemberId, polls: u32) {
        let what = format!(
            "expected the tasks of member {member} to wait or make progress, but one spins: {polls} polls without an event"
        );
        self.report_violation(Broken::new(Property::S12, what));
    }

    /// The run has ended in a panic.
    pub(crate) fn panicked(&mut self, panic: Panic) {
        if !panic.is_of_testbed() {
            self.emit(None, Kind::Panicked(&panic.to_string()));
        }
        self.observers.set_panic(panic);
    }
}
