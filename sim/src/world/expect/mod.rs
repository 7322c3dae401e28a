//! Checks a scenario's expectations, and records when their conditions became true.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Duration;

use lessor::{Request, RequestError, Response};

use self::changes::Watched;
use super::World;
use super::injectors::LOCKS_NEED_HANDLE;
use super::parts::calls::Caller;
use super::parts::expectations::{Availability, Stage};
use super::parts::roles::Vacant;
use super::roles::ROLES_NEED_TAP;
use crate::judge::{Kind, Subject, Topic};
use crate::model::{State, text};
use crate::record::fulfilment::{Actual, Miss, Service};
use crate::scenario::variables::Selector;
use crate::scenario::{AnswerKind, Condition, LockHolders, Need, ScriptExpect};

mod changes;
mod relevance;
mod state;
mod timing;
mod vacuity;
mod wording;

/// A step of the executor takes less, so a longer gap means that every task has run and the state has settled.
const IDLE_GAP: Duration = Duration::from_micros(1);

impl World {
    /// Reads the conditions in the states that last until `next`. It sets no timer, and so does not change the run.
    pub(super) fn watch_until(&mut self, next: Duration) {
        if next > self.now() + IDLE_GAP {
            self.watch_expectations();
        }
        if let Some(at) = self.leader_stale_at().filter(|at| (self.now()..next).contains(at)) {
            self.watch_lapses(at);
            self.run.set_now(at);
            self.watch_expectations();
        }
        self.watch_lapses(next);
    }

    fn watch_lapses(&mut self, next: Duration) {
        while let Some(at) =
            self.expectations.guarantees.as_mut().and_then(|it| it.poll_lapse(next))
        {
            self.run.set_now(at);
            self.watch_expectations();
        }
    }

    pub(super) fn watch_expectations(&mut self) {
        if !self.expectations.is_watching || self.has_ended() {
            return;
        }
        self.watch_quorum();
        if let Some(guarantees) = &self.expectations.guarantees {
            self.observers.note_lapse(self.run.now(), || Some(guarantees.first_lapse()?.lease));
        }
        let State { holders, host, .. } = self.observers.oracle().furthest_stored();
        for tracked in self.expectations.iter_mut() {
            tracked.unseen.retain(|item| !holders.contains_key(item) && !host.has(item));
        }
        for number in 0..self.expectations.all().len() {
            self.watch_subject(number);
            if self.expectations[number].is_watched() {
                self.watch(number);
            }
        }
    }

    fn watch(&mut self, number: usize) {
        let ScriptExpect { member, ref condition, ref variables, .. } =
            self.expectations[number].expect;
        let mismatch = match member.and_then(|member| variables.selector(member)) {
            None => self.mismatch(condition, member),
            Some(Selector::Role(..)) => self.mismatch(condition, None),
            Some(Selector::Name(name)) => match self.roles.named(name) {
                // Until a step gives the name, the condition is neither true nor false.
                None => return,
                named => self.mismatch(condition, named),
            },
        };
        match (self.expectations[number].stage, mismatch) {
            (Stage::Due, Some(actual)) => {
                self.record_result(number, Some(actual), self.found(condition, member));
            }
            (Stage::Overdue, None) => self.expectations[number].stage = Stage::Done,
            _ => {}
        }
        let tracked = &mut self.expectations[number];
        tracked.observe(self.run.now(), mismatch.is_none());
        if let (Stage::Due, Condition::Lock(lock, _)) = (tracked.stage, &tracked.expect.condition) {
            tracked.contenders = tracked.contenders.max(self.clients.contenders(lock));
        }
    }

    /// Checks an expectation at its instant, or begins its period.
    pub(super) fn begin_expectation(&mut self, number: usize) {
        let ScriptExpect { to, mut member, condition, variables, .. } =
            self.expectations[number].expect.clone();
        if let Some(why) = self.why_unobservable(&condition).or(self.why_unresolvable(&variables)) {
            return self.skip(number, why);
        }
        if let Some(why) = self.why_premature(number) {
            return self.skip(number, &why);
        }
        match self.resolve_members(&variables, member.iter_mut().collect()) {
            Ok(()) => {}
            // The step that gives the name had no effect, so there is nothing to compare with.
            Err(why @ Vacant(Selector::Name(_))) => return self.skip(number, &why.to_string()),
            Err(why) => return self.record_result(number, Some(Actual::Absent), why.to_string()),
        }
        self.expectations[number].expect.member = member;
        self.expectations[number].stage = Stage::Due;
        if let Condition::Remaining { lease: id, .. } = condition {
            let to = member.or(self.default_member());
            self.send_request(Caller::Expect(number), to, Request::Lookup { id }, false);
        } else if to.is_none() {
            self.end_expectation(number);
        } else {
            self.watch_expectations();
        }
    }

    /// Says what a custom host lacks to show a condition.
    fn why_unobservable(&self, condition: &Condition) -> Option<&'static str> {
        if condition.reads_store() && !self.parts().follows_members() {
            Some(
                "only the observer `Seat::tap` shows a member's store; use a request with an `answer`",
            )
        } else if matches!(condition, Condition::Key(..))
            && !(self.scenario.offers(&[Need::HostData]) && self.parts().uses_store())
        {
            Some(
                "only the store \"redb-keys\" and `host` steps have keys; use one, or ask about the `item`",
            )
        } else if matches!(condition, Condition::Primary | Condition::OtherPrimary)
            && !self.shows_roles()
        {
            Some(ROLES_NEED_TAP)
        } else if matches!(condition, Condition::Lock(..))
            && self.scenario.steps.iter().any(|it| self.lacks_handle_for(it.action.workload()))
        {
            Some(LOCKS_NEED_HANDLE)
        } else {
            None
        }
    }

    /// Ends the instant or the period in which a condition on state must hold.
    pub(super) fn end_expectation(&mut self, number: usize) {
        self.watch_expectations();
        let expect = &self.expectations[number].expect;
        if let Condition::Lapsed(_) = expect.condition {
            let shares = self.lapsed_shares();
            self.observers.fulfilment_mut().lapses.insert(expect.id(), shares);
        }
        if self.expectations[number].stage != Stage::Due {
            return;
        }
        let ScriptExpect { member, ref condition, .. } = self.expectations[number].expect;
        if matches!(condition, Condition::Lapsed(_)) && !self.guarantees().was_given() {
            return self.skip(number, "no client has had a lease to renew; a herd renews only with `renew_every`, `keep_alive` or `client`");
        }
        self.record_result(number, self.mismatch(condition, member), self.found(condition, member));
    }

    fn skip(&mut self, number: usize, why: &str) {
        let tracked = &mut self.expectations[number];
        tracked.stage = Stage::Done;
        tracked.gaps.clear();
        self.observers.fulfilment_mut().met.remove(&tracked.expect.id());
        self.observers.fulfilment_mut().skipped.insert(tracked.expect.id(), why.to_owned());
        self.faults.outcomes.report_other(unchecked(&tracked.expect, why));
    }

    /// The report's lines for the expectations whose lookups have outlasted the scenario.
    pub(super) fn unanswered_expectations(&self) -> impl Iterator<Item = String> {
        let all = self.expectations.all().iter();
        let pending = all.filter(|it| it.stage == Stage::Due && !self.expectations.is_watching);
        pending.map(|it| unchecked(&it.expect, "its lookup was never answered"))
    }

    pub(super) fn check_remaining(
        &mut self,
        number: usize,
        answer: &Result<Response, RequestError>,
    ) {
        let Condition::Remaining { lease, at_least, at_most } =
            self.expectations[number].expect.condition
        else {
            unreachable!("no other condition sends a request")
        };
        let failure = match answer {
            Ok(Response::Lookup(Some(status))) => {
                out_of_bounds(status.remaining, at_least, at_most)
            }
            Ok(_) => Some(self.absence_of(lease)),
            Err(_) => Some(Actual::Answer(AnswerKind::of(answer))),
        };
        let verb = if failure.is_some() { "a lookup gave: " } else { "" };
        self.record_result(number, failure, format!("{verb}{}", text::answer(answer)));
    }

    fn record_result(&mut self, number: usize, failure: Option<Actual>, found: String) {
        self.expectations[number].stage = failure.map_or(Stage::Done, |_| Stage::Overdue);
        if let Some(actual) = failure {
            return self.miss(number, self.now(), actual, found);
        }
        let expect = &self.expectations[number].expect;
        self.observers.fulfilment_mut().met.insert(expect.id());
        let lease = expect.condition.lease();
        self.emit(None, Kind::Expected { found: &found, met: true, line: expect.line, lease });
        self.count_faults(number, self.now());
        // The trace must not depend on this, because a saved file lacks some of the reasons.
        if let Some(why) = self.why_unasked(number) {
            self.skip(number, &why);
        }
    }

    fn miss(&mut self, number: usize, at: Duration, actual: Actual, found: String) {
        let expect = &self.expectations[number].expect;
        let mut lease = expect.condition.lease();
        let mut subjects = match &expect.condition {
            Condition::Holder(item, _) | Condition::Key(item, _) => vec![Subject::item(item)],
            Condition::Lock(lock, _) => vec![
                Subject::item(lock),
                Subject::Topic(Topic::Expiry),
                Subject::Changes(Topic::Acquire),
            ],
            Condition::Primary | Condition::OtherPrimary => {
                vec![Subject::Topic(Topic::Role), Subject::Changes(Topic::Leadership)]
            }
            Condition::Lapsed(_) => {
                if actual == Actual::Amount(Ordering::Greater) {
                    self.observers.blame_lapse();
                }
                lease = self.guarantees().first_lapse().map(|lapse| lapse.lease);
                vec![Subject::Topic(Topic::Role)]
            }
            Condition::Leases(_) => {
                // The history of one expired lease shows why it was not renewed.
                let expired = self.observers.oracle().expired().iter().max_by_key(|(_, at)| **at);
                let example = expired.filter(|_| actual == Actual::Expired);
                let topics = [Topic::Entry, Topic::Expiry].map(Subject::Topic);
                topics.into_iter().chain(example.map(|(id, _)| Subject::Lease(*id))).collect()
            }
            Condition::Expired { .. } => {
                vec![Subject::Topic(Topic::Expiry), Subject::Changes(Topic::Expiry)]
            }
            Condition::Remaining { .. } => vec![Subject::Changes(Topic::Deadline)],
            Condition::Present(..) | Condition::Items(..) => Vec::new(),
        };
        let (changes, course) =
            self.changes(&Watched::of_condition(&expect.condition), expect.member);
        subjects.extend(changes);
        let expected = wording::wanted(expect);
        let service = self.service();
        let contenders = if let Condition::Lock(lock, LockHolders::Any | LockHolders::Only(_)) =
            &expect.condition
        {
            self.clients.contest(lock)
        } else {
            BTreeSet::new()
        };
        let miss = Miss {
            id: expect.id(),
            line: expect.line,
            at,
            lease,
            expected,
            found,
            actual,
            service,
            contenders,
            has_subject: self.missing_subject(number).is_none(),
            course,
        };
        let hint = self.hint_at_expiry(expect);
        self.record_miss(miss, hint, subjects);
    }

    /// Compares a step's final response with the one that it expects, if any.
    pub(super) fn check_answer(&mut self, step: usize) {
        let Some((id, expected, answer)) = self.steps.take_answer(step) else { return };
        self.expectations.answered_at = Some(self.now());
        let retried = self.steps.retried(self.now(), step);
        self.observers.fulfilment_mut().retried.extend(retried.map(|it| (id, it)));
        if expected.is_met_by(answer) {
            // The file may state that no member serves the request.
            if self.faults.outcomes.get(step).is_some() {
                self.faults.outcomes.record_effect(step);
            }
            self.observers.fulfilment_mut().met.insert(id);
            return;
        }
        let request = self.steps.request(step);
        let (mut subjects, course) = self.changes(&Watched::of_request(&request), None);
        subjects.push(Subject::Topic(Topic::Response));
        let which = if expected.is_negated { "another answer than" } else { "the answer" };
        let miss = Miss {
            id,
            line: self.scenario.steps[step].line,
            at: self.now(),
            lease: request.lease(),
            expected: format!("{which} {}", expected.kind.word()),
            found: format!("{request} was answered {}", answer.word()),
            actual: Actual::Answer(answer),
            service: self.service(),
            contenders: BTreeSet::new(),
            has_subject: request.lease().is_some_and(|id| self.observers.oracle().was_granted(id)),
            course,
        };
        self.record_miss(miss, retried.map(|it| format!("; {it}")), subjects);
    }

    /// Checks the expected numbers of expired leases per interval.
    fn check_expired(&mut self, number: usize) {
        let expect = &self.expectations[number].expect;
        let id = expect.id();
        let ScriptExpect {
            at: mut start,
            to: Some(to),
            condition: Condition::Expired { every, at_least, at_most },
            ..
        } = *expect
        else {
            return;
        };
        self.observers.fulfilment_mut().met.insert(id);
        self.count_faults(number, to);
        while start < to {
            let end = (start + every).min(to);
            let expired = self.observers.oracle().expired().values();
            let count = expired.filter(|at| (start..end).contains(*at)).count();
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            if let Some(actual) = out_of_bounds(count, at_least, at_most) {
                let found = format!(
                    "{} expired from {} to {}",
                    text::leases(count as usize),
                    text::span(start),
                    text::span(end)
                );
                self.observers.fulfilment_mut().met.remove(&id);
                self.miss(number, end, actual, found);
            }
            start = end;
        }
    }

    fn service(&self) -> Service {
        Service {
            has_primary: self.running_primary().is_some_and(|primary| self.can_lead(primary)),
            has_kept_quorum: self.expectations.availability == Availability::Kept,
        }
    }

    fn record_miss(&mut self, mut miss: Miss, hint: Option<String>, subjects: Vec<Subject>) {
        let Miss { line, lease, ref found, .. } = miss;
        self.emit(None, Kind::Expected { found, met: false, line, lease });
        // The trace lacks the hint, which a file with fixed times would not get.
        miss.found.extend(hint);
        self.observers.add_miss(miss, subjects);
    }

    /// Checks what the scenario expects of its whole duration.
    pub(super) fn check_expectations(&mut self) {
        for step in self.steps.unchecked_answers() {
            self.check_answer(step);
        }
        for number in 0..self.expectations.all().len() {
            self.check_expired(number);
            let id = self.expectations[number].expect.id();
            if self.observers.fulfilment_mut().met.contains(&id)
                && let Some(why) = self.missing_subject(number)
            {
                self.skip(number, &why);
            }
        }
        self.discount_steps();
        self.expectations.is_watching = false;
        if self.allows_faults()
            || self.scenario.ending.as_ref().is_none_or(|it| self.has_fault_after(it.at))
        {
            self.report_unfired_faults();
        }
    }

    /// Reports the armed faults that never fired. Call it before the ending disarms them.
    pub(super) fn report_unfired_faults(&mut self) {
        for step in self.machines.ids().filter_map(|id| self.machines.storage(id).pending_crash()) {
            let location = self.steps.location(step);
            self.faults
                .outcomes
                .require(step, format!("{location}: no commit triggered the crash"));
        }
        let left = self.log.consensus().losses_left();
        if left > 0 {
            let line = format!("{left} proposals that were to be lost were never made");
            self.faults.outcomes.report_other(line);
        }
    }
}

fn unchecked(expect: &ScriptExpect, why: &str) -> String {
    format!("line {}: the expectation was not checked: {why}", expect.line)
}

fn out_of_bounds<T: Ord + Copy>(
    value: T,
    at_least: Option<T>,
    at_most: Option<T>,
) -> Option<Actual> {
    let below = at_least.filter(|least| value < *least).map(|_| Ordering::Less);
    let above = at_most.filter(|most| value > *most).map(|_| Ordering::Greater);
    below.or(above).map(Actual::Amount)
}
