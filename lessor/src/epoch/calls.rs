//! The calls that the primary has accepted and not yet answered.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::format::Write;
use crate::{Instant, LeaseId, Ticket};

#[derive(Debug)]
pub(super) struct Calls<C> {
    /// Tickets count up, so the first call is the next to time out.
    pending: BTreeMap<Ticket, Pending<C>>,
    /// The pending renews by lease, with the time of their arrival.
    renews: BTreeMap<(LeaseId, Ticket), Instant>,
    last_ticket: Ticket,
    timeout: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    Write(Write),
    Renew(LeaseId),
    Read,
}

#[derive(Debug)]
struct Pending<C> {
    call: Call,
    caller: C,
    received: Instant,
}

impl<C> Calls<C> {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { pending: BTreeMap::new(), renews: BTreeMap::new(), last_ticket: Ticket(0), timeout }
    }

    pub(super) fn insert(&mut self, now: Instant, call: Call, caller: C) -> Ticket {
        self.last_ticket.0 += 1;
        let ticket = self.last_ticket;
        self.pending.insert(ticket, Pending { call, caller, received: now });
        if let Call::Renew(id) = call {
            self.renews.insert((id, ticket), now);
        }
        ticket
    }

    /// A pending call, and the time of its arrival.
    pub(super) fn get(&self, ticket: Ticket) -> Option<(Call, Instant)> {
        self.pending.get(&ticket).map(|pending| (pending.call, pending.received))
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<C> {
        let Pending { call, caller, .. } = self.pending.remove(&ticket)?;
        if let Call::Renew(id) = call {
            self.renews.remove(&(id, ticket));
        }
        Some(caller)
    }

    /// Whether a pending renew of this lease has arrived before `expiry`.
    pub(super) fn has_renew_before(&self, id: LeaseId, expiry: Instant) -> bool {
        let mut renews = self.renews.range((id, Ticket(0))..=(id, self.last_ticket));
        renews.next().is_some_and(|(_, received)| *received < expiry)
    }

    /// The oldest call, and its deadline.
    pub(super) fn first(&self) -> Option<(Ticket, Instant)> {
        let (ticket, pending) = self.pending.first_key_value()?;
        Some((*ticket, pending.received + self.timeout))
    }
}
