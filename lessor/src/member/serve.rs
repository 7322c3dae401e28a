//! Routes requests to the log or the read index, and serves those that are confirmed.

use alloc::boxed::Box;

use super::Member;
use super::proposals::Success;
use super::read_index::Caller;
use crate::types::digest::mix;
use crate::types::request::refusal;
use crate::{
    Command, Error, Instant, Lease, LeaseId, LeaseStatus, LogIndex, Output, Request, RequestError,
    Response, TimeToLive,
};

impl Member {
    pub(super) fn accept(&mut self, now: Instant, caller: Caller, request: Request) {
        let Caller { ticket, deadline, .. } = caller;
        if self.stopped {
            return self.fail(ticket, RequestError::Stopped);
        }
        if matches!(request, Request::Promote | Request::Demote) {
            return self.change_role(now, caller, request == Request::Promote);
        }
        if !self.is_primary() {
            return self.fail(ticket, self.not_primary());
        }
        if let Some(refusal) = refusal(&request) {
            return self.fail(ticket, refusal.into());
        }
        let done = Success::Applied;
        match request {
            // The ID is in use at this member, so serve the grant as a read. If it were proposed, it could follow a
            // revoke in flight for the old lease, and a retry of that revoke would then end the new lease.
            Request::Grant { id: Some(id), .. } if self.lessor.exists(id) => {
                self.queue_read(caller, request);
            }
            Request::Grant { id, ttl } => {
                let id = id.unwrap_or_else(|| self.pick_id());
                let ttl = ttl.max(self.settings.min_ttl);
                let granted = Success::Granted { id, ttl };
                self.propose(deadline, Command::Grant { id, ttl }, Some((ticket, granted)));
            }
            // The lease exists, so this is served as a read too, for the same reason.
            Request::GrantOnce { request: of, .. } if self.lessor.exists(of.lease()) => {
                self.queue_read(caller, request);
            }
            Request::GrantOnce { request, ttl } => {
                let id = request.lease();
                let ttl = ttl.max(self.settings.min_ttl);
                let granted = Success::GrantedOnce { id, ttl };
                self.propose(deadline, Command::Grant { id, ttl }, Some((ticket, granted)));
            }
            Request::Revoke { id } => {
                self.propose(deadline, Command::Revoke { id }, Some((ticket, done)));
            }
            Request::Attach { id, items } => {
                self.propose(deadline, Command::Attach { id, items }, Some((ticket, done)));
            }
            Request::Detach { id, items } => {
                self.propose(deadline, Command::Detach { id, items }, Some((ticket, done)));
            }
            Request::Claim { id, items } => {
                self.propose(deadline, Command::Claim { id, items }, Some((ticket, done)));
            }
            Request::Host(command) => {
                let command = Command::Host(Box::new(command));
                self.propose(deadline, command, Some((ticket, Success::Host)));
            }
            Request::Renew { .. }
            | Request::Lookup { .. }
            | Request::TimeToLive { .. }
            | Request::Items { .. }
            | Request::Leases { .. }
            | Request::LeaseOf { .. } => {
                self.queue_read(caller, request);
            }
            Request::Promote | Request::Demote => unreachable!("role changes are handled above"),
        }
    }

    /// Queues a request until a ReadIndex round started after now completes.
    fn queue_read(&mut self, caller: Caller, request: Request) {
        self.read_index.push(caller, request);
        self.confirm_if_needed();
    }

    /// Runs the revokes and reads that are ready.
    pub(super) fn serve_ready(&mut self, now: Instant) {
        while let Some(batch) = self.read_index.poll_expired(self.applied()) {
            self.revoke(now, &batch);
        }
        // This is false while `resume_apply` holds the next entry, which nothing may overtake.
        let is_between_entries = self.queue.is_between_entries();
        if is_between_entries && !self.read_index.is_idle() {
            self.queue.refresh_undecided();
        }
        let partial = self.queue.partial().is_some();
        let mut position = 0;
        while let Some((request, index)) = self.read_index.confirmed(position)
            && (index <= self.applied() || partial || is_between_entries)
        {
            let mut ready =
                index <= self.applied() && !partial || self.may_overtake(request, index);
            if ready && let Request::Leases { order, .. } = *request {
                ready = self.lessor.prepare_listing(now, order);
            }
            if !ready {
                position += 1;
            } else if let Some(read) = self.read_index.remove(position) {
                self.serve(now, read.caller, read.request);
            }
        }
    }

    /// Whether a request may overtake the entries that are not fully applied. A renew may, once all entries up to its
    /// read index are here and none of them grants or revokes its lease.
    fn may_overtake(&self, request: &Request, index: LogIndex) -> bool {
        if let Request::Renew { id } = request {
            return self.queue.is_decided(*id, index);
        }
        index <= self.applied() && !reads_items(request)
    }

    /// Serves a request whose leadership is confirmed.
    fn serve(&mut self, now: Instant, caller: Caller, request: Request) {
        let Caller { ticket, deadline, .. } = caller;
        let (response, after) = match request {
            Request::Renew { id } => return self.renew(now, caller, id),
            Request::Lookup { id } => {
                (Response::Lookup(self.status(now, id)), self.outbox.touched(id))
            }
            Request::TimeToLive { id } => {
                (Response::TimeToLive(self.time_to_live(now, id)), self.outbox.touched(id))
            }
            Request::Items { id, after, limit } => {
                let is_there = self.lessor.lookup(id).is_some();
                let page = self.lessor.items_after(id, after.as_ref()).take(limit);
                let items = is_there.then(|| page.cloned().collect());
                (Response::Items(items), self.outbox.touched(id))
            }
            Request::Leases { order, after, limit } => {
                (Response::Leases(self.lessor.leases(order, after.as_ref(), limit)), self.applied())
            }
            Request::LeaseOf { item } => {
                let holder = self.lessor.lease_of(&item);
                let after = holder.map_or(self.outbox.detached(), |id| self.outbox.touched(id));
                (Response::LeaseOf(holder), after)
            }
            Request::Grant { id: Some(id), .. } if self.lessor.exists(id) => {
                let after = self.outbox.touched(id);
                let exists = Err(Error::LeaseExists.into());
                return self.outbox.answer(ticket, exists, after, deadline);
            }
            Request::GrantOnce { request: of, .. } if self.lessor.exists(of.lease()) => {
                // The response reports the applied index, which must be durable.
                return self.outbox.answer(
                    ticket,
                    self.existing_grant(of.lease()),
                    self.applied(),
                    deadline,
                );
            }
            Request::Grant { .. }
            | Request::GrantOnce { .. }
            | Request::Revoke { .. }
            | Request::Attach { .. }
            | Request::Detach { .. }
            | Request::Claim { .. }
            | Request::Host(_)
            | Request::Promote
            | Request::Demote => return self.accept(now, caller, request),
        };
        self.outbox.answer(ticket, Ok(response), after, deadline);
    }

    fn renew(&mut self, now: Instant, caller: Caller, id: LeaseId) {
        let Caller { ticket, received, deadline } = caller;
        self.renewals.release(id);
        if let Some(ttl) = self.lessor.try_renew(now, id) {
            let after = self.outbox.record_touched(id);
            return self.outbox.answer(ticket, Ok(Response::Renewed { ttl }), after, deadline);
        }
        self.renewals.insert(ticket, id, deadline);
        self.lessor.renew_received_at(now, received, ticket, id);
        self.drain_local_effects(now);
        if !self.renewals.contains(ticket) {
            return;
        }
        if self.lessor.is_expired(id) {
            self.renewals.wait_for_revoke(ticket);
            self.outbox.push(Output::Waits(ticket));
        } else {
            self.renewals.wait_for_reset(ticket, deadline);
        }
    }

    /// The response to an idempotent grant whose lease already exists.
    pub(super) fn existing_grant(&self, id: LeaseId) -> Result<Response, RequestError> {
        let found = self.lessor.lookup(id).ok_or(Error::LeaseNotFound)?;
        // A success would promise a lease that the caller can renew.
        if self.lessor.is_retired(id) {
            return Err(Error::LeaseExists.into());
        }
        Ok(Response::Granted { id, ttl: found.record.ttl, index: self.applied() })
    }

    fn time_to_live(&self, now: Instant, id: LeaseId) -> Option<TimeToLive> {
        let Lease { record, items, .. } = self.lessor.lookup(id)?;
        let remaining = self.lessor.remaining(now, id)?;
        Some(TimeToLive { record, remaining, items })
    }

    fn status(&self, now: Instant, id: LeaseId) -> Option<LeaseStatus> {
        let lease = self.lessor.lookup(id)?;
        let remaining = self.lessor.remaining(now, id)?;
        let items = self.lessor.items(id).cloned().collect();
        Some(LeaseStatus { record: lease.record, remaining, items })
    }

    /// An unused ID. Within a term, IDs rise with the proposal sequence, for locality in the store. The base derives
    /// from the term and the engine's unique salt, so the ID of a revoked lease is not reused.
    fn pick_id(&self) -> LeaseId {
        let term = self.term().map_or(0, |term| term.0);
        let mut number =
            mix(self.settings.id_salt, term).wrapping_add(self.proposals.sequence() << 1);
        loop {
            let id = LeaseId::new(((number >> 1) % (1 << self.settings.id_bits)).cast_signed());
            match id.filter(|id| self.lessor.lookup(*id).is_none()) {
                Some(id) => return id,
                None => number = mix(number, term),
            }
        }
    }
}

/// Whether the request reads items, which are inconsistent while a command is partly applied.
fn reads_items(request: &Request) -> bool {
    match request {
        Request::Lookup { .. }
        | Request::TimeToLive { .. }
        | Request::Items { .. }
        | Request::Leases { .. }
        | Request::LeaseOf { .. } => true,
        Request::Grant { .. }
        | Request::GrantOnce { .. }
        | Request::Revoke { .. }
        | Request::Renew { .. }
        | Request::Attach { .. }
        | Request::Detach { .. }
        | Request::Claim { .. }
        | Request::Host(_)
        | Request::Promote
        | Request::Demote => false,
    }
}
