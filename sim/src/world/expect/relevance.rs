//! Finds the steps that have taken place, but not as their file means them. Such a step makes the run vacuous.
//!
//! A fault counts only if it is in effect before a check, and while the subject of that check is live. A request counts
//! only if it succeeds, or has the `answer` that its file states.

use std::ops::Range;
use std::time::Duration;

use lessor::{MemberId, Request};

use crate::judge::Role;
use crate::scenario::{Condition, Herd, ScriptStep, attaches};
use crate::world::World;
use crate::world::parts::expectations::Stage;
use crate::world::parts::outcomes::Outcome;

const UNEXERCISED: &str = "nothing that the file checks later was live while it lasted; \
    let it come after the clients, lease or lock have started, and before they end or are checked";

impl World {
    /// Follows whether the clients that an expectation is about are there.
    pub(super) fn watch_subject(&mut self, number: usize) {
        let now = self.now();
        let tracked = &self.expectations[number];
        let is_live = if !matches!(tracked.stage, Stage::Waiting | Stage::Due) {
            return;
        } else if let Condition::Lock(lock, _) = &tracked.expect.condition {
            self.clients.contenders(lock) > 0
        } else if let Condition::Lapsed(_) = tracked.expect.condition {
            let renews = |herd: &Herd| herd.renews() && herd.until.is_none_or(|until| now < until);
            self.guarantees().is_held_by_client()
                || self.guarantees().was_given() && self.scenario.herds.iter().any(renews)
        } else {
            return;
        };
        self.expectations[number].observe_subject(now, is_live);
    }

    /// Records the faults that have exercised an expectation that is checked up to this time.
    pub(super) fn count_faults(&mut self, number: usize, checked_at: Duration) {
        let Some(live) = self.live_period(number) else { return };
        let condition = &self.expectations[number].expect.condition;
        let is_on_all = matches!(condition, Condition::Lapsed(_) | Condition::Leases(_));
        let voters = Vec::from_iter(self.deployment.voters().iter().copied());
        let healed_at = self.health.healthy_since(&voters).unwrap_or(Duration::MAX);
        let exercises = |(outcome, step): &(&Outcome, &ScriptStep)| {
            let end = step.length().and(self.over_at(outcome.step)).unwrap_or(healed_at);
            outcome.began <= checked_at.min(live.end)
                && live.start <= end.max(outcome.began)
                && !(is_on_all && step.is_early)
        };
        let steps = Vec::from_iter(self.effective_faults().filter(exercises).map(|it| it.0.step));
        self.expectations.exercised.extend(steps);
    }

    /// Names a lease or an item of an expectation, if a fault was over before the first request for it.
    fn subject_after(&self, step: usize) -> Option<String> {
        let end = self.scenario.steps[step].length().and(self.over_at(step))?;
        let is_later = |it: &usize| self.live_period(*it).is_some_and(|live| end < live.start);
        (0..self.expectations.all().len()).filter(is_later).find_map(|number| {
            let condition = &self.expectations[number].expect.condition;
            let item = condition.items().first().map(|item| format!("the item {item}"));
            condition.lease().map(|id| format!("lease {id}")).or(item)
        })
    }

    /// When the subject of an expectation has been live. A lease or an item is so from its first request on, even after
    /// its end, because a fault must not bring it back.
    fn live_period(&self, number: usize) -> Option<Range<Duration>> {
        let tracked = &self.expectations[number];
        let condition = &tracked.expect.condition;
        let lease = condition.lease();
        let items = condition.items();
        let first_step = |is_about: &dyn Fn(&ScriptStep) -> bool| {
            self.scenario.steps.iter().filter(|step| is_about(step)).map(|step| step.at).min()
        };
        let first_herd = |is_about: &dyn Fn(&Herd) -> bool| {
            self.scenario.herds.iter().filter(|herd| is_about(herd)).map(|herd| herd.start).min()
        };
        let starts = match condition {
            Condition::Lapsed(_) => return tracked.live.clone(),
            Condition::Lock(lock, _) => {
                let Range { start, end } = tracked.live.clone()?;
                let asked =
                    first_step(&|it| it.action.recipe().is_some_and(|it| it.name() == lock.key()));
                return Some(asked.map_or(start, |asked| asked.min(start))..end);
            }
            Condition::Primary | Condition::OtherPrimary => [None, None],
            Condition::Leases(_) | Condition::Expired { .. } if self.clients.are_of_user() => {
                [None, None]
            }
            Condition::Leases(_) | Condition::Expired { .. } => [
                first_step(&|it| !it.action.is_harmful() && !it.action.is_fault()),
                first_herd(&|_| true),
            ],
            Condition::Present(..)
            | Condition::Items(..)
            | Condition::Holder(..)
            | Condition::Key(..)
            | Condition::Remaining { .. } => {
                let names = |request: &Request| {
                    lease.is_some() && request.lease() == lease
                        || items.iter().any(|item| attaches(request, item))
                };
                let has = |herd: &Herd| {
                    lease.is_some_and(|id| herd.has(id))
                        || items.iter().any(|item| herd.has_item(item))
                };
                [first_step(&|it| it.action.as_request().is_some_and(names)), first_herd(&has)]
            }
        };
        Some(starts.into_iter().flatten().min().unwrap_or_default()..Duration::MAX)
    }

    /// The faults of a file that have had an effect so far.
    fn effective_faults(&self) -> impl Iterator<Item = (&Outcome, &ScriptStep)> {
        let outcomes = self.faults.outcomes.iter().filter(|it| it.counts());
        let steps = outcomes.filter_map(|it| Some((it, self.scenario.steps.get(it.step)?)));
        steps.filter(|(_, step)| step.position.is_some() && step.action.is_harmful())
    }

    /// Discounts the failed requests and the faults that no check has seen. Call it after the last check. A run that has
    /// missed or skipped an expectation has a better reason to give.
    pub(super) fn discount_steps(&mut self) {
        let fulfilment = self.observers.fulfilment_mut();
        if !fulfilment.missed.is_empty() || !fulfilment.skipped.is_empty() {
            return;
        }
        for (step, answer) in self.steps.unstated_failures() {
            if self.faults.outcomes.get(step).is_some_and(Outcome::counts) {
                let why = format!(
                    "it was answered {}; correct the step, or state that `answer`",
                    answer.word()
                );
                self.discount(step, &why);
            }
        }
        // The subject of an `answer` is the cluster. Without an expectation, it is the user's program, if there is one.
        let has_expectations = !self.scenario.expects.is_empty();
        let left_at = if has_expectations {
            None
        } else {
            Some(self.clients.left_at().unwrap_or(Duration::MAX))
        };
        let checked_until = self.expectations.answered_at.max(left_at);
        let is_unseen = |it: &&Outcome| {
            Some(it.began) > checked_until && !self.expectations.exercised.contains(&it.step)
        };
        let outcomes = self.effective_faults().map(|(outcome, _)| outcome);
        let unseen = Vec::from_iter(outcomes.filter(is_unseen).map(|it| it.step));
        // The audit checks every fault, so the expectations need only one.
        if self.has_audit() && unseen.len() < self.effective_faults().count() {
            return;
        }
        for step in unseen {
            let why = if self.scenario.steps[step].is_early {
                "it came before all clients were running; leave out its `at`".to_owned()
            } else if let Some(subject) = self.subject_after(step) {
                format!(
                    "it ended before {subject} existed; to ask whether a request succeeds after it, \
                     give that request `answer = \"ok\"`, or else move the fault after the request"
                )
            } else {
                UNEXERCISED.to_owned()
            };
            self.discount(step, &why);
        }
    }

    /// Discounts a promotion of the primary or a demotion of a follower, unless its file states the `answer`.
    pub(in crate::world) fn discount_idle_role_change(
        &mut self,
        step: usize,
        to: Option<MemberId>,
    ) {
        let shows_promotions = self.parts().follows_members() || self.parts().reports_roles;
        let alone = (self.scenario.members == 1).then_some(MemberId(1));
        let target = to.or(self.running_leader()).or(alone).filter(|it| self.machines.is_up(*it));
        let Some(member) = target.filter(|_| shows_promotions && self.steps.must_succeed(step))
        else {
            return;
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other request changes a role")]
        let role = match self.steps.request(step) {
            Request::Promote if self.running_primary() == Some(member) => "primary",
            Request::Demote if self.role(member) == Role::Follower => "a follower",
            _ => return,
        };
        self.discount(
            step,
            &format!("its member was {role} already; name another, or state its `answer`"),
        );
    }

    /// Discounts the demotions with a `for` whose member its own log has promoted again.
    pub(in crate::world) fn discount_ended_demotions(&mut self, promoted: MemberId) {
        const WHY: &str = "its member was elected and promoted again before the end of `for`; only a \
            standalone member stays demoted, so set `log.name = \"local\"`";
        for step in self.steps.end_demotions(promoted) {
            if self.allows_faults() && self.scenario.steps[step].position.is_some() {
                self.discount(step, WHY);
            }
        }
    }

    fn discount(&mut self, step: usize, why: &str) {
        let line =
            format!("{}: {} does not count", self.steps.location(step), self.steps.describe(step));
        self.faults.outcomes.discount(step, &line, why);
    }
}
