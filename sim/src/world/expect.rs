//! Checks a scenario's expectations.

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use super::World;
use super::parts::calls::Caller;
use crate::judge::{Kind, Subject, Topic};
use crate::model::text;
use crate::record::report::Unmet;
use crate::scenario::{AtMoment, Expectation};

impl World {
    pub(super) fn check_expectation_at(&mut self, position: usize) {
        let Expectation::At { member, what, .. } = self.scenario.expects[position].what.clone()
        else {
            return;
        };
        let primary = self.members().find(|member| self.observers.oracle().is_primary(*member));
        let member = member.or(self.log.leader()).or(primary).unwrap_or(MemberId(1));
        let state = self.observers.oracle().stored(member);
        let lease = |id: &LeaseId| state.and_then(|state| state.leases.get(id));
        let (met, found) = match &what {
            AtMoment::Remaining { lease, .. } => {
                let request = Request::Lookup { id: *lease };
                return self.send_request(Caller::Expect(position), Some(member), request, false);
            }
            AtMoment::Present(id, present) => {
                let found = if lease(id).is_some() { "present" } else { "absent" };
                (lease(id).is_some() == *present, format!("lease {id} is {found}"))
            }
            AtMoment::Items(id, items) => {
                let held: Vec<_> = lease(id).iter().flat_map(|l| l.items.iter().cloned()).collect();
                (held == *items, format!("lease {id} holds {}", text::keys(&held)))
            }
            AtMoment::Holder(item, holder) => {
                let found = state.and_then(|state| state.holders.get(item)).copied();
                let words = found.map_or("no lease".to_owned(), |id| format!("lease {id}"));
                (found == *holder, format!("{item} is held by {words}"))
            }
            AtMoment::Primary(expected) => {
                // A deposed primary that is cut off still believes that it leads, so ask the log.
                let leader = self.primary();
                let words =
                    leader.map_or("no member".to_owned(), |leader| format!("member {leader}"));
                (leader == *expected, format!("{words} is primary"))
            }
            AtMoment::Leases(count) => {
                let found = state.map_or(0, |state| state.leases.len());
                (found == *count, format!("there are {found} leases"))
            }
        };
        self.record_expectation(position, met, &found);
    }

    pub(super) fn check_remaining(
        &mut self,
        position: usize,
        answer: &Result<Response, RequestError>,
    ) {
        let Expectation::At { what: AtMoment::Remaining { at_least, at_most, .. }, .. } =
            self.scenario.expects[position].what
        else {
            return;
        };
        let met = match answer {
            Ok(Response::Lookup(Some(status))) => {
                at_least.is_none_or(|least| status.remaining >= least)
                    && at_most.is_none_or(|most| status.remaining <= most)
            }
            Ok(_) | Err(_) => false,
        };
        self.record_expectation(position, met, &text::answer(answer));
    }

    fn record_expectation(&mut self, position: usize, met: bool, found: &str) {
        let expect = &self.scenario.expects[position];
        let line = expect.line;
        let lease = expect.what.lease();
        if met {
            return self.emit(None, Kind::Expected { found, met, line, lease });
        }
        let secs = self.now().as_secs();
        let millis = self.now().subsec_millis();
        let words = format!("line {line}: at {secs}.{millis:03} {found}, which was not expected");
        let subjects = match &expect.what {
            Expectation::At { what: AtMoment::Holder(item, _), .. } => vec![Subject::item(item)],
            Expectation::At { what: AtMoment::Primary(_), .. } => vec![Subject::Topic(Topic::Role)],
            Expectation::At { what: AtMoment::Leases(_), .. } => {
                [Topic::Entry, Topic::Expiry].map(Subject::Topic).into()
            }
            Expectation::At { .. } | Expectation::Expired { .. } => Vec::new(),
        };
        self.record_unmet(found, Unmet { line, at: self.now(), lease, words }, subjects);
    }

    /// Checks the expected numbers of expired leases per interval.
    fn check_expired(&mut self) {
        for expect in self.scenario.expects.clone() {
            if let Expectation::Expired { from, to, every, at_least, at_most } = expect.what {
                let mut start = from;
                while start < to {
                    let end = (start + every).min(to);
                    let expired = self.observers.oracle().expired().values();
                    let count = expired.filter(|at| (start..end).contains(*at)).count();
                    let count = u32::try_from(count).unwrap_or(u32::MAX);
                    if at_least.is_some_and(|least| count < least)
                        || at_most.is_some_and(|most| count > most)
                    {
                        let start = text::span(start);
                        let end = text::span(end);
                        let found = format!("{count} leases expired from {start} to {end}");
                        let words = format!("line {}: {found}", expect.line);
                        let line = expect.line;
                        let at = self.now();
                        let unmet = Unmet { line, at, lease: None, words };
                        self.record_unmet(&found, unmet, vec![Subject::Topic(Topic::Expiry)]);
                    }
                    start = end;
                }
            }
        }
    }

    fn record_unmet(&mut self, found: &str, unmet: Unmet, subjects: Vec<Subject>) {
        self.emit(None, Kind::Expected { found, met: false, line: unmet.line, lease: unmet.lease });
        self.observers.add_unmet(unmet, subjects);
    }

    /// Checks what the scenario expects of its whole duration.
    pub(super) fn check_expectations(&mut self) {
        for (found, unmet) in self.steps.unexpected_answers(self.now()) {
            self.record_unmet(&found, unmet, vec![Subject::Topic(Topic::Response)]);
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
            self.faults.had_no_effect(format!("{location}: no commit triggered the crash"));
        }
        let left = self.log.consensus().losses_left();
        if left > 0 {
            let line = format!("{left} proposals that were to be lost were never made");
            self.faults.had_no_effect(line);
        }
    }
}
