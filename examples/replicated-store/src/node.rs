//! One member: it connects its store to the testbed's log and to its clients.

use std::collections::BTreeMap;

use lessor::driver::Log;
use lessor::epoch::{FormatError, Output};
use lessor::{Command, Entry, Error, HostCommand, Instant, LogEvent, MemberId, Proposal};
use lessor::{Request, RequestError, Response, Role, Term};

use crate::bug::Bug;
use crate::call::{Call, has_empty_item, read};
use crate::store::Store;

pub(crate) struct Node<L> {
    pub(crate) store: Store,
    pub(crate) log: L,
    role: Role,
    /// The testbed's log wants a term and a number with each proposal. The leases need neither.
    sequence: u64,
    /// The callers of the store's own writes.
    writes: BTreeMap<(Term, u64), Call>,
}

impl<L: Log> Node<L> {
    pub(crate) fn new(store: Store, log: L) -> Self {
        Self {
            store,
            log,
            role: Role::Follower { leader: None },
            sequence: 0,
            writes: BTreeMap::new(),
        }
    }

    pub(crate) fn handle_event(
        &mut self,
        now: Instant,
        event: LogEvent,
    ) -> Result<(), FormatError> {
        match event {
            LogEvent::Committed(entries) => {
                for entry in entries {
                    self.apply(now, entry)?;
                    self.drain(now);
                }
            }
            LogEvent::Role(role) if role != self.role => {
                self.role = role;
                // A dropped call's outcome is unknown, so its client retries.
                self.writes.clear();
                self.store.leases.set_leader(now, matches!(role, Role::Leader { .. }));
            }
            LogEvent::Installed(state) if state.applied > self.store.applied => {
                self.store.restore(now, state.applied, &state.host)?;
            }
            LogEvent::StateWanted => self.log.state(self.store.snapshot()),
            LogEvent::Role(_) | LogEvent::Installed(_) | LogEvent::Confirmed { .. } => {}
        }
        Ok(())
    }

    pub(crate) fn handle_call(&mut self, now: Instant, call: Call) {
        let leads = matches!(self.role, Role::Leader { .. });
        let skips_read = self.store.has(Bug::LocalRead) && self.store.leases.lessor().is_primary();
        let leases = &mut self.store.leases;
        match call.request.clone() {
            Request::Promote if !leads => self.log.campaign(),
            Request::Demote if leads => self.log.resign(),
            Request::Promote | Request::Demote => call.respond(Ok(Response::Done)),
            _ if !leads => (call.reply)(Err(RequestError::NotPrimary { leader: self.leader() })),
            request if has_empty_item(&request) => call.respond(Err(Error::EmptyItem)),
            Request::Grant { id, ttl } => leases.grant(now, id, ttl, call),
            Request::GrantOnce { request, ttl } => {
                leases.grant(now, Some(request.lease()), ttl, call)
            }
            Request::Revoke { id } => leases.revoke(now, id, call),
            Request::Renew { id } => leases.renew(now, id, call),
            Request::Attach { id, items } => {
                self.propose(Command::Attach { id, items }, Some(call))
            }
            Request::Claim { id, items } => self.propose(Command::Claim { id, items }, Some(call)),
            Request::Detach { id, items } => {
                self.propose(Command::Detach { id, items }, Some(call))
            }
            _ if skips_read => self.respond(now, call, Ok(Response::Done)),
            _ => leases.read(now, call),
        }
    }

    pub(crate) fn drain(&mut self, now: Instant) {
        while let Some(output) = self.store.leases.poll_output() {
            match output {
                Output::Propose(payload) => {
                    let entry = HostCommand { payload, ..HostCommand::default() };
                    self.propose(Command::Host(entry.into()), None);
                }
                Output::Respond(call, result) => self.respond(now, call, result),
                Output::ReadIndex(_) => unreachable!("entries confirm the reads"),
            }
        }
    }

    fn propose(&mut self, command: Command, call: Option<Call>) {
        let Role::Leader { term, .. } = self.role else { return };
        self.sequence += 1;
        self.writes.extend(call.map(|call| ((term, self.sequence), call)));
        self.log.propose(Proposal { term, sequence: self.sequence, command });
    }

    fn apply(
        &mut self,
        now: Instant,
        Entry { index, proposal, .. }: Entry,
    ) -> Result<(), FormatError> {
        if index <= self.store.applied {
            return Ok(());
        }
        self.store.applied = index;
        let Some(Proposal { term, sequence, command }) = proposal else { return Ok(()) };
        // This log keeps the order of proposals, so the earlier ones are lost.
        self.writes = self.writes.split_off(&(term, sequence));
        if let Command::Host(entry) = command {
            return self.store.apply_leases(now, &entry.payload);
        }
        let result = self.store.write(command);
        if let Some(call) = self.writes.remove(&(term, sequence)) {
            call.respond(result.map(|()| Response::Applied { index }));
        }
        Ok(())
    }

    fn respond(&self, now: Instant, call: Call, result: Result<Response, RequestError>) {
        let lessor = self.store.leases.lessor();
        let response = match (&call.request, result) {
            (Request::LeaseOf { item }, Ok(_)) => {
                Response::LeaseOf(self.store.keys.get(item).copied())
            }
            (request, Ok(Response::Done)) => read(lessor, now, request),
            (_, Ok(response)) => response,
            (
                Request::GrantOnce { request, .. },
                Err(RequestError::Refused(Error::LeaseExists)),
            ) => {
                let id = request.lease();
                let Some(lease) = lessor.lookup(id) else {
                    return (call.reply)(Err(RequestError::Unknown));
                };
                Response::Granted { id, ttl: lease.record.ttl, index: self.store.applied }
            }
            (_, Err(error)) => return (call.reply)(Err(error)),
        };
        call.respond(Ok(response));
    }

    fn leader(&self) -> Option<MemberId> {
        if let Role::Follower { leader } = self.role { leader } else { None }
    }
}
