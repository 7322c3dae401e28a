//! Calls that share a message to the log. Only one message is in flight, and it is repeated until it succeeds, so the
//! log can neither lose nor reorder them.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::{Instant, Ticket};

#[derive(Debug, Default)]
pub(super) struct Lane<M> {
    /// The calls for the next message. The one in flight may have been committed before they arrived.
    pub(super) queued: BTreeSet<Ticket>,
    flight: Option<Flight<M>>,
    /// The number of the last message.
    number: u64,
}

#[derive(Debug)]
struct Flight<M> {
    message: M,
    calls: Vec<Ticket>,
    send_at: Instant,
}

impl<M: Clone> Lane<M> {
    pub(super) fn in_flight(&self) -> Option<&M> {
        self.flight.as_ref().map(|flight| &flight.message)
    }

    /// Puts the oldest calls in flight. `message` gets its number and those calls.
    pub(super) fn begin(&mut self, most: usize, message: impl FnOnce(u64, &[Ticket]) -> M) {
        assert!(self.flight.is_none(), "a message is in flight");
        self.number += 1;
        let calls = Vec::from_iter(core::iter::from_fn(|| self.queued.pop_first()).take(most));
        let message = message(self.number, &calls);
        self.flight = Some(Flight { message, calls, send_at: Instant::ZERO });
    }

    /// Returns the calls whose message has succeeded.
    pub(super) fn finish(&mut self) -> Vec<Ticket> {
        self.flight.take().map(|flight| flight.calls).unwrap_or_default()
    }

    pub(super) fn poll_transmit(&mut self, now: Instant, timeout: Duration) -> Option<M> {
        let flight = self.flight.as_mut().filter(|flight| flight.send_at <= now)?;
        flight.send_at = now + timeout;
        Some(flight.message.clone())
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.flight.as_ref().map(|flight| flight.send_at)
    }
}
