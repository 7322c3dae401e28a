//! Sends the requests of all callers, and handles their responses, timeouts, forwarding and keep-alive guards.

use std::time::Duration;

use lessor::driver::CallError;
use lessor::{Instant, LeaseOrder, MemberId, Request, RequestError, Response};
use lessor_test::RequestKind;

use super::parts::agenda::Due;
use super::parts::calls::{Call, Caller, Origin, Route};
use super::parts::guarantees::Renewer;
use super::parts::herds::Deadline;
use super::{HostAction, World};
use crate::env::lessee;
use crate::env::lessee::Whom;
use crate::judge::{GuardNews, Kind};
use crate::model::clock::Clock;
use crate::scenario::{AnswerKind, FaultKind};

impl World {
    /// Sends a request to a member, by default to the leader.
    pub(super) fn send_request(
        &mut self,
        caller: Caller,
        to: Option<MemberId>,
        request: Request,
        again: bool,
    ) {
        if !self.serves(&request) && self.skip_request(caller, &request) {
            return;
        }
        let any_member = matches!(caller, Caller::Step(_)) && !is_local(&request);
        let in_turn = if any_member {
            self.round_robin(self.calls.last_id(), &|it| self.machines.is_up(it))
        } else {
            None
        };
        // A standalone member that was demoted leads nothing, and waits for its promotion.
        let alone = (self.scenario.members == 1 && is_local(&request)).then_some(MemberId(1));
        let target = to.or(in_turn).or(self.leader_or_any()).or(alone);
        let call = self.calls.next_id();
        let origin = self.origin(caller);
        self.emit(target, Kind::Asked { call, by: origin.asker(""), request: &request, again });
        let member = target.unwrap_or(MemberId(1));
        let process = self.process_number(member);
        let sent = self.now();
        let is_up = target.is_some() && self.machines.is_up(member);
        let timeout = self.timeout_of(caller).filter(|_| is_up);
        let timer = timeout.map(|timeout| self.agenda.plan(sent + timeout, Due::Timeout(call)));
        let route = Route::default();
        self.calls.insert(
            call,
            Call { caller, request: request.clone(), member, process, sent, timer, route },
        );
        if is_local(&request) && !self.parts().uses_log() {
            // No log reports the role, and requests can overtake each other. So the audit follows any demotion with a
            // promotion of its own.
            if request == Request::Demote || matches!(caller, Caller::Operator) {
                self.machines.process_mut(member).set_resigned(request == Request::Demote);
            }
            self.disturb_cluster();
        }
        let is_lost = self.faults.active().has(FaultKind::LoseRequests, member)
            && self.crosses_network(caller, &request);
        if is_up && is_lost {
            self.lose_call(call, None);
        } else if is_up {
            self.emit(Some(member), Kind::Sent { call, request: &request });
            let action = self.keep_alive(call, caller, member);
            self.agenda.push_action(action.unwrap_or(HostAction::Call { call, member, request }));
        } else {
            let no_leader = CallError::Request(RequestError::NotPrimary { leader: None });
            self.handle_response(call, target.is_none().then_some(Err(no_leader)));
        }
    }

    /// Lets a caller go on without a request that the host has declared that it lacks. Returns whether it can.
    fn skip_request(&mut self, caller: Caller, request: &Request) -> bool {
        let done = Ok(Response::Done);
        match caller {
            Caller::Step(step) => {
                let why =
                    format!("the host does not serve the request {:?}", RequestKind::of(request));
                self.steps.take_answer(step);
                self.steps.set_end(step, self.now());
                self.faults.outcomes.require_because(step, &self.steps.no_effect(step), &why);
                self.run_scheduler();
            }
            Caller::Herd(number) if matches!(request, Request::Attach { .. }) => {
                let now = self.now();
                let member = self.leader_or_any().unwrap_or(MemberId(1));
                let next = self.herds.client_mut(number).answered(now, now, Some((member, &done)));
                self.plan_herd_client(number, next.at);
            }
            Caller::Probe(number) => self.probe_answered(number, &done),
            Caller::ReadBack => self.read_answered(&done),
            Caller::Operator => {}
            Caller::Herd(_) | Caller::Expect(_) | Caller::Client(..) | Caller::Server(..) => {
                return false;
            }
        }
        true
    }

    /// Sends a step's request again.
    pub(super) fn retry_step(&mut self, step: usize) {
        let request = self.steps.request(step);
        let is_up = |member| self.machines.is_up(member);
        let to = self.resolve(self.steps.target(step), self.calls.last_id(), &is_up);
        // A promotion or demotion is for the leader, and not for the next member.
        self.send_request(Caller::Step(step), to.filter(|_| !is_local(&request)), request, true);
    }

    /// Ends a step whose request, `sent` to this member at that time, has its last answer.
    fn end_request(&mut self, step: usize, member: MemberId, sent: Duration) {
        self.faults.outcomes.fire(sent, step);
        let promotion = self.steps.time_demoted(step).map(|time| self.now().saturating_add(time));
        if let Some(at) = promotion {
            self.agenda.plan(at, Due::Promote(step, member));
            self.steps.begin_demotion(step, member);
        }
        self.steps.set_end(step, promotion.unwrap_or(self.now()));
        self.check_answer(step);
        self.run_scheduler();
    }

    /// Sends the next request of a herd's client.
    pub(super) fn run_herd_client(&mut self, number: usize) {
        if self.poll_guard(number) {
            return;
        }
        if self.herds.client(number).wants_guard() && !self.parts().has_handle {
            self.herds.client_mut(number).forgo_guard();
        }
        let Some(request) = self.herds.client(number).ask(self.now()) else { return };
        let client = self.herds.client(number);
        if client.is_streaming() {
            return self.run_stream(number, request);
        }
        let whom = client.whom();
        let mut turn = self.calls.last_id();
        if whom == Whom::Leader
            && let Some(herd) = self.scenario.herd_of(client.lease())
        {
            turn = self.herds.next_turn(herd.first_lease, turn);
        }
        let takes_calls = |member| self.takes_calls_of(number, member);
        let member = match self.endpoint_of(number) {
            Some(member) => takes_calls(member).then_some(member),
            None => self.resolve(whom, turn, &takes_calls),
        };
        if let Some(silent) = member.filter(|it| self.is_silent_to(number, *it)) {
            return self.await_silent(number, silent, &request);
        }
        if member.is_some() {
            return self.send_request(Caller::Herd(number), member, request, false);
        }
        let next = self.herds.client_mut(number).answered(self.run.now(), self.run.now(), None);
        self.emit(None, Kind::NobodyToAsk { request: &request, outcome: next.label });
        self.plan_herd_client(number, next.at);
    }

    /// Handles a call's response; `None` if no member was there to respond.
    pub(crate) fn handle_response(
        &mut self,
        call: u64,
        answer: Option<Result<Response, CallError>>,
    ) {
        let Some(pending) = self.calls.get(call) else { return };
        let process = self.machines.process(pending.member);
        let died = !process.is_up() || process.number() != pending.process;
        // A process that is killed within a poll runs on until it yields. If it responds then, all responses of that
        // poll are lost, as a crash would lose those in a socket's buffer.
        let answer = answer.filter(|_| !process.has_responded_late(pending.process));
        let is_lost = answer.is_some()
            && !died
            && self.faults.active().has(FaultKind::LoseAnswers, pending.member)
            && self.crosses_network(pending.caller, &pending.request);
        let answer = match answer {
            Some(Ok(response)) => Ok(response),
            Some(Err(error)) if !died => Err(error.into()),
            // A process that ends reports no outcome for a request.
            None | Some(Err(_)) => Err(RequestError::Unknown),
        };
        if !died {
            self.count_response(RequestKind::of(&pending.request), &answer);
        }
        if is_lost {
            self.lose_call(call, Some(&answer));
        } else if let Some(taken) = self.take_call(call) {
            self.deliver_response(call, &taken, &answer);
            self.drain_log();
        }
    }

    fn deliver_response(
        &mut self,
        call: u64,
        taken: &Call,
        answer: &Result<Response, RequestError>,
    ) {
        let &Call { caller, ref request, member, sent, ref route, .. } = taken;
        if self.scenario.forwards && self.parts().has_handle {
            self.emit(Some(member), Kind::Forwards { request, taken: route.forwarded, answer });
        }
        if answer.is_ok() {
            self.observers.acknowledge();
            if !is_local(request) {
                self.expect_log();
            }
        }
        if AnswerKind::of(answer) == AnswerKind::NotFound
            && let Some(lease) = request.lease()
        {
            self.lease_is_missed(caller, lease);
        }
        let served = matches!(answer, Ok(_) | Err(RequestError::Refused(_)));
        let (elsewhere, next) = match caller {
            Caller::Step(step) => {
                (served && matches!(self.steps.target(step), Whom::After(_)), None)
            }
            Caller::Herd(number) => {
                if let (Ok(Response::Renewed { .. }), Some(guarantees)) =
                    (answer, &mut self.expectations.guarantees)
                {
                    guarantees.handle_renewed(self.run.now(), Renewer::Herd(number));
                }
                if let Ok(Response::Granted { ttl, .. } | Response::Renewed { ttl }) = answer
                    && let Some(start) = self.herds.client(number).guarantee_start(sent)
                {
                    let until =
                        self.herd_clock(number).read(start).saturating_add(ttl.as_duration());
                    self.herd_client_relies(number, Some(until));
                }
                let is_silent = !served && self.is_silent_to(number, member);
                let client = self.herds.client_mut(number);
                let elsewhere = answer.is_ok() && matches!(client.whom(), Whom::After(_));
                let next = if is_silent {
                    client.gave_up(sent + client.timeout(), member)
                } else {
                    client.answered(self.run.now(), sent, Some((member, answer)))
                };
                (elsewhere, Some(next))
            }
            Caller::Expect(_)
            | Caller::Client(..)
            | Caller::Server(..)
            | Caller::Probe(_)
            | Caller::ReadBack
            | Caller::Operator => (false, None),
        };
        let origin = self.origin(caller);
        let by = origin.asker(next.map_or("", |next| next.label));
        self.emit(Some(member), Kind::Answered { call, by, request, sent, elsewhere, answer });
        match caller {
            Caller::Step(step) => {
                let oracle = self.observers.oracle();
                let began = self.faults.outcomes.get(step).map_or(sent, |it| it.began);
                let entries =
                    || oracle.parts.follows_log().then(|| oracle.entries_of(request, began));
                if self.steps.handle_response(step, member, answer, entries) {
                    self.agenda.plan(self.now() + lessee::PAUSE, Due::Retry(step));
                } else if let Some(next) = next_page(request, answer) {
                    self.send_request(caller, Some(member), next, false);
                } else if !self.has_ended() {
                    let done = answer.is_ok().then(|| (step, self.now()));
                    self.observers.fulfilment_mut().succeeded.extend(done);
                    self.end_request(step, member, sent);
                }
            }
            Caller::Client(client, id) => self.client_answered(client, id, answer.clone()),
            Caller::Server(client, id) => self.server_answered(client, id, request, answer.clone()),
            Caller::Probe(number) => self.probe_answered(number, answer),
            Caller::ReadBack => self.read_answered(answer),
            Caller::Operator => {}
            Caller::Expect(position) => self.check_remaining(position, answer),
            Caller::Herd(number) => self.plan_herd_client(number, next.and_then(|next| next.at)),
        }
    }

    /// Handles a call's timeout. The outcome is unknown, and a retry goes to another member.
    pub(super) fn handle_call_timeout(&mut self, call: u64) {
        let Some(Call { caller, request, member, route, sent, .. }) = self.take_call(call) else {
            return;
        };
        self.agenda.push_action(HostAction::Cancel(call));
        let next = match caller {
            Caller::Herd(number) => {
                Some(self.herds.client_mut(number).gave_up(self.run.now(), member))
            }
            Caller::Step(_)
            | Caller::Client(..)
            | Caller::Server(..)
            | Caller::Probe(_)
            | Caller::ReadBack
            | Caller::Operator => None,
            Caller::Expect(_) => unreachable!("an expectation has no timeout"),
        };
        let origin = self.origin(caller);
        let by = origin.asker(next.map_or("", |next| next.label));
        self.emit(Some(member), Kind::GaveUp { call, by, request: &request, lost: route.lost });
        match caller {
            Caller::Herd(number) => {
                self.cancel_guard(number);
                self.plan_herd_client(number, next.and_then(|next| next.at));
            }
            // A client has its own timer, and the other two have no timeout.
            Caller::Client(..) | Caller::Operator | Caller::Expect(_) => {}
            Caller::Server(client, id) => {
                self.server_answered(client, id, &request, Err(RequestError::Unknown));
            }
            Caller::Probe(number) => self.probe_answered(number, &Err(RequestError::Unknown)),
            Caller::ReadBack => self.read_answered(&Err(RequestError::Unknown)),
            Caller::Step(step) => {
                if self.steps.handle_timeout(step, member) {
                    self.agenda.plan(self.now(), Due::Retry(step));
                } else {
                    self.end_request(step, member, sent);
                }
            }
        }
    }

    /// Removes a call and cancels its timer; `None` if it has already timed out.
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
        let caller = lost.caller;
        let member = lost.member;
        let request = lost.request.clone();
        let origin = self.origin(caller);
        let by = origin.asker("");
        self.emit(Some(member), Kind::LostOnTheWay { call, by, request: &request, answer });
        let kind = if answer.is_some() { FaultKind::LoseAnswers } else { FaultKind::LoseRequests };
        self.faults.count_hit_at(kind, member);
    }

    pub(super) fn plan_herd_client(&mut self, number: usize, at: Option<Duration>) {
        let Some(at) = at else { return };
        let timer = self.agenda.plan(at, Due::HerdClient(number));
        // Only a stream has a timer while its requests are in flight.
        if self.herds.client(number).is_streaming()
            && let Some(earlier) = self.herds.stream_timers.insert(number, timer)
        {
            self.agenda.cancel(earlier);
        }
    }

    /// Picks the member for a request, among those that seem to be `up`.
    fn resolve(&self, whom: Whom, turn: u64, up: &dyn Fn(MemberId) -> bool) -> Option<MemberId> {
        match whom {
            Whom::Leader => {
                self.round_robin(turn, up).or(self.leader_or_any()).filter(|it| up(*it))
            }
            Whom::Member(member) if up(member) => Some(member),
            Whom::Member(member) | Whom::After(member) => self.machines.next_where(member, up),
        }
    }

    /// Picks each member in turn, if the members forward requests to the leader.
    fn round_robin(&self, turn: u64, up: &dyn Fn(MemberId) -> bool) -> Option<MemberId> {
        let members = u64::from(self.scenario.members);
        let last = MemberId(turn % members + 1);
        self.scenario.forwards.then(|| self.machines.next_where(last, up)).flatten()
    }

    /// The leader. If the hosts use no log, that is the reported primary, or else any running member.
    fn leader_or_any(&self) -> Option<MemberId> {
        let without = (!self.parts().is_log_running())
            .then(|| self.reported_primary().or(self.machines.first_up()));
        self.log.leader().or(without.flatten())
    }

    /// Whether a request and its response cross the network, which can drop them. Guards, expectations, promotions and
    /// demotions are local to the member.
    fn crosses_network(&self, caller: Caller, request: &Request) -> bool {
        match caller {
            Caller::Step(_)
            | Caller::Client(..)
            | Caller::Server(..)
            | Caller::Probe(_)
            | Caller::ReadBack
            | Caller::Operator => !is_local(request),
            Caller::Herd(number) => !self.herds.client(number).wants_guard(),
            Caller::Expect(_) => false,
        }
    }

    /// The caller's response timeout, if any.
    fn timeout_of(&self, caller: Caller) -> Option<Duration> {
        match caller {
            Caller::Step(step) => self.steps.timeout(step),
            Caller::Herd(number) => Some(self.herds.client(number).timeout()),
            Caller::Client(..) | Caller::Probe(_) | Caller::ReadBack => Some(self.client_timeout()),
            // This timeout is only for messages that a fault has dropped, so it exceeds the member's request timeout.
            Caller::Server(..) => Some(
                self.scenario
                    .config
                    .slowest()
                    .request_timeout
                    .saturating_add(self.client_timeout()),
            ),
            Caller::Expect(_) | Caller::Operator => None,
        }
    }

    fn origin(&self, caller: Caller) -> Origin {
        match caller {
            Caller::Step(step) => self.steps.origin(step),
            Caller::Herd(_) => Origin::Herd,
            Caller::Client(client, _) | Caller::Server(Some(client), _) => {
                Origin::named(self.clients.name(client))
            }
            Caller::Server(None, _) => Origin::named("server"),
            Caller::Probe(_) | Caller::ReadBack | Caller::Operator => Origin::named("audit"),
            Caller::Expect(_) => Origin::Expectation,
        }
    }

    // Forwarding.

    /// Records that a call is handed to the forwarding RPC. Returns the current time.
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

    /// A forwarded call reaches this member.
    pub(crate) fn forwarded(&mut self, call: u64, member: MemberId, request: &Request) {
        self.calls.forward(call, None);
        self.emit(Some(member), Kind::Forwarded { call, request });
    }

    // Keep-alive guards, each on the clock of its client.

    /// The clock of a herd's client.
    pub(crate) fn herd_clock(&self, client: usize) -> Clock {
        self.herds.client(client).clock()
    }

    pub(crate) fn read_guard_clock(&mut self, client: usize) -> Instant {
        self.emit_guard_event(None, client, GuardNews::Looks, None);
        self.herd_clock(client).read(self.now())
    }

    pub(crate) fn guard_started(&mut self, call: u64, deadline: Deadline) {
        // The call may have just timed out.
        let Some(Call { caller, member, .. }) = self.take_call(call) else { return };
        let Caller::Herd(number) = caller else { unreachable!("only a herd requests a guard") };
        self.observers.acknowledge();
        self.herd_client_relies(number, None);
        let next = self.herds.start_guard(number, call, member, deadline);
        self.emit_guard_event(Some(member), number, GuardNews::Lives { call }, Some(next.label));
        self.plan_herd_client(number, next.at);
        self.drain_log();
    }

    /// A guard has ended, at its `deadline` or earlier.
    pub(crate) fn guard_lost(
        &mut self,
        number: usize,
        call: u64,
        why: &CallError,
        deadline: Instant,
    ) {
        let Some(next) = self.herds.lose_guard(self.now(), number, call, why) else { return };
        self.herd_client_relies(number, Some(deadline));
        if AnswerKind::of(&Err(why.clone().into())) == AnswerKind::NotFound {
            self.lease_is_missed(Caller::Herd(number), self.herds.client(number).lease());
        }
        let outcome = if next.at.is_some() { "guard lost" } else { next.label };
        self.emit_guard_event(None, number, GuardNews::Lost { why }, Some(outcome));
        self.plan_herd_client(number, next.at);
        self.drain_log();
    }

    /// The action that starts a guard, if the caller wants one instead of a response.
    fn keep_alive(&mut self, call: u64, caller: Caller, member: MemberId) -> Option<HostAction> {
        let Caller::Herd(number) = caller else { return None };
        let client = self.herds.client(number);
        if !client.wants_guard() {
            return None;
        }
        let lease = client.lease();
        let clock = client.clock();
        let in_bound = client.rate_ppm().unsigned_abs() <= self.scenario.clocks.bound_ppm;
        let wanted = GuardNews::Wanted { of: member, clock, in_bound };
        self.emit_guard_event(None, number, wanted, None);
        Some(HostAction::KeepAlive { call, member, lease, client: number })
    }

    /// Returns whether a herd's client has a guard. A client that has vanished then drops it.
    fn poll_guard(&mut self, number: usize) -> bool {
        let has_guard = self.herds.has_guard(number);
        if let Some(call) = self.herds.drop_guard_if_vanished(self.now(), number) {
            self.agenda.push_action(HostAction::Cancel(call));
            self.emit_guard_event(None, number, GuardNews::Dropped, Some("let go"));
        }
        has_guard
    }

    /// Cancels the client's request for a guard, if it made one.
    fn cancel_guard(&mut self, number: usize) {
        if self.herds.client(number).wants_guard() {
            self.emit_guard_event(None, number, GuardNews::Dropped, None);
        }
    }

    fn emit_guard_event(
        &mut self,
        member: Option<MemberId>,
        number: usize,
        news: GuardNews<'_>,
        outcome: Option<&'static str>,
    ) {
        let lease = self.herds.client(number).lease();
        self.emit(member, Kind::Guard { lease, news, outcome });
    }
}

/// Whether only a caller at the member itself sends such a request.
fn is_local(request: &Request) -> bool {
    matches!(request, Request::Promote | Request::Demote)
}

/// A client that lists leases by expiry doubles its limit until a page is not full. Renewed leases reappear, so the
/// listing ends where the docs recommend: the longest TTL after the first lease's expiry.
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

/// The longest TTL that a listing assumes. Few leases have a longer one.
const LONGEST_TTL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use lessor::{Instant, Lease, LeaseId, LeaseRecord, Ttl};

    use super::*;

    #[test]
    fn next_page_by_expiry() {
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
