//! Routes requests to the log or the read index, and serves those that are confirmed.

use alloc::boxed::Box;

use super::Member;
use super::proposals::Success;
use super::read_index::Caller;
use crate::types::request::refusal;
use crate::{Command, Error, Instant, LeaseId, LogIndex, Output, Request, RequestError, Response};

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
        let after = match request {
            Request::Renew { id } => return self.renew(now, caller, id),
            Request::Lookup { id } | Request::TimeToLive { id } | Request::Items { id, .. } => {
                self.outbox.touched(id)
            }
            Request::Leases { .. } => self.applied(),
            Request::LeaseOf { ref item } => {
                let holder = self.lessor.lease_of(item);
                holder.map_or(self.outbox.detached(), |id| self.outbox.touched(id))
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
        self.outbox.answer(ticket, Ok(self.lessor.read(now, &request)), after, deadline);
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
        Ok(Response::Granted { id, ttl: self.lessor.existing_grant(id)?, index: self.applied() })
    }

    fn pick_id(&self) -> LeaseId {
        let term = self.term().map_or(0, |term| term.0);
        let salt = self.settings.id_salt;
        self.lessor.unused_id(salt, term, self.proposals.sequence(), self.settings.id_bits)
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
