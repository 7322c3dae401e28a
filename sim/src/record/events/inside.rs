//! Events within a member: its inputs, outputs and state.

use std::collections::BTreeSet;

use lessor::{
    Change, Command, Entry, Instant, LeaseId, LeaseOrder, Member, MemberId, MemberInput, Output,
    Request, RequestError, Response, Role, Snapshot, Ticket, Transaction, Ttl, Write,
};

use super::form::{Body, Number};
use super::leases::{self, KnownLease};
use super::{At, EventLog, Received, SCHEMA_WITH_FLAGS, form_of, id_of, nanos, numbers};
use crate::judge::{Disturbance, Subject, Topic};
use crate::model::clock::Clock;
use crate::model::{is_deferrable, text};
use crate::record::tag::Tag;

/// Up to this many leases are all compared after each input. Of more, only those that the input names are.
const FEW: usize = 256;

impl EventLog {
    /// Records that a member's process has opened its store.
    pub(super) fn opened(&mut self, at: &mut At) {
        let Some(member) = at.member else { return };
        let n = self.push(at, None, Body::Process { what: "opened" });
        let inside = self.of(member);
        inside.why = "open";
        inside.process = Some(n);
    }

    /// Records the leases with which a member starts.
    pub(super) fn loaded(&mut self, at: &mut At, snapshot: &Snapshot) {
        let Some(member) = at.member else { return };
        let cause = self.of(member).process;
        for record in &snapshot.leases {
            if self.shows(&[record.id].into()) {
                let known = KnownLease { ttl: record.ttl, due: None };
                self.of(member).deadlines.insert(record.id, known);
                self.due(at, cause, record.id, known, "open");
            }
        }
    }

    /// Records the deadlines again, because they come at other times since the clock's event in line `cause`.
    pub(super) fn clock_changed(&mut self, at: &mut At, cause: u64) {
        let Some(member) = at.member else { return };
        let known = Vec::from_iter(self.of(member).deadlines.iter());
        for (lease, known) in known.into_iter().filter(|(_, known)| known.due.is_some()) {
            self.due(at, Some(cause), lease, known, "time");
        }
    }

    fn due(
        &mut self,
        at: &mut At,
        cause: Option<u64>,
        lease: LeaseId,
        known: KnownLease,
        why: &str,
    ) -> u64 {
        let clock = at.of.unwrap_or(Clock::that_shows(at.clock, at.now));
        let body = Body::Due {
            lease: lease.into(),
            at: known.due.and_then(|due| clock.reaches(at.now, due)).map(nanos),
            own: known.due.map(|due| Number(due.as_nanos().into())),
            ttl: Number(known.ttl.as_millis().into()),
            why,
        };
        self.push(at, cause, body)
    }

    /// Records that a member's process has ended, and with it its volatile state.
    pub(super) fn down(&mut self, at: &mut At) {
        let Some(member) = at.member else { return };
        let inside = self.of(member);
        let cause = inside.process;
        let leases = inside.deadlines.forget();
        inside.inbound = Default::default();
        inside.input = None;
        inside.writing.ends();
        let n = self.push(at, cause, Body::Process { what: "down" });
        self.of(member).process = Some(n);
        let undelivered =
            self.messages.iter().filter(|(_, sent)| sent.to == member && !sent.received);
        for message in undelivered.map(|(message, _)| *message).collect::<Vec<_>>() {
            self.disturbed(at, message, Disturbance::Dead);
        }
        for lease in leases {
            let lease = lease.into();
            let gone = Body::Due { lease, at: None, own: None, ttl: Number(0), why: "down" };
            self.push(at, Some(n), gone);
        }
    }

    pub(super) fn input(&mut self, at: &mut At, input: &MemberInput) {
        let Some(member) = at.member else { return };
        let inside = self.of(member);
        inside.input = None;
        inside.why = "time";
        inside.touched.extend(text::leases_of_input(input));
        match input {
            MemberInput::Request { ticket, request } => self.request(at, member, *ticket, request),
            MemberInput::Committed(entries) => {
                for entry in entries {
                    self.apply(at, member, entry);
                }
            }
            MemberInput::Role(role) => self.role(at, member, *role),
            MemberInput::Confirmed { confirmation, committed } => {
                let cause = inside.questions.remove(confirmation);
                let kind = if committed.is_some() { "leads" } else { "leads-not" };
                let index = committed.map(|index| index.0);
                self.plain_input(at, member, kind, cause, None, index);
            }
            MemberInput::Installed(state) => {
                inside.why = "install";
                let cause = self.note;
                let index = state.applied.0;
                self.plain_input(at, member, "install", cause, None, Some(index));
            }
            MemberInput::Persisted(index) => {
                let cause = inside.commit;
                self.plain_input(at, member, "persisted", cause, None, Some(index.0));
            }
            MemberInput::Forget(ticket) => {
                let cause = inside.tickets.remove(ticket).map(|received| received.n);
                self.plain_input(at, member, "forget", cause, Some(*ticket), None);
            }
            MemberInput::GoOn => self.plain_input(at, member, "go-on", None, None, None),
            MemberInput::HoldExpired(true) => {
                self.plain_input(at, member, "hold", None, None, None);
            }
            MemberInput::HoldExpired(false) => {
                self.plain_input(at, member, "let-go", None, None, None);
            }
            MemberInput::Timeout => self.plain_input(at, member, "timer", None, None, None),
            MemberInput::Stop => self.plain_input(at, member, "stop", None, None, None),
        }
    }

    /// Records an input that concerns no lease.
    fn plain_input(
        &mut self,
        at: &mut At,
        member: MemberId,
        kind: &'static str,
        cause: Option<u64>,
        ticket: Option<Ticket>,
        index: Option<u64>,
    ) {
        if !self.shows_inside(at.member) {
            return self.count(at, None, format!("in {kind}"));
        }
        let ticket = ticket.map(|ticket| ticket.0);
        let body = Body::In { kind, op: None, lease: None, ticket, call: None, index };
        let n = self.push(at, cause, body);
        self.of(member).input = Some(n);
    }

    fn request(&mut self, at: &mut At, member: MemberId, ticket: Ticket, request: &Request) {
        let op = text::name_of_request(request);
        let leases = text::leases_of_request(request);
        let inside = self.of(member);
        inside.why = op;
        let call = inside.inbound.admit(request);
        if !self.shows(&leases) {
            return self.count(at, leases.first(), format!("in {op}"));
        }
        let cause = call.and_then(|call| self.calls.get(&call)).map(|asked| asked.n);
        let lease = leases.first().copied().map(Number::from);
        let ticket_number = Some(ticket.0);
        let body = Body::In {
            kind: "request",
            op: Some(op),
            lease,
            ticket: ticket_number,
            call,
            index: None,
        };
        let n = self.push(at, cause, body);
        let inside = self.of(member);
        inside.input = Some(n);
        let renews = matches!(request, Request::Renew { .. }).then(|| request.lease()).flatten();
        inside.tickets.insert(ticket, Received { n, call, at: at.now, renews });
    }

    fn apply(&mut self, at: &mut At, member: MemberId, entry: &Entry) {
        let (op, leases) = leases::command_of(entry);
        let agreed = self.agreed.get(&entry.index.0).copied();
        let (cause, effect) = agreed.map_or((None, "unknown"), |(n, effect)| (Some(n), effect));
        self.of(member).why = op;
        if !self.shows(&leases) {
            return self.count(at, leases.first(), format!("apply {op} {effect}"));
        }
        let body = Body::Apply(form_of(entry, op, &leases, effect));
        let n = self.push(at, cause.filter(|n| *n > 0), body);
        self.of(member).input = Some(n);
    }

    fn role(&mut self, at: &mut At, member: MemberId, role: Role) {
        let (role, term, leader) = match role {
            Role::Leader { term, .. } => ("leader", Some(term.0), Some(member.0)),
            Role::Follower { leader } => ("follower", None, leader.map(|leader| leader.0)),
        };
        let n = self.push(at, self.note, Body::Role { role, term, leader });
        let inside = self.of(member);
        inside.why = "role";
        inside.input = Some(n);
    }

    pub(super) fn handled(&mut self, at: &mut At, handled: &Member, was_primary: bool) {
        let Some(member) = at.member else { return };
        let is_primary = handled.is_primary();
        let cause = self.of(member).input;
        let turned = was_primary != is_primary;
        if turned {
            let role = if is_primary { "primary" } else { "demoted" };
            let n = self.push(at, cause, Body::Role { role, term: None, leader: None });
            let inside = self.of(member);
            inside.input = Some(n);
            inside.why = if is_primary { "promote" } else { "demote" };
        }
        self.note_timer(at, member, handled.poll_timeout());
        let lessor = handled.lessor();
        let why = self.of(member).why;
        let cause = self.of(member).input;
        let changes_all = turned || ["open", "install", "role", "promote"].contains(&why);
        // Another input may complete a pending renew.
        let renewing: BTreeSet<LeaseId> =
            self.of(member).tickets.values().filter_map(|received| received.renews).collect();
        let inside = self.of(member);
        // The entries of an input may be applied during later ones.
        let mut of = if handled.is_applying() {
            inside.touched.clone()
        } else {
            std::mem::take(&mut inside.touched)
        };
        of.extend(&renewing);
        if changes_all || inside.deadlines.iter().len() <= FEW {
            of.extend(inside.deadlines.iter().map(|(id, _)| id));
        }
        if changes_all {
            let all = lessor.leases(LeaseOrder::Id, None, lessor.len());
            of.extend(all.into_iter().map(|lease| lease.record.id));
        }
        of.retain(|id| self.shows(&[*id].into()));
        for (lease, known, gone) in self.of(member).deadlines.changed(lessor, of) {
            let why = match why {
                _ if gone => "end",
                "time" if renewing.contains(&lease) => "renew",
                why => why,
            };
            let n = self.due(
                at,
                cause,
                lease,
                KnownLease { due: known.due.filter(|_| !gone), ..known },
                why,
            );
            let text = match known.due.filter(|_| !gone).map(|due| due.saturating_since(at.clock)) {
                Some(left) => format!("lease {lease} has {} left ({why})", text::span(left)),
                None if was_primary && !gone => format!("lease {lease} has no deadline ({why})"),
                None => continue,
            };
            let tag = Tag::new(Topic::Deadline, [Subject::Lease(lease)]);
            self.logged.changes.push(("lease", text, tag, Some(n)));
        }
    }

    fn note_timer(&mut self, at: &At, member: MemberId, timer: Option<Instant>) {
        let is_new = std::mem::replace(&mut self.of(member).timer, timer) != timer;
        if is_new && self.shows_inside(Some(member)) {
            let text = match timer {
                Some(due) => format!(
                    "sets its timer to fire in {}",
                    text::span(due.saturating_since(at.clock))
                ),
                None => "clears its timer".to_owned(),
            };
            self.logged.changes.push(("timer", text, Topic::Timer.into(), None));
        }
    }

    pub(super) fn output(&mut self, at: &mut At, output: &Output) {
        let Some(member) = at.member else { return };
        let cause = self.of(member).input;
        match output {
            Output::Propose(proposal) => {
                let command = &proposal.command;
                let op = text::name_of_command(command);
                let leases = text::leases_of_command(command);
                if !self.shows(&leases) {
                    return self.count(at, leases.first(), format!("propose {op}"));
                }
                let key = (proposal.term.0, proposal.sequence);
                let id = id_of(key);
                let body = if let Command::Checkpoint { checkpoints } = command {
                    let leases = checkpoints.iter().map(|of| of.id.into()).collect();
                    let left = checkpoints.iter().map(|of| of.remaining.map(Ttl::as_millis));
                    Body::Checkpoint { id, leases, left: left.collect() }
                } else {
                    Body::Propose { id, op, leases: numbers(&leases) }
                };
                let n = self.push(at, cause, body);
                self.proposals.insert(key, n);
            }
            Output::Confirm(question) => {
                if !self.shows_inside(at.member) {
                    return self.count(at, None, "confirm".to_owned());
                }
                let n = self.push(at, cause, Body::Confirm { question: question.0 });
                self.of(member).questions.insert(*question, n);
            }
            Output::Campaign => self.plain_output(at, cause, "campaign"),
            Output::Resign => self.plain_output(at, cause, "resign"),
            Output::Commit(transaction) => self.commit(at, member, cause, transaction),
            Output::Waits(ticket) => {
                let Some(received) = self.of(member).tickets.get(ticket).copied() else { return };
                let ticket = Some(ticket.0);
                let call = received.call;
                let body = Body::Out { kind: "waits", ticket, call, lease: None, ok: None };
                self.push(at, Some(received.n), body);
            }
            Output::Answer { ticket, answer } => self.answer(at, member, *ticket, answer),
            Output::Expired(batch) => {
                let leases: BTreeSet<LeaseId> = batch.leases.iter().copied().collect();
                self.push(at, cause, Body::Expire { leases: numbers(&leases) });
            }
        }
    }

    fn plain_output(&mut self, at: &mut At, cause: Option<u64>, kind: &'static str) {
        let body = Body::Out { kind, ticket: None, call: None, lease: None, ok: None };
        let n = self.push(at, cause, body);
        self.note_log_input(at, Some(n));
    }

    fn answer(
        &mut self,
        at: &mut At,
        member: MemberId,
        ticket: Ticket,
        answer: &Result<Response, RequestError>,
    ) {
        let inside = self.of(member);
        let Some(Received { n: asked, call, at: received, renews }) =
            inside.tickets.remove(&ticket)
        else {
            return self.count(at, None, "out answer".to_owned());
        };
        // The last input released the response, if it came after the request.
        let cause = inside.input.filter(|input| *input > asked).unwrap_or(asked);
        let lease = text::lease_of_answer(answer).map(Number::from);
        let ticket = Some(ticket.0);
        let ok = Some(answer.is_ok());
        let n = self.push(at, Some(cause), Body::Out { kind: "answer", ticket, call, lease, ok });
        if let Some(open) = call.and_then(|call| self.calls.get_mut(&call)) {
            open.answer = Some(n);
        }
        if let (Some(lease), Ok(Response::Renewed { ttl })) = (renews, answer)
            && self.guarded.contains(&lease)
        {
            let until = Some(nanos(received.saturating_add(ttl.as_duration())));
            let body = Body::Guard { lease: lease.into(), news: "renewed", until };
            self.push(at, Some(n), body);
        }
    }

    fn commit(
        &mut self,
        at: &mut At,
        member: MemberId,
        cause: Option<u64>,
        transaction: &Transaction,
    ) {
        self.commits += 1;
        let tx = self.commits;
        let leases: BTreeSet<LeaseId> =
            transaction.changes.iter().filter_map(text::lease_of_change).collect();
        let shown: BTreeSet<LeaseId> =
            leases.iter().copied().filter(|id| self.shows(&[*id].into())).collect();
        if !leases.is_empty() && shown.is_empty()
            || leases.is_empty() && !self.shows_inside(at.member)
        {
            self.of(member).writing.begins(tx, None, transaction.applied);
            return self.count(at, leases.first(), "commit".to_owned());
        }
        let mut put = Vec::new();
        let mut del = Vec::new();
        let mut items = Vec::new();
        for change in &transaction.changes {
            let hides = text::lease_of_change(change).is_some_and(|id| !shown.contains(&id));
            if hides {
                continue;
            }
            match change {
                Change::Write(Write::PutLease(record)) => put.push(record.id.into()),
                Change::Write(Write::DeleteLease(id)) => del.push((*id).into()),
                Change::Write(Write::PutItem(item, id)) => items.push(format!("{id} {item}")),
                Change::Write(Write::DeleteItem(item)) => items.push(format!("- {item}")),
                Change::RangeDelete(delete) => {
                    items.extend(delete.items.iter().map(|item| format!("- {item}")));
                }
                // A host command's changes to items are listed separately.
                Change::Host(..) | Change::HostState(_) => {}
            }
        }
        let after = transaction.after.0;
        let index = transaction.applied.0;
        let reset = transaction.reset;
        let deferred = self.defers_commits && is_deferrable(transaction);
        if deferred {
            self.schema = SCHEMA_WITH_FLAGS;
        }
        let body = Body::Commit { tx, after, index, reset, deferred, put, del, items };
        let n = self.push(at, cause, body);
        let inside = self.of(member);
        inside.commit = Some(n);
        inside.writing.begins(tx, Some(n), transaction.applied);
    }
}
