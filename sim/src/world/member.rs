//! What goes in and out of a member, as its host shows it.

use lessor::{Instant, Member, MemberId, MemberInput, Output, Request};

use super::World;
use super::report::Unseen;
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
        self.findings.unseen.remove(&Unseen::Inside);
        if matches!(input, MemberInput::HoldExpired(true)) {
            self.injected.meets_member(FaultKind::Subscribe, member);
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
        let was_primary = self.watch.oracle.is_primary(id);
        let shows = self.clock(id).read(self.now);
        self.emit_at(clock, id, Kind::Handled { member, was_primary, shows });
    }

    /// A member's host is about to do an output.
    pub(crate) fn output(&mut self, member: MemberId, output: &Output) {
        if !self.is_dead(member) {
            let clock = self.clock(member).read(self.now);
            self.emit_at(clock, member, Kind::Output(output));
        }
    }

    /// A member's host has done all that there was to do, and its metrics show this, if it has any.
    pub(crate) fn idle(&mut self, member: MemberId, shown: Option<&Metrics>) {
        if !self.is_dead(member) {
            let clock = self.clock(member).read(self.now);
            self.watch.oracle.idle(self.now, member, clock);
            self.shows(member, shown, false);
        }
    }

    /// The metrics of a member show this, now that it waits or that its engine has ended.
    pub(super) fn shows(&mut self, member: MemberId, shown: Option<&Metrics>, ended: bool) {
        // A host that does not show its member shows nothing to compare them with.
        if let Some(shown) = shown.filter(|_| !self.findings.unseen.contains(&Unseen::Inside)) {
            let clock = self.clock(member).read(self.now);
            self.watch.oracle.shows(self.now, member, clock, shown, ended);
        }
    }

    /// The store of a member tells of how many leases it could not delete the items.
    pub(crate) fn tells_undeleted(&mut self, member: MemberId, leases: usize) {
        self.watch.oracle.tells_undeleted(member, leases);
    }

    /// A number that rises with every event but a member's input.
    pub(crate) fn progress(&self) -> u64 {
        self.watch.progress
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
        self.findings.panic = Some(panic);
    }
}
