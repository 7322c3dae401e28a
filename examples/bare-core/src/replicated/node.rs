//! One member: it applies the log to its store and, while it leads, serves requests and expires leases.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;

use lessor::driver::Log;
use lessor::{Command, Config, Confirmation, Effect, Entry, Error, Instant, LeaseId, LogEvent};
use lessor::{LogIndex, MemberId, Proposal, Request, RequestError, Response, Role, SnapshotError};
use lessor::{Term, Ticket, Ttl};

use super::store::Store;
use crate::bug::Bug;
use crate::call::{Call, has_empty_item, read};

pub(super) struct Node<L> {
    pub(super) store: Store,
    pub(super) log: L,
    config: Config,
    role: Role,
    /// The last term that this member has led.
    term: Term,
    /// Numbers the proposals, the ReadIndex rounds and the tickets.
    sequence: u64,
    /// This term's proposals that are in flight, in order.
    proposals: VecDeque<(Proposal, Waiter)>,
    reads: VecDeque<Read>,
    /// The renews that the core has yet to answer.
    renews: BTreeMap<Ticket, Call>,
}

/// What waits for a proposal.
enum Waiter {
    None,
    Caller(Call),
    /// A call that is handled again once the earlier proposals are applied or lost.
    Deferred(Call),
}

/// A call that waits for its ReadIndex round, and then for the store to reach that round's index.
struct Read {
    call: Call,
    round: Confirmation,
    index: Option<LogIndex>,
}

impl<L: Log> Node<L> {
    pub(super) fn new(config: Config, store: Store, log: L) -> Self {
        Self {
            store,
            log,
            config,
            role: Role::Follower { leader: None },
            term: Term(0),
            sequence: 0,
            proposals: VecDeque::new(),
            reads: VecDeque::new(),
            renews: BTreeMap::new(),
        }
    }

    pub(super) fn handle_event(
        &mut self,
        now: Instant,
        event: LogEvent,
    ) -> Result<(), SnapshotError> {
        match event {
            LogEvent::Committed(entries) => entries.iter().for_each(|entry| self.apply(now, entry)),
            LogEvent::Role(role) => self.handle_role(now, role),
            LogEvent::Confirmed { confirmation, committed: Some(index) } => {
                for read in self.reads.iter_mut().take_while(|read| read.round <= confirmation) {
                    read.index.get_or_insert(index);
                }
            }
            LogEvent::Confirmed { confirmation, committed: None } => {
                // A dropped call's outcome is unknown, so its client retries.
                self.reads.retain(|read| read.round != confirmation);
            }
            LogEvent::Installed(state) if state.applied > self.store.applied => {
                self.step_down(now, self.leader());
                self.store.restore(now, state)?;
            }
            LogEvent::Installed(_) => {}
            LogEvent::StateWanted => self.log.state(self.store.snapshot()),
        }
        self.promote_if_ready(now);
        self.serve_confirmed(now);
        Ok(())
    }

    fn handle_role(&mut self, now: Instant, role: Role) {
        match role {
            Role::Follower { leader } => self.step_down(now, leader),
            Role::Leader { term, .. } if term > self.term => {
                self.step_down(now, None);
                self.term = term;
                self.role = role;
            }
            Role::Leader { .. } => {}
        }
    }

    fn promote_if_ready(&mut self, now: Instant) {
        let Role::Leader { barrier, .. } = self.role else { return };
        if self.store.has(Bug::NoBarrier) && !self.store.lessor.is_primary() {
            self.store.lessor.promote(now, self.config.extend);
        }
        if self.store.applied >= barrier && !self.store.lessor.is_primary() {
            self.store.lessor.promote(now, self.config.extend);
            if self.store.has(Bug::OtherTerm) {
                for (proposal, _) in take(&mut self.proposals) {
                    self.propose(proposal.command, Waiter::None);
                }
            }
        }
    }

    fn step_down(&mut self, now: Instant, leader: Option<MemberId>) {
        self.role = Role::Follower { leader };
        // The callers learn that their outcome is unknown, and retry at the next leader.
        self.reads.clear();
        if self.store.has(Bug::OtherTerm) {
            self.proposals.retain(|(_, waiter)| matches!(waiter, Waiter::None));
            self.store.lessor.demote(now);
            return self.drain(now);
        }
        self.proposals.clear();
        if self.store.has(Bug::NoDemotion) {
            return;
        }
        self.store.lessor.demote(now);
        self.drain(now);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.store.lessor.handle_timeout(now);
        self.drain(now);
    }

    fn drain(&mut self, now: Instant) {
        while let Some(effect) = self.store.poll_effect() {
            match effect {
                Effect::Expired(batch) => {
                    for id in batch.leases {
                        if self.store.has(Bug::LocalRevoke) {
                            let _ = self.store.lessor.apply(now, Command::Revoke { id });
                            continue;
                        }
                        self.propose(Command::Revoke { id }, Waiter::None);
                    }
                }
                Effect::Checkpoint(checkpoints) => {
                    if self.store.has(Bug::DroppedCheckpoints) {
                        continue;
                    }
                    self.propose(Command::Checkpoint { checkpoints }, Waiter::None);
                }
                Effect::Renewed { ticket, result } => {
                    let call = self.renews.remove(&ticket).expect("a ticket returns once");
                    call.respond(result.map(|ttl| Response::Renewed { ttl }));
                }
                // The snapshot and the log make the leases durable.
                Effect::Write(_) | Effect::RangeDelete(_) | Effect::Host(_) => {}
            }
        }
    }

    fn propose(&mut self, command: Command, waiter: Waiter) {
        self.sequence += 1;
        let proposal = Proposal { term: self.term, sequence: self.sequence, command };
        self.log.propose(proposal.clone());
        self.proposals.push_back((proposal, waiter));
    }

    fn apply(&mut self, now: Instant, entry: &Entry) {
        let result = self.store.apply(now, entry);
        self.drain(now);
        let (Some(result), Some(applied)) = (result, &entry.proposal) else { return };
        let is_settled = |(it, _): &mut (Proposal, _)| {
            it.term == applied.term && it.sequence <= applied.sequence
        };
        while let Some((proposal, waiter)) = self.proposals.pop_front_if(is_settled) {
            let index = entry.index;
            match waiter {
                Waiter::Caller(call) if proposal == *applied => {
                    call.respond(result.map(|()| match proposal.command {
                        Command::Grant { id, ttl } => Response::Granted { id, ttl, index },
                        Command::Host(_) => Response::Host { index, reply: Vec::new() },
                        _ => Response::Applied { index },
                    }));
                }
                Waiter::Deferred(call) => self.handle_call(now, call),
                // A proposal that a later one has overtaken is lost.
                Waiter::Caller(_) | Waiter::None => {}
            }
        }
    }

    pub(super) fn handle_call(&mut self, now: Instant, call: Call) {
        let is_primary = matches!(self.role, Role::Leader { .. }) && self.store.lessor.is_primary();
        let command = match call.request.clone() {
            Request::Promote if !is_primary => return self.log.campaign(),
            Request::Demote if is_primary => return self.log.resign(),
            Request::Promote | Request::Demote => return call.respond(Ok(Response::Done)),
            _ if !is_primary => {
                return call.fail(RequestError::NotPrimary { leader: self.leader() });
            }
            request if has_empty_item(&request) => return call.respond(Err(Error::EmptyItem)),
            Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } if ttl > Ttl::MAX => {
                return call.respond(Err(Error::TtlTooLarge));
            }
            Request::Grant { id, ttl } => {
                return self.grant(now, id.unwrap_or(self.new_id()), ttl, call);
            }
            Request::GrantOnce { request, ttl } => {
                return self.grant(now, request.lease(), ttl, call);
            }
            Request::Revoke { id } => Command::Revoke { id },
            Request::Attach { id, items } => Command::Attach { id, items },
            Request::Claim { id, items } => Command::Claim { id, items },
            Request::Detach { id, items } => Command::Detach { id, items },
            Request::Host(command) => Command::Host(Box::new(command)),
            _ => return self.confirm(now, call),
        };
        self.propose(command, Waiter::Caller(call));
    }

    /// An ID that no leader has generated before, far from the small ones that clients choose.
    fn new_id(&self) -> LeaseId {
        let term = if self.store.has(Bug::RepeatedIds) { 1 } else { self.term.0 };
        LeaseId::new(((term << 40) + self.sequence).cast_signed()).expect("terms start at 1")
    }

    fn grant(&mut self, now: Instant, id: LeaseId, ttl: Ttl, call: Call) {
        let grant = Command::Grant { id, ttl: ttl.max(self.config.min_ttl) };
        if self.store.has(Bug::UncheckedGrant) && matches!(call.request, Request::Grant { .. }) {
            return self.propose(grant, Waiter::Caller(call));
        }
        let mut in_flight = self.proposals.iter().map(|(proposal, _)| &proposal.command);
        if self.store.lessor.lookup(id).is_some() {
            // "It exists" is a read.
            self.confirm(now, call);
        } else if in_flight.any(|it| matches!(it, Command::Grant { id: other, .. } if *other == id))
        {
            // Once this no-op is applied, the other grant is applied or lost.
            self.propose(Command::Checkpoint { checkpoints: Vec::new() }, Waiter::Deferred(call));
        } else {
            self.propose(grant, Waiter::Caller(call));
        }
    }

    fn confirm(&mut self, now: Instant, call: Call) {
        if let Request::Renew { id } = call.request {
            if self.store.has(Bug::LocalRenew) {
                return self.renew(now, id, call);
            }
            // This keeps the lease from expiring during the round. The client is not told yet.
            self.store.lessor.try_renew(now, id);
        }
        if self.store.has(Bug::LocalRead) && !matches!(call.request, Request::Renew { .. }) {
            return self.serve_read(now, call);
        }
        self.sequence += 1;
        let round = Confirmation(self.sequence);
        self.log.confirm(round);
        self.reads.push_back(Read { call, round, index: None });
    }

    fn serve_confirmed(&mut self, now: Instant) {
        let applied = self.store.applied;
        let is_ready = |read: &mut Read| read.index.is_some_and(|index| index <= applied);
        while let Some(Read { call, .. }) = self.reads.pop_front_if(is_ready) {
            match call.request {
                Request::Renew { id } => self.renew(now, id, call),
                _ => self.serve_read(now, call),
            }
        }
    }

    fn renew(&mut self, now: Instant, id: LeaseId, call: Call) {
        self.sequence += 1;
        let ticket = Ticket(self.sequence);
        if self.store.has(Bug::BackdatedRenew) {
            self.store.lessor.renew_received_at(now, call.arrived, ticket, id);
            self.renews.insert(ticket, call);
            return self.drain(now);
        }
        self.renews.insert(ticket, call);
        self.store.lessor.renew(now, ticket, id);
        self.drain(now);
    }

    fn serve_read(&mut self, now: Instant, call: Call) {
        let lessor = &mut self.store.lessor;
        let result = match &call.request {
            Request::Grant { id: Some(id), .. } if lessor.lookup(*id).is_some() => {
                Err(Error::LeaseExists)
            }
            Request::Grant { .. } => return self.handle_call(now, call),
            Request::GrantOnce { request, .. } => {
                let id = request.lease();
                let Some(lease) = lessor.lookup(id) else { return self.handle_call(now, call) };
                Ok(Response::Granted { id, ttl: lease.record.ttl, index: self.store.applied })
            }
            Request::LeaseOf { item } => Ok(Response::LeaseOf(self.store.get(item))),
            request => Ok(read(lessor, now, request)),
        };
        call.respond(result);
    }

    fn leader(&self) -> Option<MemberId> {
        if let Role::Follower { leader } = self.role { leader } else { None }
    }
}
