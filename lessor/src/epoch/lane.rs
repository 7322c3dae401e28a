//! Calls that share a message to the log. Only one message is in flight, and it is repeated until it succeeds, so the
//! log can neither lose nor reorder them.

use alloc::collections::BTreeSet;
use core::mem::take;
use core::time::Duration;

use super::backoff::Backoff;
use crate::{Instant, Ticket};

#[derive(Debug, Default)]
pub(super) struct Lane<M> {
    /// The calls for the next message. The one in flight may have been committed before they arrived.
    pub(super) queued: BTreeSet<Ticket>,
    flight: Option<Flight<M>>,
}

#[derive(Debug)]
struct Flight<M> {
    message: M,
    calls: BTreeSet<Ticket>,
    backoff: Backoff,
}

impl<M> Lane<M> {
    pub(super) fn in_flight(&self) -> Option<&M> {
        self.flight.as_ref().map(|flight| &flight.message)
    }

    /// Puts a message in flight, for all queued calls.
    pub(super) fn begin(&mut self, message: M) {
        assert!(self.flight.is_none(), "a message is in flight");
        let calls = take(&mut self.queued);
        self.flight = Some(Flight { message, calls, backoff: Backoff::default() });
    }

    /// Returns the calls whose message has succeeded.
    pub(super) fn finish(&mut self) -> BTreeSet<Ticket> {
        self.flight.take().map(|flight| flight.calls).unwrap_or_default()
    }

    pub(super) fn poll_transmit(&mut self, now: Instant, timeout: Duration) -> Option<&M> {
        let flight = self.flight.as_mut()?;
        flight.backoff.poll_transmit(now, timeout).then_some(&flight.message)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.flight.as_ref().map(|flight| flight.backoff.due())
    }
}
