//! What invariants and failure reports show of an application's clients.

use std::sync::PoisonError;

use lessor::{Error, Item, LeaseId, LogIndex, RequestError, Response};

use super::client::Client;
use super::locks::Wait;
use super::{Severity, UNRENEWED_LEASE, Warning};
use crate::judge::{Finding, Subject, Topic};
use crate::model::queue::Queue;
use crate::record::tag::Tag;
use crate::record::trace::Line;
use crate::scenario::FaultKind;
use crate::scenario::client_fault::ClientWindow;
use crate::scenario::operation::Workload;
use crate::world::World;

/// The most open calls that a failure report lists.
const LISTED_CALLS: usize = 10;

impl World {
    /// Whether the scenario does nothing but start the clients.
    pub(crate) fn is_faultless(&self) -> bool {
        self.scenario
            .steps
            .iter()
            .all(|step| step.action.workload() == Some(&Workload::AwaitLeader {}))
    }

    pub(crate) fn client_waits(&mut self, client: usize, lock: &Item) {
        let holder = self.clients.locks.wait(client, lock);
        if holder.is_some() && self.clients.are_of_user() {
            let text = self.describe_wait(Wait { client, lock, holder });
            self.client_note_about(
                client,
                "operation",
                &text,
                Tag::new(Topic::Call, [Subject::item(lock)]),
            );
        }
    }

    pub(crate) fn client_acquires(
        &mut self,
        client: usize,
        name: &Item,
        token: LogIndex,
        lease: Option<LeaseId>,
    ) {
        let tag = Tag::new(
            Topic::Acquire,
            lease.map(Subject::Lease).into_iter().chain([Subject::item(name)]),
        );
        let lease = lease.map_or(String::new(), |lease| format!(" (lease {lease})"));
        let text = format!("acquires {name} with token {token}{lease}");
        self.client_note_about(client, "acquire", &text, tag);
        self.clients.acquire(client, name, token);
        self.client_reaches(client, ClientWindow::Acquire);
    }

    /// Records that a client has got the guard of a lock or a leadership.
    pub(crate) fn client_gets_guard(&mut self, client: usize, lock: &Queue, token: LogIndex) {
        // A process that is killed within a poll runs on until it yields.
        if self.clients[client].is_up() {
            self.clients.locks.add_guard(client, lock, token);
            self.note_hold(client, lock, token, true);
            // The previous holder may learn of its loss within this instant.
            self.watch_expectations();
        }
    }

    /// Records that a client has given up the guard with this token, or all of its guards.
    pub(super) fn client_drops_guards(&mut self, client: usize, token: Option<LogIndex>) {
        for (lock, token) in self.clients.locks.take_guards(client, token) {
            self.note_hold(client, &lock, token, false);
        }
    }

    fn note_hold(&mut self, client: usize, lock: &Queue, token: LogIndex, held: bool) {
        if !self.has_ended()
            && let Some(events) = self.observers.events_mut()
        {
            events.hold(self.run.now(), self.clients.name(client), lock, token, held);
        }
    }

    /// Records that a client releases the lock that it holds with this token or, without a token, stops waiting for it.
    pub(crate) fn client_leaves(&mut self, client: usize, lock: &Item, token: Option<LogIndex>) {
        match token {
            Some(token) => {
                self.clients.locks.release(lock, token);
                self.client_drops_guards(client, Some(token));
            }
            None => self.clients.locks.end_wait(client, lock),
        }
        if self.clients.are_of_user() {
            let verb = if token.is_some() { "releases" } else { "stops waiting for" };
            let tag = Tag::new(Topic::Call, [Subject::item(lock)]);
            self.client_note_about(client, "operation", &format!("{verb} {lock}"), tag);
        }
    }

    /// Records the response to a renew of lessor's own protocol.
    pub(crate) fn client_renewed(
        &self,
        client: usize,
        id: LeaseId,
        answer: &Result<Response, RequestError>,
    ) {
        if *answer == Err(Error::LeaseNotFound.into()) && !self.clients.revoked.contains(&id) {
            self.clients.life(client, |life| _ = life.expired.get_or_insert((self.now(), id)));
        }
    }

    /// Whether this replay explains a failure, so that formatting the state at each access is worth its cost.
    pub(crate) fn explains_failure(&self) -> bool {
        self.observers.logs_events() && !self.has_ended()
    }

    /// A client is about to access the application's state.
    pub(crate) fn client_accesses_state(&mut self) {
        self.observers.count_client_step();
    }

    pub(crate) fn show_state(&mut self, client: usize, text: &str) {
        self.observers.show_state(self.run.now(), self.clients.name(client), text);
    }

    /// The final state is part of the trace, so that it is compared between replays.
    pub(crate) fn application_ends(&mut self, state: String) {
        self.observers.recorder_mut().record(self.run.now(), None, "state", state);
    }

    pub(crate) fn summarise_clients(&mut self, mut warnings: Vec<Warning>) {
        let mut summary = self.clients.summary.lock().unwrap_or_else(PoisonError::into_inner);
        summary.is_complete = true;
        for (client, life) in summary.lives.iter().filter(|_| self.is_faultless()) {
            warnings.extend(life.expired.map(|(at, id)| Warning {
                kind: UNRENEWED_LEASE.to_owned(),
                client: client.clone(),
                text: format!("is told at {at:.1?} that lease {id} has gone. Renew it at least three times per TTL"),
                at,
                severity: Severity::Uncertain,
            }));
        }
        let is_excused = |name: &str| {
            let mut clients = self.clients.names.iter().zip(&self.clients.all);
            clients.any(|(other, client)| other == name && self.is_kept_from_cluster(client))
        };
        warnings.retain(|warning| !is_excused(&warning.client));
        summary.warnings = warnings;
        for (name, client) in self.clients.names.iter().zip(&self.clients.all) {
            if client.connected_in.is_some() {
                summary.connected.insert(name.clone());
            }
            if client.connected_in != Some(client.starts()) {
                summary.unconnected.insert(name.clone());
            }
        }
    }

    /// Whether a fault that still lasts keeps a client from being served, so that it could not have recovered.
    fn is_kept_from_cluster(&self, client: &Client) -> bool {
        let serves = |member| {
            let drops = |kind| self.faults.active().has(kind, member);
            client.cut_off_left(self.now(), member).is_zero()
                && self.can_lead(member)
                && !drops(FaultKind::LoseRequests)
                && !drops(FaultKind::LoseAnswers)
        };
        let is_served = !client.is_paused(self.now()) && self.machines.members().any(serves);
        self.allows_faults() && !self.is_faultless() && !is_served
    }

    /// Shows a change of the application's data, in the terms of its server.
    pub(crate) fn note_write_applied(&mut self, words: String, tag: Tag) {
        if !self.has_ended() {
            self.observers.recorder_mut().trace_mut().steps.advance();
            let line = Line { at: self.now(), member: None, kind: "write", words };
            self.observers.recorder_mut().record_tagged(line, tag);
        }
    }

    /// Ends the run, and records which client waits for which lock, and for which of the `open_calls`.
    pub(crate) fn application_fails(&mut self, finding: Finding, open_calls: &[String]) {
        if self.has_ended() {
            return;
        }
        let describe = |wait: Wait<'_>| {
            format!("{} {}", self.clients.name(wait.client), self.describe_wait(wait))
        };
        let locks = &self.clients.locks;
        let now = self.now();
        let cycle = locks.cycle();
        let waits = locks.waits();
        let others = waits.filter(|wait| !cycle.contains(wait)).map(describe);
        let mut lines: Vec<_> = others.map(|text| format!("waiting: {text}")).collect();
        lines.extend(open_calls.iter().take(LISTED_CALLS).map(|call| format!("waiting: {call}")));
        if let more @ 1.. = open_calls.len().saturating_sub(LISTED_CALLS) {
            lines.push(format!("waiting: {more} more calls"));
        }
        if !cycle.is_empty() {
            let steps: Vec<_> = cycle.iter().copied().map(describe).collect();
            lines.insert(0, format!("deadlock: {}", steps.join("; ")));
        }
        for line in lines {
            self.observers.recorder_mut().record(now, None, "locks", line);
        }
        self.report_violation(finding);
    }

    fn describe_wait(&self, Wait { lock, holder, .. }: Wait<'_>) -> String {
        match holder {
            Some(holder) => format!("waits for {lock}, which {} holds", self.clients.name(holder)),
            None => format!("waits for {lock}"),
        }
    }
}
