//! Finds the expectations whose question a run has not asked. Each reason comes with its remedy.

use lessor::Request;

use super::wording::clients;
use crate::scenario::{Condition, LockHolders, ScriptExpect, ScriptStep, Start, attaches};
use crate::world::World;
use crate::world::parts::expectations::Tracked;

impl World {
    /// Says so if a check that is due follows a fault that is still armed.
    pub(super) fn why_premature(&self, number: usize) -> Option<String> {
        let steps = self.scenario.steps.len();
        let mut awaited = match self.expectations[number].expect.start {
            Start::Fixed => return None,
            Start::AfterEffect(_) => steps - 1..steps,
            Start::AfterEnd(_) => 0..steps,
        };
        let is_armed =
            |it: &usize| self.scenario.steps[*it].is_armed() && self.took_effect_at(*it).is_none();
        let step = name(&self.scenario.steps[awaited.find(is_armed)?]);
        Some(format!("{step} had not taken effect yet; let a request follow it that sets it off"))
    }

    /// Says so if an expectation that is met now could not have failed.
    pub(super) fn why_unasked(&self, number: usize) -> Option<String> {
        let Tracked { expect: ScriptExpect { condition, at, to, .. }, contenders, .. } =
            &self.expectations[number];
        let ending =
            self.scenario.ending.as_ref().map(|it| it.at).filter(|it| *it < to.unwrap_or(*at));
        let is_cut = |(began, step): &(_, &ScriptStep)| {
            ending.is_some_and(|ending| *began < ending && ending < *began + step.time_to_end())
        };
        if let Some((_, step)) = self.begun_faults().find(is_cut) {
            return Some(format!(
                "the ending cut {} short; leave out the `at` of the ending",
                name(step)
            ));
        }
        if let Condition::Lapsed(_) = condition {
            let state = if self.has_overdue_renew() {
                "was still failing to renew"
            } else if self.has_untested_client() {
                "had not renewed since a fault began that still lasted"
            } else {
                return None;
            };
            return Some(format!(
                "a client {state}, and may lapse later; leave out the time of the check, and `duration`"
            ));
        }
        let Condition::Lock(lock, holders) = condition else { return None };
        if self.scenario.has_recipes() && *at > self.scenario.recipes_end() {
            Some(
                "the ending had ended every hold; check before it, or leave out its `at`"
                    .to_owned(),
            )
        } else if matches!(holders, LockHolders::AtMost(most @ 1..) if contenders <= most) {
            let some = clients(*contenders);
            Some(format!(
                "no more than {some} held or awaited {lock} at once; add a contender, or lengthen the `hold`"
            ))
        } else {
            None
        }
    }

    /// Says so if an expectation is about a lease, item or lock that has not existed so far. A request with an `answer`
    /// may be meant not to create it.
    pub(super) fn missing_subject(&self, number: usize) -> Option<String> {
        let Tracked { expect: ScriptExpect { condition, .. }, unseen, .. } =
            &self.expectations[number];
        if let Condition::Lock(lock, _) = condition {
            return (!self.clients.was_acquired(lock)).then(|| {
                format!("no client ever acquired {lock}; check its name and its `recipe`")
            });
        }
        let is_granted = |id| {
            self.observers.oracle().was_granted(id)
                || self.steps.states_answer(
                    |it| matches!(*it, Request::Grant { id: own, .. } if own == Some(id)),
                )
        };
        let is_attached = |item| self.steps.states_answer(|it| attaches(it, item));
        let lease = condition.lease().filter(|id| self.parts().follows_log() && !is_granted(*id));
        let item = unseen.iter().find(|item| !is_attached(item));
        let subject =
            lease.map(|id| format!("lease {id}")).or(item.map(|item| format!("the item {item}")))?;
        if let Some((step, answer)) = lease.and_then(|id| self.steps.answer_to_grant(id)) {
            return Some(format!(
                "{subject} never existed: the grant in {} was answered {}; send it later, or state that `answer`",
                self.steps.location(step),
                answer.word()
            ));
        }
        Some(format!("{subject} never existed; check its name, and the step that creates it"))
    }
}

fn name(step: &ScriptStep) -> String {
    format!("the `{}` in {}", step.action.name(), step.location())
}
