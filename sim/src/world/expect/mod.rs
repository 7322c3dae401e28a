//! Checks a scenario's expectations.

use std::cmp::Ordering;
use std::fmt::Display;

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use super::World;
use super::parts::calls::Caller;
use super::parts::roles::Vacant;
use crate::judge::{Kind, Subject, Topic};
use crate::model::text;
use crate::record::fulfilment::{Actual, Miss};
use crate::scenario::variables::Selector;
use crate::scenario::{AnswerKind, AtMoment, Expectation, ScriptExpect, Span};

impl World {
    pub(super) fn check_expectation_at(&mut self, position: usize) {
        let ScriptExpect { line, what, variables, is_other } =
            self.scenario.expects[position].clone();
        let Expectation::At { mut member, mut what, .. } = what else { return };
        let named = if let AtMoment::Primary(primary) = &mut what { primary } else { &mut member };
        match self.resolve_members(&variables, named.iter_mut().collect()) {
            Ok(()) => {}
            // The step that gives the name had no effect, so there is nothing to compare with.
            Err(why @ Vacant(Selector::Name(_))) => {
                return self
                    .faults
                    .outcomes
                    .report_other(format!("line {line}: the expectation was not checked: {why}"));
            }
            Err(why) => {
                return self.record_expectation(
                    position,
                    &what,
                    Some(Actual::Absent),
                    why.to_string(),
                );
            }
        }
        let primary = self.members().find(|member| self.observers.oracle().is_primary(*member));
        let member = member.or(self.log.leader()).or(primary).unwrap_or(MemberId(1));
        let oracle = self.observers.oracle();
        let state = oracle.stored(member);
        let lease = |id: &LeaseId| state.and_then(|state| state.leases.get(id));
        let of_lease = |id| lease(id).map_or(self.absence_of(*id), |_| Actual::Different);
        let (met, actual, found) = match &what {
            AtMoment::Remaining { lease, .. } => {
                let request = Request::Lookup { id: *lease };
                return self.send_request(Caller::Expect(position), Some(member), request, false);
            }
            AtMoment::Present(id, present) => {
                let found = format!("lease {id} is {}", presence(lease(id).is_some()));
                (lease(id).is_some() == *present, of_lease(id), found)
            }
            AtMoment::Items(id, items) => {
                let held: Vec<_> = lease(id).iter().flat_map(|l| l.items.iter().cloned()).collect();
                (held == *items, of_lease(id), format!("lease {id} holds {}", text::keys(&held)))
            }
            AtMoment::Holder(item, holder) => {
                let found = state.and_then(|state| state.holders.get(item)).copied();
                let absence = holder.map_or(Actual::Absent, |id| self.absence_of(id));
                let words = format!("{item} is held by {}", one_or_no("lease", found));
                (found == *holder, found.map_or(absence, |_| Actual::Different), words)
            }
            AtMoment::Primary(named) => {
                // A deposed primary that is cut off still believes that it leads, so ask the log.
                let found = if is_other { self.holders().primary } else { self.primary() };
                let met =
                    if is_other { found.is_some() && found != *named } else { found == *named };
                let words = format!("{} is primary", one_or_no("member", found));
                (met, found.map_or(Actual::Absent, |_| Actual::Different), words)
            }
            AtMoment::Leases(count) => {
                let found = state.map_or(0, |state| state.leases.len());
                let have_expired = found < *count && found + oracle.expired().len() >= *count;
                let actual =
                    if have_expired { Actual::Expired } else { Actual::Amount(found.cmp(count)) };
                (found == *count, actual, format!("there are {found} leases"))
            }
        };
        self.record_expectation(position, &what, (!met).then_some(actual), found);
    }

    fn absence_of(&self, lease: LeaseId) -> Actual {
        if self.observers.oracle().expired().contains_key(&lease) {
            Actual::Expired
        } else {
            Actual::Absent
        }
    }

    pub(super) fn check_remaining(
        &mut self,
        position: usize,
        answer: &Result<Response, RequestError>,
    ) {
        let Expectation::At { what, .. } = self.scenario.expects[position].what.clone() else {
            return;
        };
        let AtMoment::Remaining { lease, at_least, at_most } = what else { return };
        let failure = match answer {
            Ok(Response::Lookup(Some(status))) => {
                out_of_bounds(status.remaining, at_least, at_most)
            }
            Ok(_) => Some(self.absence_of(lease)),
            Err(_) => Some(Actual::Answer(AnswerKind::of(answer))),
        };
        let verb = if failure.is_some() { "a lookup gave: " } else { "" };
        self.record_expectation(
            position,
            &what,
            failure,
            format!("{verb}{}", text::answer(answer)),
        );
    }

    /// Records the result of an expectation. `what` is its condition, with the members resolved.
    fn record_expectation(
        &mut self,
        position: usize,
        what: &AtMoment,
        failure: Option<Actual>,
        found: String,
    ) {
        let expect = &self.scenario.expects[position];
        let line = expect.line;
        let lease = expect.what.lease();
        let Some(actual) = failure else {
            self.observers.fulfilment_mut().met.insert(line);
            return self.emit(None, Kind::Expected { found: &found, met: true, line, lease });
        };
        let subjects = match what {
            AtMoment::Holder(item, _) => vec![Subject::item(item)],
            AtMoment::Primary(_) => vec![Subject::Topic(Topic::Role)],
            AtMoment::Leases(_) => {
                // The history of one expired lease shows why it was not renewed.
                let expired = self.observers.oracle().expired().iter().max_by_key(|(_, at)| **at);
                let example = expired.filter(|_| actual == Actual::Expired);
                let topics = [Topic::Entry, Topic::Expiry].map(Subject::Topic);
                topics.into_iter().chain(example.map(|(id, _)| Subject::Lease(*id))).collect()
            }
            AtMoment::Present(..) | AtMoment::Items(..) | AtMoment::Remaining { .. } => Vec::new(),
        };
        let expected = describe(what, expect.is_other);
        self.record_miss(Miss { line, at: self.now(), lease, expected, found, actual }, subjects);
    }

    /// Compares a step's final response with the one that it expects, if any.
    pub(super) fn check_answer(&mut self, step: usize) {
        let Some((line, expected, answer)) = self.steps.take_answer(step) else { return };
        if answer == expected {
            self.observers.fulfilment_mut().met.insert(line);
            return;
        }
        let request = self.steps.request(step);
        let miss = Miss {
            line,
            at: self.now(),
            lease: request.lease(),
            expected: format!("the answer {}", expected.word()),
            found: format!("{request} was answered {}", answer.word()),
            actual: Actual::Answer(answer),
        };
        self.record_miss(miss, vec![Subject::Topic(Topic::Response)]);
    }

    /// Checks the expected numbers of expired leases per interval.
    fn check_expired(&mut self) {
        for ScriptExpect { line, what, .. } in self.scenario.expects.clone() {
            let Expectation::Expired { from, to, every, at_least, at_most } = what else {
                continue;
            };
            self.observers.fulfilment_mut().met.insert(line);
            let mut start = from;
            while start < to {
                let end = (start + every).min(to);
                let expired = self.observers.oracle().expired().values();
                let count = expired.filter(|at| (start..end).contains(*at)).count();
                let count = u32::try_from(count).unwrap_or(u32::MAX);
                if let Some(actual) = out_of_bounds(count, at_least, at_most) {
                    let expected = format!("{} expiries", bounds(at_least, at_most));
                    let found = format!(
                        "{count} leases expired from {} to {}",
                        text::span(start),
                        text::span(end)
                    );
                    let miss = Miss { line, at: end, lease: None, expected, found, actual };
                    self.observers.fulfilment_mut().met.remove(&line);
                    self.record_miss(miss, vec![Subject::Topic(Topic::Expiry)]);
                }
                start = end;
            }
        }
    }

    fn record_miss(&mut self, miss: Miss, subjects: Vec<Subject>) {
        let Miss { line, lease, ref found, .. } = miss;
        self.emit(None, Kind::Expected { found, met: false, line, lease });
        self.observers.add_miss(miss, subjects);
    }

    /// Checks what the scenario expects of its whole duration.
    pub(super) fn check_expectations(&mut self) {
        for step in self.steps.unchecked_answers() {
            self.check_answer(step);
        }
        self.check_expired();
        if self.allows_faults()
            || self.scenario.ending.as_ref().is_none_or(|it| self.steps.has_fault_after(it.at))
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

/// What a condition expects, as the object of "expected".
fn describe(what: &AtMoment, is_other: bool) -> String {
    match what {
        AtMoment::Present(id, present) => format!("lease {id} to be {}", presence(*present)),
        AtMoment::Remaining { lease, at_least, at_most } => {
            format!("lease {lease} to have {} left", bounds(at_least.map(Span), at_most.map(Span)))
        }
        AtMoment::Items(id, items) => format!("lease {id} to hold {}", text::keys(items)),
        AtMoment::Holder(item, holder) => format!("{} to hold {item}", one_or_no("lease", *holder)),
        AtMoment::Primary(None) if is_other => "a primary".to_owned(),
        AtMoment::Primary(Some(old)) if is_other => format!("a primary other than member {old}"),
        AtMoment::Primary(primary) => format!("{} to be primary", one_or_no("member", *primary)),
        AtMoment::Leases(count) => format!("{count} leases"),
    }
}

fn presence(is_present: bool) -> &'static str {
    if is_present { "present" } else { "absent" }
}

fn one_or_no(noun: &str, id: Option<impl Display>) -> String {
    id.map_or_else(|| format!("no {noun}"), |id| format!("{noun} {id}"))
}

fn bounds<T: Display>(at_least: Option<T>, at_most: Option<T>) -> String {
    let least = at_least.map(|least| format!("at least {least}"));
    let most = at_most.map(|most| format!("at most {most}"));
    Vec::from_iter(least.into_iter().chain(most)).join(" and ")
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
