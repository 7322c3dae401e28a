//! The rules for requests that [`Member`](crate::Member) and [`Standalone`](crate::Standalone) share.

use super::Lessor;
use crate::types::digest::mix;
use crate::{Error, Instant, Lease, LeaseId, LeaseStatus, Request, Response, TimeToLive, Ttl};

/// A double holds an ID of this width exactly, so it survives JSON.
pub(crate) const ID_BITS: u32 = 53;

impl Lessor {
    /// Serves a request that only reads, at the primary.
    pub(crate) fn read(&self, now: Instant, request: &Request) -> Response {
        match *request {
            Request::Lookup { id } => Response::Lookup(self.status(now, id)),
            Request::TimeToLive { id } => Response::TimeToLive(self.time_to_live(now, id)),
            Request::Items { id, ref after, limit } => {
                let page = self.items_after(id, after.as_ref()).take(limit);
                Response::Items(self.exists(id).then(|| page.cloned().collect()))
            }
            Request::Leases { order, ref after, limit } => {
                Response::Leases(self.leases(order, after.as_ref(), limit))
            }
            Request::LeaseOf { ref item } => Response::LeaseOf(self.lease_of(item)),
            Request::Grant { .. }
            | Request::GrantOnce { .. }
            | Request::Revoke { .. }
            | Request::Renew { .. }
            | Request::Attach { .. }
            | Request::Detach { .. }
            | Request::Claim { .. }
            | Request::Host(_)
            | Request::Promote
            | Request::Demote => unreachable!("the request is no read"),
        }
    }

    fn time_to_live(&self, now: Instant, id: LeaseId) -> Option<TimeToLive> {
        let Lease { record, items, .. } = self.lookup(id)?;
        let remaining = self.remaining(now, id)?;
        Some(TimeToLive { record, remaining, items })
    }

    pub(crate) fn status(&self, now: Instant, id: LeaseId) -> Option<LeaseStatus> {
        let lease = self.lookup(id)?;
        let remaining = self.remaining(now, id)?;
        let items = self.items(id).cloned().collect();
        Some(LeaseStatus { record: lease.record, remaining, items })
    }

    /// The TTL that an idempotent grant returns if its lease exists already.
    pub(crate) fn existing_grant(&self, id: LeaseId) -> Result<Ttl, Error> {
        let found = self.lookup(id).ok_or(Error::LeaseNotFound)?;
        // A success would promise a lease that the caller can renew.
        if self.is_retired(id) {
            return Err(Error::LeaseExists);
        }
        Ok(found.record.ttl)
    }

    /// An unused ID below 2^`bits`. Within a term, IDs rise with `sequence`, for locality in the
    /// store. Their base derives from the term and the engine's unique salt, so the ID of a revoked
    /// lease is not reused.
    pub(crate) fn unused_id(&self, salt: u64, term: u64, sequence: u64, bits: u32) -> LeaseId {
        let mut number = mix(salt, term).wrapping_add(sequence << 1);
        loop {
            let id = LeaseId::new(((number >> 1) % (1 << bits)).cast_signed());
            match id.filter(|id| !self.exists(*id)) {
                Some(id) => return id,
                None => number = mix(number, term),
            }
        }
    }
}
