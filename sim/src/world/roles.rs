//! Resolves what a scenario says in terms of roles: its members, and the start of its times.

use std::time::Duration;

use lessor::MemberId;

use super::World;
use super::parts::agenda::Due;
use super::parts::roles::{Holders, Vacant};
use super::parts::steps::Steps;
use crate::judge::bound::Promise;
use crate::model::text;
use crate::scenario::trigger::RoleFilter;
use crate::scenario::variables::{Selector, Variables};
use crate::scenario::{Ending, Fault, Instruction, Origin};

/// How often the world looks for the first primary.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
pub(super) const ROLES_NEED_TAP: &str = "roles need `Seat::tap`, the testbed's log or `Seat::report_role`; name the member by its number";

impl World {
    pub(super) fn shows_roles(&self) -> bool {
        self.parts().follows_log() || self.parts().reports_roles || self.scenario.members == 1
    }

    pub(super) fn why_unresolvable(&self, variables: &Variables) -> Option<&'static str> {
        let needs_leader =
            |it: &Selector| matches!(it, Selector::Role(role, _) if *role != RoleFilter::Any);
        (!self.shows_roles() && variables.members.iter().any(needs_leader))
            .then_some(ROLES_NEED_TAP)
    }

    /// Replaces the placeholders among `members`, and shows the result in the trace.
    pub(super) fn resolve_members(
        &mut self,
        variables: &Variables,
        members: Vec<&mut MemberId>,
    ) -> Result<(), Vacant> {
        if variables.members.is_empty() {
            return Ok(());
        }
        let resolved = self.roles.resolve(variables, members, &self.holders());
        self.note_role(resolved.as_ref().map_or_else(ToString::to_string, Clone::clone));
        resolved.map(drop)
    }

    /// Resolves the members of a step that is due. Returns whether the step can run.
    pub(super) fn resolve_step(&mut self, step: usize) -> bool {
        let Some((variables, mut action)) = self.steps.unresolved(step) else { return true };
        let resolved = match self.why_unresolvable(&variables) {
            Some(why) => Err(why.to_owned()),
            None => self
                .resolve_members(&variables, action.all_members_mut())
                .map_err(|it| it.to_string()),
        };
        if let Instruction::Fault(Fault::Partition { side, .. }) = &mut action {
            side.sort_unstable();
            side.dedup();
        }
        let mistake = || action.fault()?.mistake(self.scenario.members);
        let Some(why) = resolved.err().or_else(mistake) else {
            self.steps.set_action(step, action);
            return true;
        };
        // A request that is never sent has no answer to check.
        self.steps.take_answer(step);
        self.steps.set_end(step, self.now());
        let name = action.fault().map(|fault| fault.kind().name());
        self.faults.outcomes.begin(
            self.run.now(),
            step,
            name,
            action.fault().map_or(1, Fault::times),
        );
        self.faults.outcomes.require_because(step, &self.steps.no_effect(step), &why);
        false
    }

    /// Resolves the ending's `core`. If that gives no majority, all members heal.
    pub(super) fn resolve_core(&mut self) {
        let variables = std::mem::take(&mut self.scenario.core);
        let is_open = |ending: &mut Ending| !variables.is_empty() && !ending.core.is_empty();
        let Some(mut ending) = self.scenario.ending.take_if(is_open) else { return };
        let resolved = self.resolve_members(&variables, ending.core.iter_mut().collect());
        ending.core.sort_unstable();
        ending.core.dedup();
        if resolved.is_err() || 2 * ending.core.len() <= self.scenario.members.into() {
            ending.core.clear();
            self.faults
                .outcomes
                .report_other("`core` named no majority, so all members healed".to_owned());
        }
        self.scenario.ending = Some(ending);
    }

    /// Starts the scenario's times if there is a primary, or if one is overdue. `waited` is the time of this poll.
    pub(super) fn await_first_primary(&mut self, waited: Duration) {
        if self.running_primary().is_none() {
            if waited < self.health.bounds().of(Promise::Election) {
                self.scenario.duration += POLL_INTERVAL;
                self.agenda.plan(waited + POLL_INTERVAL, Due::FirstPrimary(waited + POLL_INTERVAL));
                return;
            }
            let line = format!(
                "`times_from` had no effect: no primary was seen within {}",
                text::span(waited)
            );
            // The default applies also to a host that shows no roles. Its election is due by now.
            if self.shows_roles() {
                self.faults.outcomes.report_other(line);
            }
        }
        self.note_role(format!("the scenario's times count from {}", text::moment(waited)));
        self.observers.fulfilment_mut().origin = waited;
        self.scenario.postpone(waited);
        // The postponed times are absolute.
        self.scenario.times_from = Origin::Start;
        self.steps = Steps::new(&self.scenario);
        self.plan_scenario();
        self.plan_finish();
    }

    /// The member with the role "leader".
    pub(super) fn running_leader(&self) -> Option<MemberId> {
        let leader = if self.parts().follows_log() {
            self.log.leader()
        } else {
            self.reported_primary().or((self.scenario.members == 1).then_some(MemberId(1)))
        };
        leader.filter(|leader| self.machines.is_up(*leader))
    }

    /// The member with the role "primary". Only the tap shows a promotion, so without it that is the leader.
    pub(super) fn running_primary(&self) -> Option<MemberId> {
        if self.parts().reports_roles {
            return self.reported_primary();
        }
        let has_tap = self.parts().follows_members();
        self.running_leader().filter(|it| self.observers.oracle().is_primary(*it) || !has_tap)
    }

    fn holders(&self) -> Holders {
        let oracle = self.observers.oracle();
        let running = Vec::from_iter(self.members().filter(|member| self.machines.is_up(*member)));
        let leader = self.running_leader();
        let follows = |member: &MemberId| {
            Some(*member) != leader
                && !oracle.is_primary(*member)
                && self.deployment.voters().contains(member)
        };
        let mut followers = Vec::from_iter(running.iter().copied().filter(follows));
        // A second fault for "follower" should not hit the one that the first has cut off or paused.
        if let Some(leader) = leader.filter(|leader| self.can_lead(*leader)) {
            followers.retain(|member| self.are_connected(leader, *member));
        }
        Holders { leader, primary: self.running_primary(), followers, running }
    }

    fn note_role(&mut self, words: String) {
        self.observers.recorder_mut().record(self.run.now(), None, "role", words);
    }
}
