//! Requests in flight: who asks whom, how long it waits, and whom it asks next.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::CallError;
use lessor::{LeaseOrder, MemberId, Request, RequestError, Response};

use super::agenda::{Due, Slot};
use super::report::Unseen;
use super::{HostAction, World};
use crate::env::lessee::{self, Whom};
use crate::judge::{self, Kind};
use crate::scenario::{self, AnswerKind, FaultKind};

/// The requests of a run.
#[derive(Default)]
pub(super) struct Calls {
    on_their_way: BTreeMap<u64, Call>,
    /// The number of the last one.
    last: u64,
    /// The answer of each step that asks.
    answers: BTreeMap<usize, AnswerKind>,
    /// State of each step with a timeout.
    errands: BTreeMap<usize, Errand>,
}

/// A request that is made until it is served.
#[derive(Clone, Copy)]
struct Errand {
    /// Whom it asks next.
    whom: Whom,
    /// How often it was given up.
    in_vain: u32,
}

/// A request in flight.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) asker: Caller,
    pub(super) request: Request,
    pub(super) member: MemberId,
    /// Which of its processes is asked.
    process: u64,
    pub(super) sent: Duration,
    /// Where on the agenda it is given up, if it ever is.
    given_up: Option<Slot>,
    /// Whether it, or its answer, was lost on the way.
    lost: bool,
    /// Whether the member that was asked has taken it to the one that leads.
    forwarded: bool,
    /// The member to which an RPC is carrying it.
    in_transit: Option<MemberId>,
}

/// Who asks: a step, a lessee of a herd, or an expectation, by its position.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller {
    Step(usize),
    Lessee(usize),
    Expect(usize),
    /// An application's client, and the number of its request.
    Client(usize, u64),
    /// A probe of the audit.
    Probe(usize),
    /// The audit, to promote a standalone member.
    Operator,
}

impl Calls {
    pub(super) fn len(&self) -> usize {
        self.on_their_way.len()
    }

    /// The oldest request that has reached one of these members, and awaits its response.
    pub(super) fn oldest_at(&self, members: &[MemberId]) -> Option<&Call> {
        self.on_their_way.values().find(|call| !call.lost && members.contains(&call.member))
    }

    /// What the request of a step was answered last.
    pub(super) fn answer_of(&self, step: usize) -> AnswerKind {
        self.answers.get(&step).copied().unwrap_or(AnswerKind::None)
    }
}

impl World {
    /// A call was answered, or no member was there to answer.
    pub(crate) fn answered(&mut self, call: u64, answer: Option<Result<Response, CallError>>) {
        let Some(waits) = self.calls.on_their_way.get(&call) else { return };
        let machine = self.machines.of(waits.member);
        let died = !machine.is_up() || machine.processes != waits.process;
        let is_lost = answer.is_some()
            && !died
            && self.injected.lasting.has(FaultKind::LoseAnswers, waits.member)
            && self.goes_by_link(waits.asker, &waits.request);
        let answer = match answer {
            Some(Ok(response)) => Ok(response),
            // A process that ends reports no outcome for a request.
            None | Some(Err(_)) if died => Err(RequestError::Unknown),
            None => Err(RequestError::Unknown),
            Some(Err(error)) => Err(error.into()),
        };
        if is_lost {
            return self.lose_call(call, Some(&answer));
        }
        let Some(Call { asker, request, member, sent, forwarded, .. }) = self.take_call(call)
        else {
            return;
        };
        if self.scenario.forwards && !self.findings.unseen.contains(&Unseen::Handle) {
            let (request, taken, answer) = (&request, forwarded, &answer);
            self.emit(Some(member), Kind::Forwards { request, taken, answer });
        }
        self.findings.acknowledged += u64::from(answer.is_ok());
        if answer.is_ok() && self.findings.unseen.contains(&Unseen::Log) {
            self.watch.oracle.knows_no_log();
        }
        let served = matches!(answer, Ok(_) | Err(RequestError::Refused(_)));
        let was = match asker {
            Caller::Step(step) => self.calls.errands.get(&step).map(|errand| errand.whom),
            Caller::Lessee(number) => Some(self.herds.lessees[number].whom()),
            Caller::Expect(_) | Caller::Client(..) | Caller::Probe(_) | Caller::Operator => None,
        };
        let counts = match asker {
            Caller::Step(_) | Caller::Client(..) | Caller::Probe(_) | Caller::Operator => served,
            Caller::Lessee(_) | Caller::Expect(_) => answer.is_ok(),
        };
        let elsewhere = counts && matches!(was, Some(Whom::After(_)));
        let next = match asker {
            Caller::Lessee(number) => {
                let lessee = &mut self.herds.lessees[number];
                Some(lessee.answered(self.now, sent, Some((member, &answer))))
            }
            Caller::Step(_)
            | Caller::Expect(_)
            | Caller::Client(..)
            | Caller::Probe(_)
            | Caller::Operator => None,
        };
        let (scenario, clients) = (self.scenario.clone(), self.clients.names.clone());
        let by = by(&scenario.steps, &clients, asker, next.map_or("", |next| next.label));
        let (request, answer) = (&request, &answer);
        self.emit(Some(member), Kind::Answered { call, by, request, sent, elsewhere, answer });
        match asker {
            Caller::Step(step) => {
                self.calls.answers.insert(step, AnswerKind::of(answer));
                if let Some(errand) = self.calls.errands.get_mut(&step) {
                    errand.whom = Whom::told(member, answer);
                    if !served {
                        self.agenda.plan(self.now + lessee::PAUSE, Due::AskAgain(step));
                    }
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
        self.settle();
    }

    /// A call timed out: the outcome of the request is unknown, as after an answer that
    /// is unknown, and another member is asked.
    pub(super) fn give_up(&mut self, call: u64) {
        let Some(Call { asker, request, member, lost, .. }) = self.take_call(call) else { return };
        self.actions.push_back(HostAction::GiveUp(call));
        let next = match asker {
            Caller::Lessee(number) => Some(self.herds.lessees[number].gave_up(self.now, member)),
            Caller::Step(_) | Caller::Client(..) | Caller::Probe(_) | Caller::Operator => None,
            Caller::Expect(_) => unreachable!("an expectation waits for ever"),
        };
        let (scenario, clients) = (self.scenario.clone(), self.clients.names.clone());
        let by = by(&scenario.steps, &clients, asker, next.map_or("", |next| next.label));
        self.emit(Some(member), Kind::GaveUp { call, by, request: &request, lost });
        match asker {
            Caller::Lessee(number) => {
                self.wants_no_guard(number);
                self.plan_lessee(number, next.and_then(|next| next.at));
            }
            // It has its own timer.
            Caller::Client(..) | Caller::Operator => {}
            Caller::Probe(number) => self.probe_answered(number, &Err(RequestError::Unknown)),
            Caller::Step(step) | Caller::Expect(step) => {
                self.calls.answers.insert(step, AnswerKind::Unknown);
                if let Some(errand) = self.calls.errands.get_mut(&step) {
                    *errand = Errand { whom: Whom::After(member), in_vain: errand.in_vain + 1 };
                }
                self.agenda.plan(self.now, Due::AskAgain(step));
            }
        }
    }

    /// A call is handed to the forwarding RPC. Returns the time.
    pub(crate) fn forwarding_begins(&mut self, call: u64, leader: MemberId) -> Duration {
        if let Some(call) = self.calls.on_their_way.get_mut(&call) {
            (call.forwarded, call.in_transit) = (true, Some(leader));
        }
        self.now
    }

    /// A request arrives by RPC. Returns the number of the oldest call that matches, or else a new one.
    pub(crate) fn remote_request(&mut self, member: MemberId, request: &Request) -> u64 {
        let known = self.calls.on_their_way.iter_mut().find_map(|(number, call)| {
            call.in_transit.take_if(|to| *to == member && call.request == *request).map(|_| *number)
        });
        self.calls.last += u64::from(known.is_none());
        let call = known.unwrap_or(self.calls.last);
        self.emit(Some(member), Kind::Forwarded { call, request });
        call
    }

    /// When the cluster was last restored from a backup; zero if it never was.
    pub(crate) fn restored_at(&self) -> Duration {
        self.watch.oracle.restored_at()
    }

    /// The member that was asked has taken a call to this one.
    pub(crate) fn forwarded(&mut self, call: u64, member: MemberId, request: &Request) {
        if let Some(call) = self.calls.on_their_way.get_mut(&call) {
            call.forwarded = true;
        }
        self.emit(Some(member), Kind::Forwarded { call, request });
    }

    /// The member has answered a request that a peer forwarded to it, or the request was abandoned.
    pub(crate) fn forwarding_ended(
        &mut self,
        call: u64,
        member: MemberId,
        request: &Request,
        given_up: bool,
    ) {
        self.emit(Some(member), Kind::ForwardingEnded { call, request, given_up });
    }

    /// The answer of another member has come to the one that was asked.
    pub(crate) fn brought_back(
        &mut self,
        member: MemberId,
        request: &Request,
        answer: &Result<Response, RequestError>,
    ) {
        self.emit(Some(member), Kind::BroughtBack { request, answer });
    }

    /// Takes a call whose answer has come or is not waited for; `None` if it was given up before.
    pub(super) fn take_call(&mut self, call: u64) -> Option<Call> {
        let taken = self.calls.on_their_way.remove(&call)?;
        if let Some(slot) = taken.given_up {
            self.agenda.cancel(slot);
        }
        Some(taken)
    }

    pub(super) fn plan_lessee(&mut self, number: usize, at: Option<Duration>) {
        if let Some(at) = at {
            self.agenda.plan(at, Due::Lessee(number));
        }
    }

    /// The request of a step is made for the first time, or again of another member.
    pub(super) fn ask_of_step(&mut self, step: usize, again: bool) {
        let scenario::Instruction::Request { request, member, timeout: patience, .. } =
            self.scenario.steps[step].action.clone()
        else {
            unreachable!("a fault asks nothing")
        };
        let to = if again {
            self.reached(self.calls.errands.get(&step).map_or(Whom::Leader, |errand| errand.whom))
        } else {
            if patience.is_some() {
                let whom = member.map_or(Whom::Leader, Whom::Member);
                self.calls.errands.insert(step, Errand { whom, in_vain: 0 });
            }
            member
        };
        self.ask(Caller::Step(step), to, request, again);
    }

    /// A lessee of a herd does what it is up to.
    pub(super) fn act(&mut self, number: usize) {
        if self.lets_go(number) {
            return;
        }
        let Some(request) = self.herds.lessees[number].ask(self.now) else { return };
        let member = self.reached(self.herds.lessees[number].whom());
        if member.is_some() {
            return self.ask(Caller::Lessee(number), member, request, false);
        }
        let next = self.herds.lessees[number].answered(self.now, self.now, None);
        self.emit(None, Kind::NobodyToAsk { request: &request, outcome: next.label });
        self.plan_lessee(number, next.at);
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
        let last = MemberId(self.calls.last % members + 1);
        self.scenario.forwards.then(|| self.machines.next_up(last)).flatten()
    }

    /// The leader; if hosts take no log, a running member.
    fn leads(&self) -> Option<MemberId> {
        let without = self.findings.unseen.contains(&Unseen::Log).then(|| self.machines.first_up());
        self.log.leader().or(without.flatten())
    }

    /// Sends a request to a member, by default to the one that leads.
    pub(super) fn ask(
        &mut self,
        asker: Caller,
        to: Option<MemberId>,
        request: Request,
        again: bool,
    ) {
        let (scenario, clients) = (self.scenario.clone(), self.clients.names.clone());
        let by = by(&scenario.steps, &clients, asker, "");
        let anybody = matches!(asker, Caller::Step(_))
            && !matches!(request, Request::Promote | Request::Demote);
        let in_turn = if anybody { self.next_in_turn() } else { None };
        let asked = to.or(in_turn).or(self.leads());
        self.calls.last += 1;
        let call = self.calls.last;
        self.emit(asked, Kind::Asked { call, by, request: &request, again });
        let member = asked.unwrap_or(MemberId(1));
        let machine = self.machines.of(member);
        let (process, is_up) = (machine.processes, asked.is_some() && machine.is_up());
        let patience = self.patience_of(asker).filter(|_| is_up);
        let given_up =
            patience.map(|patience| self.agenda.plan(self.now + patience, Due::GiveUp(call)));
        let (sent, of_call) = (self.now, request.clone());
        let (lost, forwarded) = (false, false);
        let of_call = Call {
            asker,
            request: of_call,
            member,
            process,
            sent,
            given_up,
            lost,
            forwarded,
            in_transit: None,
        };
        self.calls.on_their_way.insert(call, of_call);
        let is_lost = self.injected.lasting.has(FaultKind::LoseRequests, member)
            && self.goes_by_link(asker, &request);
        if is_up && is_lost {
            self.lose_call(call, None);
        } else if is_up {
            self.emit(Some(member), Kind::Sent { call, request: &request });
            let action = self.keep_alive(call, asker, member);
            self.actions.push_back(action.unwrap_or(HostAction::Call { call, member, request }));
        } else {
            let nobody = CallError::Request(RequestError::NotPrimary { leader: None });
            self.answered(call, asked.is_none().then_some(Err(nobody)));
        }
    }

    /// Whether a request and its answer go over a link, on which they can be lost: a guard, an expectation
    /// and promote or demote callers are local to the member.
    fn goes_by_link(&self, asker: Caller, request: &Request) -> bool {
        match asker {
            Caller::Step(_) | Caller::Client(..) | Caller::Probe(_) | Caller::Operator => {
                !matches!(request, Request::Promote | Request::Demote)
            }
            Caller::Lessee(number) => !self.herds.lessees[number].wants_guard(),
            Caller::Expect(_) => false,
        }
    }

    /// A call's request or response is lost in flight. The caller keeps waiting.
    fn lose_call(&mut self, call: u64, answer: Option<&Result<Response, RequestError>>) {
        let Some(lost) = self.calls.on_their_way.get_mut(&call) else { return };
        lost.lost = true;
        let (asker, member, request) = (lost.asker, lost.member, lost.request.clone());
        let (scenario, clients) = (self.scenario.clone(), self.clients.names.clone());
        let by = by(&scenario.steps, &clients, asker, "");
        self.emit(Some(member), Kind::LostOnTheWay { call, by, request: &request, answer });
        let kind = if answer.is_some() { FaultKind::LoseAnswers } else { FaultKind::LoseRequests };
        self.injected.meets_member(kind, member);
    }

    /// The caller's response timeout, if any.
    fn patience_of(&self, asker: Caller) -> Option<Duration> {
        match asker {
            Caller::Step(step) => match &self.scenario.steps[step].action {
                scenario::Instruction::Request { timeout: patience, .. } => {
                    let in_vain = self.calls.errands.get(&step).map_or(0, |errand| errand.in_vain);
                    patience.map(|patience| lessee::growing(patience, in_vain))
                }
                scenario::Instruction::Fault(_) | scenario::Instruction::Inject(_) => None,
            },
            Caller::Lessee(number) => Some(self.herds.lessees[number].patience()),
            Caller::Client(..) | Caller::Probe(_) => Some(self.client_timeout()),
            Caller::Expect(_) | Caller::Operator => None,
        }
    }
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

/// Who asks, for an event.
fn by<'a>(
    steps: &'a [scenario::ScriptStep],
    clients: &'a [String],
    asker: Caller,
    outcome: &'static str,
) -> judge::Asker<'a> {
    match asker {
        Caller::Lessee(_) => judge::Asker::Herd { outcome },
        Caller::Client(client, _) => {
            judge::Asker::Step { lessee: Some(&clients[client]), member: None, line: 0 }
        }
        Caller::Probe(_) | Caller::Operator => {
            judge::Asker::Step { lessee: Some("audit"), member: None, line: 0 }
        }
        Caller::Expect(_) => judge::Asker::Expectation,
        Caller::Step(step) => match &steps[step].action {
            scenario::Instruction::Request { client: lessee, member, .. } => {
                let line = steps[step].line;
                judge::Asker::Step { lessee: lessee.as_deref(), member: *member, line }
            }
            scenario::Instruction::Fault(_) | scenario::Instruction::Inject(_) => {
                unreachable!("a fault asks nothing")
            }
        },
    }
}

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
