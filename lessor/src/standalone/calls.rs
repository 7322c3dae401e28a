//! The calls that a standalone host makes for its clients.

use alloc::vec::Vec;
use core::time::Duration;

use super::Standalone;
use crate::lessor::ID_BITS;
use crate::types::request::refusal;
use crate::{
    Command, Error, Granted, HostCommand, Instant, Item, LeaseId, LeaseStatus, LogIndex, Request,
    RequestError, RequestId, Response, Ticket, Ttl,
};

/// A change returns its *index*, which is above that of every earlier change, also across restarts.
/// A call that is refused takes no effect. During [the wait after a restore](super::Start::after_restore),
/// each call gets [`Error::NotPrimary`].
impl Standalone {
    /// Grants a lease, with its TTL raised to [`Config::min_ttl`](crate::Config::min_ttl). Without an
    /// `id`, it gets one that was never generated before, and that is below 2⁵³ and so exact in JSON.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseExists`] or [`Error::TtlTooLarge`].
    pub fn grant(
        &mut self,
        now: Instant,
        id: Option<LeaseId>,
        ttl: impl Into<Ttl>,
    ) -> Result<Granted, Error> {
        self.check_primary(now)?;
        let Self { salt, first_index, index, .. } = *self;
        let id = id.unwrap_or_else(|| self.lessor.unused_id(salt, first_index.0, index.0, ID_BITS));
        let ttl = ttl.into().max(self.min_ttl);
        Ok(Granted { id, ttl, index: self.apply(now, Command::Grant { id, ttl })? })
    }

    /// Grants the lease of a request ID, or finds it if it exists, so that a client can retry.
    ///
    /// # Errors
    ///
    /// [`Error::TtlTooLarge`], or [`Error::LeaseExists`] if a restore has retired the lease.
    pub fn grant_once(
        &mut self,
        now: Instant,
        request: impl Into<RequestId>,
        ttl: impl Into<Ttl>,
    ) -> Result<Granted, Error> {
        let id = request.into().lease();
        match self.grant(now, Some(id), ttl) {
            Err(Error::LeaseExists) => {
                Ok(Granted { id, ttl: self.lessor.existing_grant(id)?, index: self.index })
            }
            result => result,
        }
    }

    /// Extends a lease to its full TTL from `now`, and returns that TTL.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], also if the lease has expired, or a restore has retired it.
    #[inline]
    pub fn renew(&mut self, now: Instant, id: LeaseId) -> Result<Ttl, Error> {
        self.renew_received_at(now, now, id)
    }

    /// Does the same as [`renew`](Self::renew) for a request that has waited since `received`, as
    /// behind a slow commit. It succeeds if the lease had not expired by then.
    ///
    /// # Errors
    ///
    /// Those of [`renew`](Self::renew).
    #[inline]
    pub fn renew_received_at(
        &mut self,
        now: Instant,
        received: Instant,
        id: LeaseId,
    ) -> Result<Ttl, Error> {
        self.lessor.try_renew(now, id).map_or_else(|| self.renew_slowly(now, received, id), Ok)
    }

    fn renew_slowly(&mut self, now: Instant, received: Instant, id: LeaseId) -> Result<Ttl, Error> {
        self.start(now);
        self.lessor.renew_received_at(now, received, Ticket(0), id);
        self.drain(now).unwrap_or_else(|| {
            // The renew is late. The lease ends now, or a restart would bring it back after this refusal.
            self.revoke(now, id).and(Err(Error::LeaseNotFound))
        })
    }

    /// Ends a lease. It appears among the [ended](crate::Changes::ended) ones, with its items.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`].
    pub fn revoke(&mut self, now: Instant, id: LeaseId) -> Result<LogIndex, Error> {
        self.check_primary(now)?;
        self.apply(now, Command::Revoke { id })
    }

    /// Makes items end with this lease. An item that another lease holds moves.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`] or [`Error::EmptyItem`].
    pub fn attach(
        &mut self,
        now: Instant,
        id: LeaseId,
        items: impl IntoIterator<Item = impl Into<Item>>,
    ) -> Result<LogIndex, Error> {
        self.change(now, Request::Attach { id, items: collect(items) })
    }

    /// Attaches items if no other lease holds any of them, as for a lock. The index is the lock's
    /// fencing token.
    ///
    /// # Errors
    ///
    /// [`Error::ItemHeld`], or those of [`attach`](Self::attach).
    pub fn claim(
        &mut self,
        now: Instant,
        id: LeaseId,
        items: impl IntoIterator<Item = impl Into<Item>>,
    ) -> Result<LogIndex, Error> {
        self.change(now, Request::Claim { id, items: collect(items) })
    }

    /// Frees the items that this lease holds, so that they do not end with it. With `None` it frees
    /// them from any lease, which a host does when it deletes a key or writes it without a lease.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], or with `None`, [`Error::EmptyItem`].
    pub fn detach(
        &mut self,
        now: Instant,
        id: impl Into<Option<LeaseId>>,
        items: impl IntoIterator<Item = impl Into<Item>>,
    ) -> Result<LogIndex, Error> {
        let items = collect(items);
        let request = match id.into() {
            Some(id) => Request::Detach { id, items },
            None => Request::Host(HostCommand { items, ..HostCommand::default() }),
        };
        self.change(now, request)
    }

    /// Returns a lease with its remaining time and all its items, if it exists.
    ///
    /// # Errors
    ///
    /// Only [`Error::NotPrimary`].
    pub fn lookup(&mut self, now: Instant, id: LeaseId) -> Result<Option<LeaseStatus>, Error> {
        self.check_primary(now)?;
        Ok(self.lessor.status(now, id))
    }

    /// Returns the time until a lease expires.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`].
    pub fn time_to_live(&mut self, now: Instant, id: LeaseId) -> Result<Duration, Error> {
        self.check_primary(now)?;
        self.lessor.remaining(now, id).ok_or(Error::LeaseNotFound)
    }

    /// Returns the lease that holds an item, if there is one.
    ///
    /// # Errors
    ///
    /// Only [`Error::NotPrimary`].
    pub fn lease_of(
        &mut self,
        now: Instant,
        item: impl Into<Item>,
    ) -> Result<Option<LeaseId>, Error> {
        self.check_primary(now)?;
        Ok(self.lessor.lease_of(&item.into()))
    }

    /// Serves any request, which has arrived at `received`.
    ///
    /// A [`Request::Host`] attaches or detaches its items, and the host then executes its payload.
    /// After a [`Request::Demote`], every other call is refused until a [`Request::Promote`].
    ///
    /// # Errors
    ///
    /// Those of the request's own method.
    pub fn request(
        &mut self,
        now: Instant,
        received: Instant,
        request: Request,
    ) -> Result<Response, RequestError> {
        let granted = |Granted { id, ttl, index }| Response::Granted { id, ttl, index };
        Ok(match request {
            Request::Grant { id, ttl } => granted(self.grant(now, id, ttl)?),
            Request::GrantOnce { request, ttl } => granted(self.grant_once(now, request, ttl)?),
            Request::Renew { id } => {
                Response::Renewed { ttl: self.renew_received_at(now, received, id)? }
            }
            Request::Revoke { id } => Response::Applied { index: self.revoke(now, id)? },
            Request::Attach { .. } | Request::Detach { .. } | Request::Claim { .. } => {
                Response::Applied { index: self.change(now, request)? }
            }
            Request::Host(_) => {
                Response::Host { index: self.change(now, request)?, reply: Vec::new() }
            }
            Request::Promote => {
                self.promote(now);
                self.check_primary(now)?;
                Response::Done
            }
            Request::Demote => {
                self.is_started = true;
                self.lessor.demote(now);
                Response::Done
            }
            Request::Lookup { .. }
            | Request::TimeToLive { .. }
            | Request::Items { .. }
            | Request::LeaseOf { .. }
            | Request::Leases { .. } => {
                self.check_primary(now)?;
                if let Request::Leases { order, .. } = request {
                    // Until that index is complete, a page costs a pass over all leases.
                    self.lessor.prepare_listing(now, order);
                }
                self.lessor.read(now, &request)
            }
        })
    }

    /// Applies a request that changes items.
    fn change(&mut self, now: Instant, request: Request) -> Result<LogIndex, Error> {
        self.check_primary(now)?;
        refusal(&request).map_or(Ok(()), Err)?;
        #[expect(clippy::wildcard_enum_match_arm, reason = "the callers pass no other")]
        let command = match request {
            Request::Attach { id, items } => Command::Attach { id, items },
            Request::Claim { id, items } => Command::Claim { id, items },
            Request::Detach { id, items } => Command::Detach { id, items },
            Request::Host(command) => Command::Host(command.into()),
            _ => unreachable!("the request changes no item"),
        };
        self.apply(now, command)
    }

    #[inline]
    fn check_primary(&mut self, now: Instant) -> Result<(), Error> {
        self.start(now);
        if self.lessor.is_primary() { Ok(()) } else { Err(Error::NotPrimary) }
    }

    /// The index is stored even if the command writes nothing, as a repeated claim does.
    #[inline]
    fn apply(&mut self, now: Instant, command: Command) -> Result<LogIndex, Error> {
        self.lessor.apply(now, command)?;
        self.drain(now);
        self.index = self.index.next();
        self.pending.is_dirty = true;
        Ok(self.index)
    }
}

fn collect(items: impl IntoIterator<Item = impl Into<Item>>) -> Vec<Item> {
    items.into_iter().map(Into::into).collect()
}
