//! Handles the lessor's effects: writes, expiry, checkpoints and completed renews.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::Member;
use crate::{
    Change, Command, Effect, Error, ExpiredBatch, Instant, LeaseId, Output, Request, Response,
    Ticket, Ttl,
};

impl Member {
    /// Handles the effects of the lessor outside of an apply, where there is nothing to commit.
    pub(super) fn drain_local_effects(&mut self, now: Instant) {
        self.drain_effects(now);
        let entry = self.queue.partial().is_some();
        assert!(entry || self.changes.is_empty(), "stored state changed outside an apply");
    }

    /// Handles the effects of the lessor.
    pub(super) fn drain_effects(&mut self, now: Instant) {
        while let Some(effect) = self.lessor.poll_effect() {
            #[cfg(feature = "metrics")]
            self.stats.see(&effect);
            match effect {
                Effect::Write(write) => self.changes.push(Change::Write(write)),
                Effect::RangeDelete(delete) => {
                    // A grant deletes items too, if it replaces a retired lease.
                    self.outbox.touch_detached(self.applied().next());
                    self.changes.push(Change::RangeDelete(delete));
                }
                Effect::Host(command) => {
                    self.changes.push(Change::Host(self.applied().next(), command));
                }
                Effect::Expired(batch) => self.expired(batch),
                Effect::Checkpoint(mut checkpoints) => {
                    // Drop the checkpoint of a lease with a grant in flight: after a revoke and that grant, it would
                    // apply to the new lease of that ID. The lessor tolerates the loss. Even an empty proposal shows
                    // whether the grant was lost.
                    let granting = self.proposals.grants();
                    checkpoints.retain(|checkpoint| !granting.contains(&checkpoint.id));
                    self.propose(Instant::MAX, Command::Checkpoint { checkpoints }, None);
                }
                Effect::Renewed { ticket, result } => self.renewed(now, ticket, result),
            }
        }
    }

    /// Publishes expired leases and queues their revokes, except for leases with a timely renew pending.
    fn expired(&mut self, mut batch: ExpiredBatch) {
        let in_time = self.renewed_in_time();
        self.renewals.keep(batch.leases.extract_if(.., |id| in_time.contains(id)));
        if !batch.leases.is_empty() {
            self.outbox.push(Output::Expired(batch.clone()));
            self.read_index.push_expired(batch);
        }
    }

    /// The leases with a renew that arrived before their deadline and awaits its ReadIndex. That of a retired lease will
    /// be refused, so it keeps nothing.
    fn renewed_in_time(&self) -> BTreeSet<LeaseId> {
        let renews = self.read_index.renews();
        renews
            .filter(|&(id, received)| {
                Some(received) < self.expiry(id) && !self.lessor.is_retired(id)
            })
            .map(|(id, _)| id)
            .collect()
    }

    /// Proposes revokes for the leases that are still expired. By now, an ID may belong to a new lease.
    ///
    /// If a grant of the same ID is in flight, a lessee has revoked the lease, and the revoke would end the new one. So
    /// that lease is deferred to the next retry. A no-op entry shows by then whether the grant was lost.
    pub(super) fn revoke(&mut self, now: Instant, batch: &ExpiredBatch) {
        let granting = self.proposals.grants();
        let in_time = self.renewed_in_time();
        let due = |id: &&LeaseId| !in_time.contains(id) && self.lessor.is_expired_at(now, **id);
        let due: Vec<LeaseId> = batch.leases.iter().filter(due).copied().collect();
        let (deferred, due): (Vec<_>, Vec<_>) =
            due.into_iter().partition(|id| granting.contains(id));
        for id in due {
            self.propose(Instant::MAX, Command::Revoke { id }, None);
        }
        if !deferred.is_empty() {
            let nothing = Command::Checkpoint { checkpoints: Vec::new() };
            self.propose(Instant::MAX, nothing, None);
        }
    }

    /// Handles a cancelled or timed-out renew. A lease kept for it expires, unless another timely renew is pending.
    pub(super) fn abandon_renew(&mut self, request: &Request) {
        let Request::Renew { id } = *request else { return };
        let expiry = self.expiry(id);
        let in_time = |(other, received)| other == id && Some(received) < expiry;
        if !self.read_index.renews().any(in_time) && self.renewals.release(id) {
            self.lessor.release(id);
        }
    }

    fn expiry(&self, id: LeaseId) -> Option<Instant> {
        self.lessor.lookup(id)?.expiry
    }

    fn renewed(&mut self, now: Instant, ticket: Ticket, result: Result<Ttl, Error>) {
        let (id, deadline) = self.renewals.remove(ticket).expect("the renew was registered");
        let answer = match result {
            Ok(ttl) => Ok(Response::Renewed { ttl }),
            Err(Error::NotPrimary) => return self.fail(ticket, self.not_primary()),
            Err(error) => Err(error.into()),
        };
        let after = self.outbox.record_touched(id);
        let deadline = deadline.unwrap_or(now.saturating_add(self.settings.request_timeout));
        self.outbox.answer(ticket, answer, after, deadline);
    }
}
