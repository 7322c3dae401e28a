//! Finds the watches that wait for a log index that a recovery of the cluster has lost.
//!
//! A member cannot distinguish lost entries from its own lag, and a watch that began too early would give a lock a
//! stale view of its queue. So the client probes with a write: a new entry has a higher index than any that it has
//! seen, unless entries were lost. The write is the grant of an empty lease, which every member serves and
//! forward.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::internal::proxy::Responder;
use lessor::{Instant, LogIndex, Request, Response, Ttl};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::server::Outcome;

/// A watch is stalled if two checks in a row find it waiting at a member.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The state of the check for stalled watches, which are identified by their wire IDs.
#[derive(Default)]
pub(super) struct Resync {
    next_check: Option<Instant>,
    /// The newest watch that waited at the last check.
    seen: u64,
    /// The newest watch whose index a probe has checked.
    checked: u64,
    /// The probe in flight, and the watches that were sent before it.
    probe: Option<(oneshot::Receiver<Outcome>, BTreeSet<u64>)>,
}

impl Resync {
    /// Schedules a check, because a watch with a minimum index has yet to begin.
    pub(super) fn schedule(&mut self, now: Instant) {
        self.next_check.get_or_insert(now.saturating_add(CHECK_INTERVAL));
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.next_check
    }

    /// Checks the watches that are `waiting` at a member. Returns a probe to send if one of them is stalled.
    pub(super) fn handle_timeout(
        &mut self,
        waiting: BTreeSet<u64>,
    ) -> Option<(Request, Responder)> {
        let is_stalled = waiting.iter().any(|id| self.checked < *id && *id <= self.seen);
        self.next_check = None;
        self.seen = waiting.last().copied().unwrap_or_default();
        (is_stalled && self.probe.is_none()).then(|| {
            let (responder, response) = oneshot::channel();
            self.probe = Some((response, waiting));
            (Request::Grant { id: None, ttl: Ttl::from_secs(1) }, responder)
        })
    }

    /// Returns the end of the log as the probe found it, and the watches that need not wait for a later index.
    pub(super) fn poll_index(&mut self) -> Option<(LogIndex, BTreeSet<u64>)> {
        let response = self.probe.as_mut()?.0.try_recv();
        let (_, watches) = self.probe.take_if(|_| response != Err(TryRecvError::Empty))?;
        let Ok(Ok(Response::Granted { index, .. })) = response else { return None };
        self.checked = *watches.last()?;
        Some((index, watches))
    }
}
