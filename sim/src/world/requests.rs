//! Sends the requests of all callers, and handles their responses, timeouts, forwarding and keep-alive guards.

use std::time::Duration;

use lessor::driver::CallError;
use lessor::{Instant, LeaseOrder, MemberId, Request, RequestError, Response};

use super::parts::agenda::Due;
use super::parts::calls::{Call, Caller, Origin, Route};
use super::parts::observers::Unseen;
use super::{HostAction, World};
use crate::env::lessee;
use crate::env::lessee::Whom;
use crate::judge::{GuardNews, Kind};
use crate::model::clock::Clock;
use crate::scenario::FaultKind;

impl World {
    /// Sends a request to a member, by default to the leader.
    pub(super) fn ask(
        &mut self,
        asker: Caller,
        to: Option<MemberId>,
        request: Request,
        again: bool,
    ) {
        let any_member = matches!(asker, Caller::Step(_)) && !is_local(&request);
        let in_turn = if any_member { self.next_in_turn() } else { None };
        let target = to.or(in_turn).or(self.leads());
        let (call, origin) = (self.calls.next_id(), self.origin(asker));
        self.emit(target, Kind::Asked { call, by: origin.asker(""), request: &request, again });
        let member = target.unwrap_or(MemberId(1));
        let (process, sent) = (self.process_number(member), self.now());
        let is_up = target.is_some() && self.machines.is_up(member);
        let timeout = self.patience_of(asker).filter(|_| is_up);
        let timer = timeout.map(|timeout| self.agenda.plan(sent + timeout, Due::GiveUp(call)));
        let route = Route::default();
        self.calls.insert(
            call,
            Call { caller: asker, request: request.clone(), member, process, sent, timer, route },
        );
        let is_lost = self.faults.active().has(FaultKind::LoseRequests, member)
            && self.goes_by_link(asker, &request);
        if is_up && is_lost {
            self.lose_call(call, None);
        } else if is_up {
            self.emit(Some(member), Kind::Sent { call, request: &request });
            let action = self.keep_alive(call, asker, member);
            self.agenda.push_action(action.unwrap_or(HostAction::Call { call, member, request }));
        } else {
            let no_leader = CallError::Request(RequestError::NotPrimary { leader: None });
            self.answered(call, target.is_none().then_some(Err(no_leader)));
        }
    }

    /// Sends a step's request again.
    pub(super) fn retry_step(&mut self, step: usize) {
        let to = self.reached(self.steps.target(step));
        self.ask(Caller::Step(step), to, self.steps.request(step), true);
    }

    /// A lessee of a herd does what it is up to.
    pub(super) fn act(&mut self, number: usize) {
        if self.lets_go(number) {
            return;
        }
        let Some(request) = self.herds.lessee(number).ask(self.now()) else { return };
        let member = self.reached(self.herds.lessee(number).whom());
        if member.is_some() {
            return self.ask(Caller::Lessee(number), member, request, false);
        }
        let next = self.herds.lessee_mut(number).answered(self.run.now(), self.run.now(), None);
        self.emit(None, Kind::NobodyToAsk { request: &request, outcome: next.label });
        self.plan_lessee(number, next.at);
    }

    /// Handles a call's response; `None` if no member was there to respond.
    pub(crate) fn answered(&mut self, call: u64, answer: Option<Result<Response, CallError>>) {
        let Some(pending) = self.calls.get(call) else { return };
        let process = self.machines.process(pending.member);
        let died = !process.is_up() || process.number() != pending.process;
        let is_lost = answer.is_some()
            && !died
            && self.faults.active().has(FaultKind::LoseAnswers, pending.member)
            && self.goes_by_link(pending.caller, &pending.request);
        let answer = match answer {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) if !died => Err(error.into()),
            // A process that ends reports no outcome for a request.
            None | Some(Err(_)) => Err(RequestError::Unknown),
        };
        if is_lost {
            self.lose_call(call, Some(&answer));
        } else if let Some(taken) = self.take_call(call) {
            self.deliver_response(call, &taken, &answer);
            self.settle();
        }
    }

    fn deliver_response(
        &mut self,
        call: u64,
        taken: &Call,
        answer: &Result<Response, RequestError>,
    ) {
        let &Call { caller: asker, ref request, member, sent, ref route, .. } = taken;
        if self.scenario.forwards && self.observers.sees(Unseen::Handle) {
            self.emit(Some(member), Kind::Forwards { request, taken: route.forwarded, answer });
        }
        if answer.is_ok() {
            self.observers.acknowledge();
            if !self.observers.sees(Unseen::Log) {
                self.observers.oracle_mut().knows_no_log();
            }
        }
        let served = matches!(answer, Ok(_) | Err(RequestError::Refused(_)));
        let (elsewhere, next) = match asker {
            Caller::Step(step) => {
                (served && matches!(self.steps.target(step), Whom::After(_)), None)
            }
            Caller::Lessee(number) => {
                let lessee = self.herds.lessee_mut(number);
                let elsewhere = answer.is_ok() && matches!(lessee.whom(), Whom::After(_));
                (elsewhere, Some(lessee.answered(self.run.now(), sent, Some((member, answer)))))
            }
            Caller::Expect(_) | Caller::Client(..) | Caller::Probe(_) | Caller::Operator => {
                (false, None)
            }
        };
        let origin = self.origin(asker);
        let by = origin.asker(next.map_or("", |next| next.label));
        self.emit(Some(member), Kind::Answered { call, by, request, sent, elsewhere, answer });
        match asker {
            Caller::Step(step) => {
                if self.steps.handle_response(step, member, answer) && !served {
                    self.agenda.plan(self.now() + lessee::PAUSE, Due::AskAgain(step));
                }
                if let Some(next) = next_page(request, answer) {
                    self.ask(asker, Some(member), next, false);
                }
            }
            Caller::Client(client, id) => self.client_answered(client, id, answer.clone()),
            Caller::Probe(number) => self.probe_answered(number, answer),
            Caller::Operator => {}
            Caller::Expect(position) => self.judge_remaining(position, answer),
            Caller::Lessee(number) => self.plan_lessee(number, next.and_then(|next| next.at)),
        }
    }

    /// A call timed out: the outcome of the request is unknown, as after an answer that
    /// is unknown, and another member is asked.
    pub(super) fn give_up(&mut self, call: u64) {
        let Some(Call { caller: asker, request, member, route, .. }) = self.take_call(call) else {
            return;
        };
        self.agenda.push_action(HostAction::GiveUp(call));
        let next = match asker {
            Caller::Lessee(number) => {
                Some(self.herds.lessee_mut(number).gave_up(self.run.now(), member))
            }
            Caller::Step(_) | Caller::Client(..) | Caller::Probe(_) | Caller::Operator => None,
            Caller::Expect(_) => unreachable!("an expectation waits for ever"),
        };
        let origin = self.origin(asker);
        let by = origin.asker(next.map_or("", |next| next.label));
        self.emit(Some(member), Kind::GaveUp { call, by, request: &request, lost: route.lost });
        match asker {
            Caller::Lessee(number) => {
                self.wants_no_guard(number);
                self.plan_lessee(number, next.and_then(|next| next.at));
            }
            // It has its own timer.
            Caller::Client(..) | Caller::Operator | Caller::Expect(_) => {}
            Caller::Probe(number) => self.probe_answered(number, &Err(RequestError::Unknown)),
            Caller::Step(step) => {
                self.steps.handle_timeout(step, member);
                self.agenda.plan(self.now(), Due::AskAgain(step));
            }
        }
    }

    /// Takes a call whose answer has come or is not waited for; `None` if it was given up before.
    fn take_call(&mut self, call: u64) -> Option<Call> {
        let taken = self.calls.remove(call)?;
        if let Some(slot) = taken.timer {
            self.agenda.cancel(slot);
        }
        Some(taken)
    }

    /// A call's request or response is lost in flight. The caller keeps waiting.
    fn lose_call(&mut self, call: u64, answer: Option<&Result<Response, RequestError>>) {
        let Some(lost) = self.calls.lose(call) else { return };
        let (asker, member, request) = (lost.caller, lost.member, lost.request.clone());
        let origin = self.origin(asker);
        let by = origin.asker("");
        self.emit(Some(member), Kind::LostOnTheWay { call, by, request: &request, answer });
        let kind = if answer.is_some() { FaultKind::LoseAnswers } else { FaultKind::LoseRequests };
        self.faults.meets_member(kind, member);
    }

    fn plan_lessee(&mut self, number: usize, at: Option<Duration>) {
        if let Some(at) = at {
            self.agenda.plan(at, Due::Lessee(number));
        }
    }

    /// The member that is asked: a lessee notices at once whether a member listens.
    fn reached(&self, whom: Whom) -> Option<MemberId> {
        let up = |member: &MemberId| self.machines.is_up(*member);
        match whom {
            Whom::Leader => self.next_in_turn().or(self.leads()).filter(up),
            Whom::Member(member) => Some(member).filter(up).or(self.machines.next_up(member)),
            Whom::After(member) => self.machines.next_up(member),
        }
    }

    /// If any member will do, each is asked in turn.
    fn next_in_turn(&self) -> Option<MemberId> {
        let members = u64::from(self.scenario.members);
        let last = MemberId(self.calls.last_id() % members + 1);
        self.scenario.forwards.then(|| self.machines.next_up(last)).flatten()
    }

    /// The leader; if hosts take no log, a running member.
    fn leads(&self) -> Option<MemberId> {
        let without = (!self.observers.sees(Unseen::Log)).then(|| self.machines.first_up());
        self.log.leader().or(without.flatten())
    }

    /// Whether a request and its answer go over a link, on which they can be lost: a guard, an expectation
    /// and promote or demote callers are local to the member.
    fn goes_by_link(&self, asker: Caller, request: &Request) -> bool {
        match asker {
            Caller::Step(_) | Caller::Client(..) | Caller::Probe(_) | Caller::Operator => {
                !is_local(request)
            }
            Caller::Lessee(number) => !self.herds.lessee(number).wants_guard(),
            Caller::Expect(_) => false,
        }
    }

    /// The caller's response timeout, if any.
    fn patience_of(&self, asker: Caller) -> Option<Duration> {
        match asker {
            Caller::Step(step) => self.steps.timeout(step),
            Caller::Lessee(number) => Some(self.herds.lessee(number).patience()),
            Caller::Client(..) | Caller::Probe(_) => Some(self.client_timeout()),
            Caller::Expect(_) | Caller::Operator => None,
        }
    }

    fn origin(&self, asker: Caller) -> Origin {
        match asker {
            Caller::Step(step) => self.steps.origin(step),
            Caller::Lessee(_) => Origin::Herd,
            Caller::Client(client, _) => Origin::named(self.clients.name(client)),
            Caller::Probe(_) | Caller::Operator => Origin::named("audit"),
            Caller::Expect(_) => Origin::Expectation,
        }
    }

    // Forwarding.

    /// A call is handed to the forwarding RPC. Returns the time.
    pub(crate) fn forwarding_begins(&mut self, call: u64, leader: MemberId) -> Duration {
        self.calls.forward(call, Some(leader));
        self.now()
    }

    /// A request arrives by RPC. Returns the number of its call.
    pub(crate) fn remote_request(&mut self, member: MemberId, request: &Request) -> u64 {
        let call = self.calls.receive_rpc(member, request);
        self.emit(Some(member), Kind::Forwarded { call, request });
        call
    }

    /// The member that was asked has taken a call to this one.
    pub(crate) fn forwarded(&mut self, call: u64, member: MemberId, request: &Request) {
        self.calls.forward(call, None);
        self.emit(Some(member), Kind::Forwarded { call, request });
    }

    // Keep-alive guards, each on the clock of its client.

    /// The clock of a lessee.
    pub(crate) fn lessee_clock(&self, lessee: usize) -> Clock {
        self.herds.lessee(lessee).clock()
    }

    /// A lessee's guard looks at its clock.
    pub(crate) fn guard_looks(&mut self, lessee: usize) -> Instant {
        self.tell_of_guard(None, lessee, GuardNews::Looks, None);
        self.lessee_clock(lessee).read(self.now())
    }

    /// A guard lives.
    pub(crate) fn kept(&mut self, call: u64) {
        // Its lessee may have given it up just now.
        let Some(Call { caller: asker, member, .. }) = self.take_call(call) else { return };
        let Caller::Lessee(number) = asker else { unreachable!("nobody else wants a guard") };
        self.observers.acknowledge();
        let next = self.herds.start_guard(number, call, member);
        self.tell_of_guard(Some(member), number, GuardNews::Lives { call }, Some(next.label));
        self.plan_lessee(number, next.at);
        self.settle();
    }

    /// A guard can count on its lease no more.
    pub(crate) fn lost(&mut self, number: usize, call: u64, why: &CallError) {
        let Some(next) = self.herds.lose_guard(self.now(), number, call, why) else { return };
        let outcome = if next.at.is_some() { "guard lost" } else { next.label };
        self.tell_of_guard(None, number, GuardNews::Lost { why }, Some(outcome));
        self.plan_lessee(number, next.at);
        self.settle();
    }

    /// What is to be done if a lessee asks for a guard, rather than for an answer.
    fn keep_alive(&mut self, call: u64, asker: Caller, member: MemberId) -> Option<HostAction> {
        let Caller::Lessee(number) = asker else { return None };
        let lessee = self.herds.lessee(number);
        if !lessee.wants_guard() {
            return None;
        }
        let (lease, clock) = (lessee.lease(), lessee.clock());
        let in_bound = lessee.rate_ppm().unsigned_abs() <= self.scenario.clocks.bound_ppm;
        let wanted = GuardNews::Wanted { of: member, clock, in_bound };
        self.tell_of_guard(None, number, wanted, None);
        Some(HostAction::KeepAlive { call, member, lease, lessee: number })
    }

    /// Returns whether a herd's client has a guard. One that has vanished drops it.
    fn lets_go(&mut self, number: usize) -> bool {
        let has_guard = self.herds.has_guard(number);
        if let Some(call) = self.herds.drop_guard_if_vanished(self.now(), number) {
            self.agenda.push_action(HostAction::GiveUp(call));
            self.tell_of_guard(None, number, GuardNews::Dropped, Some("let go"));
        }
        has_guard
    }

    /// A lessee that may have asked for a guard waits for it no longer.
    fn wants_no_guard(&mut self, number: usize) {
        if self.herds.lessee(number).wants_guard() {
            self.tell_of_guard(None, number, GuardNews::Dropped, None);
        }
    }

    fn tell_of_guard(
        &mut self,
        member: Option<MemberId>,
        number: usize,
        news: GuardNews<'_>,
        outcome: Option<&'static str>,
    ) {
        let lease = self.herds.lessee(number).lease();
        self.emit(member, Kind::Guard { lease, news, outcome });
    }
}

/// Whether only a caller at the member itself sends such a request.
fn is_local(request: &Request) -> bool {
    matches!(request, Request::Promote | Request::Demote)
}

/// A client listing leases by expiry reads on until a page is not full, twice as many each time. Renewed leases
/// come again, so the listing ends where docs say that it should: the longest ttl behind the first lease.
fn next_page(request: &Request, answer: &Result<Response, RequestError>) -> Option<Request> {
    let Request::Leases { order, limit, .. } = *request else { return None };
    let Ok(Response::Leases(page)) = answer else { return None };
    let until = match order {
        LeaseOrder::Id => return None,
        LeaseOrder::Expiry => page.first()?.expiry?.saturating_add(LONGEST_TTL),
        LeaseOrder::ExpiryUntil(until) => until,
    };
    let after = page.last().filter(|_| page.len() == limit).copied()?;
    let order = LeaseOrder::ExpiryUntil(until);
    Some(Request::Leases { order, after: Some(after), limit: 2 * limit })
}

/// Few leases have a longer one.
const LONGEST_TTL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use lessor::{Instant, Lease, LeaseId, LeaseRecord, Ttl};

    use super::*;

    #[test]
    fn a_listing_by_expiry_goes_on_behind_a_full_page_until_one_moment() {
        let lease = |id, expiry| Lease {
            record: LeaseRecord {
                id: LeaseId::new(id).expect("it is not 0"),
                ttl: Ttl::MAX,
                remaining: None,
            },
            expiry: Some(Instant::from_secs(expiry)),
            items: 0,
        };
        let first = Request::Leases { order: LeaseOrder::Expiry, after: None, limit: 2 };
        let page = Ok(Response::Leases(vec![lease(7, 10), lease(8, 20)]));
        let second = next_page(&first, &page).expect("there may be more");
        let order = LeaseOrder::ExpiryUntil(Instant::from_secs(70));
        assert_eq!(second, Request::Leases { order, after: Some(lease(8, 20)), limit: 4 });
        let third = next_page(&second, &Ok(Response::Leases(vec![lease(7, 30); 4])));
        assert_eq!(third, Some(Request::Leases { order, after: Some(lease(7, 30)), limit: 8 }));
        assert_eq!(next_page(&second, &page), None, "the last page");
        let by_id = Request::Leases { order: LeaseOrder::Id, after: None, limit: 2 };
        assert_eq!(next_page(&by_id, &page), None);
    }
}
