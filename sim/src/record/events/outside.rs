//! Events outside members: clients, the log, links, machines and faults.

use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response};

use super::form::{Body, Cut, Number};
use super::{At, ClientKey, EventLog, OpenCall, SCHEMA_WITH_CLIENTS, Sent, id_of, nanos};
use crate::env::disk::PowerCut;
use crate::env::packet::Packet;
use crate::env::raft::Note;
use crate::judge::{self, Disturbance, Exchange, GuardNews, Kind, OverBy};
use crate::model::text;
use crate::scenario::{Fault, FaultKind, Signed};

impl EventLog {
    /// Records an event, unless only checkers need it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other events are only for checkers")]
    pub(super) fn happened(&mut self, at: &mut At, kind: &Kind<'_>) {
        match kind {
            Kind::Input(input) => self.input(at, input),
            Kind::Handled { member, was_primary, .. } => self.handled(at, member, *was_primary),
            Kind::Output(output) => self.output(at, output),
            Kind::Opened { stored, .. } => {
                self.opened(at);
                self.loaded(at, &stored.snapshot);
            }
            Kind::Down { .. } => self.down(at),
            Kind::Committed(entry) => self.agreed(at, entry),
            Kind::Log(note) => self.note(at, note),
            Kind::Posted(packet) => self.posted(at, packet),
            Kind::Disturbed { message, disturbance } => self.disturbed(at, *message, *disturbance),
            Kind::Heard(packet) => self.delivered(at, packet),
            Kind::Unreadable => self.process(at, "unreadable"),
            Kind::LockedOut => self.process(at, "locked-out"),
            Kind::Stopped => self.happens(at, "stopped", FaultKind::Stop),
            Kind::Failed { .. } => self.process(at, "failed"),
            Kind::BeganAnew { .. } => {
                let cause =
                    self.injected.iter().filter(|((kind, _), _)| *kind == FaultKind::Restore);
                let cause = cause.map(|(_, n)| *n).max();
                let body = Body::Log { what: "begins-anew", term: None, id: None };
                self.note = Some(self.push(at, cause, body));
            }
            Kind::Restarted => self.happens(at, "restarted", FaultKind::Restart),
            Kind::GroupChanged { joins: true } => self.happens(at, "joined", FaultKind::Join),
            Kind::GroupChanged { joins: false } => self.happens(at, "left", FaultKind::Leave),
            Kind::Resumed => self.happens(at, "resumed", FaultKind::Pause),
            Kind::Exchanged(Exchange::Empty) => {
                self.happens(at, "empty-disk", FaultKind::ReplaceDisk);
            }
            Kind::Exchanged(Exchange::Older) => self.happens(at, "older-disk", FaultKind::PutBack),
            Kind::PowerLost { cut, .. } => {
                let PowerCut { kept, dropped, torn, .. } = cut.unwrap_or_default();
                self.disk_failed(at, "cut", "the power is cut", Some(Cut { kept, dropped, torn }));
                self.happens(at, "power-lost", FaultKind::Crash);
            }
            Kind::Disk(noted) => self.disk(at, *noted),
            Kind::WriteFailed => self.disk_failed(at, "failed", "a commit failed", None),
            Kind::CommittedAgain { refused: true } => {
                self.disk_failed(at, "refused", "a commit that came again is refused", None);
            }
            Kind::Ordered { step, fault } => self.injected(at, *step, fault),
            Kind::Fault { fault, .. } => {
                let member = at.member.or(fault.members().first().copied());
                let cause = self.injected.get(&(fault.kind(), member)).copied();
                let n = self.push(at, cause, Body::Effect { what: fault.kind().name() });
                if let Some(member) = at.member {
                    self.of(member).process = Some(n);
                }
            }
            Kind::Over { step, why, .. } => self.over(at, *step, *why),
            Kind::ClockSet { ppm, step } => {
                let shown = Number(at.clock.as_nanos().into());
                let step = step.map(|Signed { span, back }| {
                    let by = i64::try_from(span.0.as_nanos()).unwrap_or(i64::MAX);
                    if back { -by } else { by }
                });
                let n = self.push(at, None, Body::Clock { shown, ppm: *ppm, step });
                self.clock_changed(at, n);
            }
            Kind::Asked { call, by, request, again } => self.asked(at, *call, *by, request, *again),
            Kind::Sent { call, request } | Kind::Forwarded { call, request } => {
                if let Some(member) = at.member {
                    self.of(member).inbound.push(at.now, *call, request);
                }
            }
            Kind::LostOnTheWay { call, answer, .. } => {
                let what = if answer.is_some() { "answer" } else { "request" };
                if let Some(open) = self.calls.get(call) {
                    let cause = open.answer.unwrap_or(open.n);
                    self.push(at, Some(cause), Body::Lost { call: *call, what });
                }
            }
            Kind::Answered { call, request, answer, .. } => {
                self.answered(at, *call, request, answer);
            }
            Kind::GaveUp { call, request, .. } => self.gave_up(at, *call, request),
            Kind::NobodyToAsk { request, .. } => self.nobody_to_ask(at, request),
            Kind::Guard { lease, news, .. } => self.guard(at, *lease, *news),
            Kind::Expected { found, met, line, lease } => {
                at.line = Some(*line);
                self.expected(at, None, found, *met, *lease);
            }
            Kind::Panicked(what) => {
                // The cause is the event that was handled last.
                let cause = Some(self.written).filter(|n| *n > 0);
                self.expected(at, cause, what, false, None);
            }
            Kind::Proposed(proposal) => {
                let line = self.proposals.get(&(proposal.term.0, proposal.sequence)).copied();
                self.note_log_input(at, line);
            }
            Kind::Confirm(question) => {
                let asked = at.member.and_then(|member| self.of(member).questions.get(question));
                let line = asked.copied();
                self.note_log_input(at, line);
            }
            _ => {}
        }
    }

    fn expected(
        &mut self,
        at: &mut At,
        cause: Option<u64>,
        found: &str,
        met: bool,
        lease: Option<LeaseId>,
    ) {
        let because = if met { Vec::new() } else { self.chain(cause) };
        let lease = lease.map(Number::from);
        let n = self.push(at, cause, Body::Expect { found, met, lease, because });
        if !met {
            self.first_unmet.get_or_insert(n);
        }
    }

    fn guard(&mut self, at: &mut At, lease: LeaseId, news: GuardNews<'_>) {
        let news = match news {
            GuardNews::Wanted { .. } => "wanted",
            GuardNews::Looks => return,
            GuardNews::Lives { call } => {
                // The guard's first renew has succeeded.
                if let Some(ttl) = self.state.leases.get(&lease).map(|lease| lease.ttl) {
                    let answer = Ok(Response::Renewed { ttl });
                    self.answered(at, call, &Request::Renew { id: lease }, &answer);
                }
                self.guarded.insert(lease);
                "lives"
            }
            GuardNews::Lost { .. } => "lost",
            GuardNews::Dropped => "dropped",
        };
        if matches!(news, "lost" | "dropped") {
            self.guarded.remove(&lease);
        }
        if self.shows(&[lease].into()) {
            self.push(at, None, Body::Guard { lease: lease.into(), news, until: None });
        }
    }

    fn note(&mut self, at: &mut At, note: &Note) {
        let (what, term, id) = match note {
            Note::Elected { term, .. } => ("elected", Some(term.0), None),
            Note::NotElected { .. } => ("not-elected", None, None),
            Note::Deposed { term, .. } => ("deposed", Some(term.0), None),
            Note::Lost { proposal, .. } => {
                ("lost", None, Some((proposal.term.0, proposal.sequence)))
            }
            Note::Fenced { proposal, .. } => {
                ("fenced", None, Some((proposal.term.0, proposal.sequence)))
            }
            Note::Overwritten { .. } => ("overwritten", None, None),
            Note::Installed { .. } => ("installed", None, None),
            Note::Repeated => ("repeated", None, None),
        };
        if let Note::Elected { leader: member, .. }
        | Note::Deposed { leader: member, .. }
        | Note::NotElected { candidate: member, .. } = note
        {
            at.member = Some(*member);
        }
        let by = match note {
            Note::Elected { .. } | Note::NotElected { .. } => Some((FaultKind::Elect, at.member)),
            Note::Deposed { .. } => Some((FaultKind::Depose, None)),
            Note::Lost { member, .. } => Some((FaultKind::Lose, Some(*member))),
            Note::Overwritten { .. }
            | Note::Installed { .. }
            | Note::Repeated
            | Note::Fenced { .. } => None,
        };
        let injected = by.and_then(|by| self.injected.get(&by).copied());
        let cause = id.and_then(|id| self.proposals.get(&id).copied()).or(injected);
        let n = self.push(at, cause, Body::Log { what, term, id: id.map(id_of) });
        if matches!(note, Note::Elected { .. } | Note::Deposed { .. } | Note::Installed { .. }) {
            self.note = Some(n);
        }
    }

    fn posted(&mut self, at: &mut At, packet: &Packet) {
        if !self.shows_inside(Some(packet.from())) && !self.shows_inside(Some(packet.to())) {
            return self.count(at, None, "send".to_owned());
        }
        let last_response = self.of(packet.from()).log_input.filter(|(then, _)| *then == at.now);
        let body = Body::Send { id: packet.number, to: packet.to().0 };
        let n = self.push(at, last_response.map(|(_, n)| n), body);
        self.messages.insert(packet.number, Sent { n, to: packet.to(), received: false });
    }

    pub(super) fn disturbed(&mut self, at: &mut At, message: u64, disturbance: Disturbance) {
        let why = match disturbance {
            Disturbance::Blocked => "blocked",
            Disturbance::Lost => "lost",
            Disturbance::Dead => "dead",
            Disturbance::Slowed | Disturbance::Doubled => return,
        };
        if let Some(Sent { n, .. }) = self.messages.remove(&message).filter(|sent| !sent.received) {
            self.push(at, Some(n), Body::Drop { id: message, why });
        }
    }

    fn delivered(&mut self, at: &mut At, packet: &Packet) {
        // Keep the entry, since a duplicate of the message may still arrive.
        let Some(sent) = self.messages.get_mut(&packet.number) else { return };
        sent.received = true;
        let n = sent.n;
        let body = Body::Recv { id: packet.number, from: packet.from().0 };
        let n = self.push(at, Some(n), body);
        self.note_log_input(at, Some(n));
    }

    /// Records this line as the cause of the messages that the member's log sends at this time.
    pub(super) fn note_log_input(&mut self, at: &At, line: Option<u64>) {
        if let Some(member) = at.member {
            self.of(member).log_input = line.map(|n| (at.now, n));
        }
    }

    fn process(&mut self, at: &mut At, what: &'static str) {
        let cause = at.member.and_then(|member| self.of(member).process);
        self.process_by(at, what, cause);
    }

    /// Records an event of a process or a machine, which an injected fault may have caused.
    fn happens(&mut self, at: &mut At, what: &'static str, by: FaultKind) {
        let before = at.member.and_then(|member| self.of(member).process);
        let cause = self.injected.get(&(by, at.member)).copied();
        self.process_by(at, what, cause.max(before));
    }

    fn process_by(&mut self, at: &mut At, what: &'static str, cause: Option<u64>) {
        let n = self.push(at, cause, Body::Process { what });
        if let Some(member) = at.member {
            self.of(member).process = Some(n);
        }
    }

    fn injected(&mut self, at: &mut At, step: usize, fault: &Fault) {
        // A reset has a `for`, which it ignores.
        let span = fault.clone().span_mut().is_some() && fault.kind() != FaultKind::Reset;
        let until = fault.span().filter(|_| span).map(|span| nanos(at.now.saturating_add(span.0)));
        let members: Vec<MemberId> = fault.members();
        let body = Body::Fault {
            id: step,
            what: fault.kind().name(),
            members: members.iter().map(|member| member.0).collect(),
            until,
            lasts: span,
        };
        at.line = self.steps.get(step).copied();
        let n = self.push(at, None, body);
        if span {
            self.faults.insert(step, n);
        }
        self.injected.insert((fault.kind(), members.first().copied()), n);
    }

    fn over(&mut self, at: &mut At, step: usize, why: OverBy) {
        let cause = self.faults.remove(&step);
        let why = match why {
            OverBy::Time => "time",
            OverBy::Heal => "heal",
            OverBy::Ending => "ending",
            OverBy::Process => "process",
            OverBy::Nothing => "nothing",
        };
        self.push(at, cause, Body::Over { id: step, why });
    }

    fn asked(
        &mut self,
        at: &mut At,
        call: u64,
        by: judge::Asker<'_>,
        request: &Request,
        again: bool,
    ) {
        let leases = text::leases_of_request(request);
        let lease = leases.first().copied();
        let mut ttl = None;
        if let Request::Grant { ttl: asked, .. } | Request::GrantOnce { ttl: asked, .. } = request {
            ttl = Some(*asked);
        }
        let op = text::name_of_request(request);
        let (by, client_key) = match by {
            judge::Asker::Step { lessee, line, .. } => {
                (lessee.unwrap_or(""), ClientKey::Step(line))
            }
            judge::Asker::Herd { .. } => ("herd", ClientKey::Lessee(lease)),
            judge::Asker::Expectation => return,
        };
        if !self.shows(&leases) {
            return self.count(at, lease.as_ref(), format!("ask {op}"));
        }
        if let ClientKey::Step(line) = client_key {
            at.line = Some(line);
        }
        let member = at.member.take();
        let body = Body::Ask {
            call,
            op,
            lease: lease.map(Number::from),
            ttl: ttl.map(|ttl| Number(ttl.as_millis().into())),
            to: member.map(|member| member.0),
            by,
            again,
        };
        let n = self.push(at, self.last_response.get(&client_key).copied(), body);
        let asked = OpenCall { n, client_key, sent: at.now, answer: None, member };
        self.calls.insert(call, asked);
    }

    fn answered(
        &mut self,
        at: &mut At,
        call: u64,
        request: &Request,
        answer: &Result<Response, RequestError>,
    ) {
        let op = text::name_of_request(request);
        let Some(asked) = self.calls.remove(&call) else {
            let outcome = if answer.is_ok() { "ok" } else { "not ok" };
            return self.count(at, request.lease().as_ref(), format!("told {op} {outcome}"));
        };
        at.member = asked.member;
        let lease = request.lease().or(text::lease_of_answer(answer));
        let ttl = match answer {
            Ok(Response::Granted { ttl, .. } | Response::Renewed { ttl }) => Some(*ttl),
            Ok(_) | Err(_) => None,
        };
        let until = ttl.map(|ttl| asked.sent.saturating_add(ttl.as_duration()));
        let body = Body::Told {
            call,
            op,
            lease: lease.map(Number::from),
            ok: answer.is_ok(),
            why: text::answer(answer),
            ttl: ttl.map(|ttl| Number(ttl.as_millis().into())),
            until: until.map(|until: Duration| nanos(until)),
        };
        let n = self.push(at, Some(asked.answer.unwrap_or(asked.n)), body);
        self.last_response.insert(asked.client_key, n);
    }

    /// Records that a client of a herd finds no member to send its request to.
    fn nobody_to_ask(&mut self, at: &mut At, request: &Request) {
        let Some(lease) = request.lease().filter(|id| self.shows(&[*id].into())) else { return };
        let Some(herd) = self.herds.iter().find(|herd| herd.has(lease)) else { return };
        let by = &format!("{}/{lease}", herd.name);
        at.words = [format!("{by}: no member available")].into();
        self.schema = self.schema.max(SCHEMA_WITH_CLIENTS);
        self.push(at, None, Body::Client { by, what: "operation", until: None });
    }

    /// Counts a request of a herd's client to a machine that is silent. It is no call, and so never has a line.
    pub(crate) fn unacknowledged(&mut self, now: Duration, request: &Request) {
        self.pass(now);
        let what = format!("unacknowledged {}", text::name_of_request(request));
        self.count(&At::default(), request.lease().as_ref(), what);
    }

    fn gave_up(&mut self, at: &mut At, call: u64, request: &Request) {
        if let Some(member) = at.member {
            self.of(member).inbound.remove_call(call);
        }
        let op = text::name_of_request(request);
        let Some(asked) = self.calls.remove(&call) else {
            return self.count(at, request.lease().as_ref(), format!("gave up {op}"));
        };
        let leases = text::leases_of_request(request);
        let lease = leases.first().copied().map(Number::from);
        let n = self.push(at, Some(asked.n), Body::GaveUp { call, op, lease });
        self.last_response.insert(asked.client_key, n);
    }
}
