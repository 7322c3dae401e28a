//! Raft's ReadIndex: reads, renews and expiry wait until a quorum has confirmed the leader, and then until the
//! commit index of that confirmation is applied.

use alloc::collections::{BTreeSet, VecDeque};

#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{Confirmation, ExpiredBatch, Instant, LeaseId, LogIndex, Request, Ticket};

/// Everything that waits for a read index. One confirmation serves all that arrived before it was sent.
#[derive(Clone, Debug, Default)]
pub(super) struct ReadIndex {
    /// The waiting requests, in order of arrival, and so of deadline.
    reads: VecDeque<Read>,
    /// Expired leases, which wait without a deadline.
    revokes: VecDeque<(Stage, ExpiredBatch)>,
    last_sent: u64,
    /// Whether a response to `last_sent` is still expected.
    in_flight: bool,
    /// The first confirmation of this term without a response. Late responses count, or a slow log would starve reads.
    first_open: u64,
}

/// A request that waits for a read index.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) caller: Caller,
    pub(super) request: Request,
    stage: Stage,
}

/// The ticket and the times of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    pub(super) ticket: Ticket,
    pub(super) received: Instant,
    pub(super) deadline: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// Waits for the response to this confirmation, or to a later one.
    Confirmation(u64),
    /// Waits until this index is applied.
    Apply(LogIndex),
}

impl ReadIndex {
    pub(super) fn push(&mut self, caller: Caller, request: Request) {
        self.reads.push_back(Read { caller, request, stage: self.next_stage() });
    }

    /// Queues expired leases. If one is queued already, it has expired again, so its confirmation is presumed lost.
    pub(super) fn push_expired(&mut self, mut batch: ExpiredBatch) {
        let queued = self.revokes.iter().flat_map(|(_, batch)| &batch.leases);
        let queued: BTreeSet<LeaseId> = queued.copied().collect();
        let before = batch.leases.len();
        batch.leases.retain(|id| !queued.contains(id));
        self.in_flight &= batch.leases.len() == before;
        if !batch.leases.is_empty() {
            self.revokes.push_back((self.next_stage(), batch));
        }
    }

    /// The confirmation to send, if one is needed and none is in flight.
    pub(super) fn poll_confirmation(&mut self) -> Option<Confirmation> {
        let last = [
            self.reads.back().map(|read| read.stage),
            self.revokes.back().map(|(stage, _)| *stage),
        ];
        if self.in_flight || !last.iter().any(|last| matches!(last, Some(Stage::Confirmation(_)))) {
            return None;
        }
        self.in_flight = true;
        self.last_sent += 1;
        Some(Confirmation(self.last_sent))
    }

    /// Whether a response to this confirmation would still count.
    pub(super) fn is_open(&self, confirmation: Confirmation) -> bool {
        (self.first_open..=self.last_sent).contains(&confirmation.0)
    }

    pub(super) fn handle_confirmed(&mut self, confirmation: Confirmation, committed: LogIndex) {
        self.first_open = confirmation.0 + 1;
        self.in_flight &= confirmation.0 != self.last_sent;
        confirm(self.reads.iter_mut().map(|read| &mut read.stage), confirmation, committed);
        confirm(self.revokes.iter_mut().map(|(stage, _)| stage), confirmation, committed);
    }

    /// The next batch that may be revoked.
    pub(super) fn poll_expired(&mut self, applied: LogIndex) -> Option<ExpiredBatch> {
        let ready = self
            .revokes
            .pop_front_if(|(stage, _)| matches!(stage, Stage::Apply(index) if *index <= applied));
        ready.map(|(_, batch)| batch)
    }

    /// The request at `position` and its read index, if it has one.
    pub(super) fn confirmed(&self, position: usize) -> Option<(&Request, LogIndex)> {
        let Read { request, stage: Stage::Apply(index), .. } = self.reads.get(position)? else {
            return None;
        };
        Some((request, *index))
    }

    pub(super) fn remove(&mut self, position: usize) -> Option<Read> {
        self.reads.remove(position)
    }

    pub(super) fn cancel(&mut self, ticket: Ticket) -> Option<Read> {
        self.remove(self.reads.iter().position(|read| read.caller.ticket == ticket)?)
    }

    /// Takes a request whose deadline has passed, and presumes its confirmation lost.
    pub(super) fn poll_timed_out(&mut self, now: Instant) -> Option<Read> {
        let read = self.reads.pop_front_if(|read| read.caller.deadline <= now)?;
        self.in_flight = false;
        Some(read)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.reads.front().map(|read| read.caller.deadline)
    }

    /// Ends the term: later responses to its confirmations are ignored.
    pub(super) fn take_all(&mut self) -> VecDeque<Read> {
        self.in_flight = false;
        self.first_open = self.last_sent + 1;
        self.revokes.clear();
        core::mem::take(&mut self.reads)
    }

    /// The lease and the arrival time of each queued renew.
    pub(super) fn renews(&self) -> impl Iterator<Item = (LeaseId, Instant)> {
        self.reads.iter().filter_map(|read| {
            let Request::Renew { id } = read.request else { return None };
            Some((id, read.caller.received))
        })
    }

    /// Whether no caller waits.
    pub(super) fn is_idle(&self) -> bool {
        self.reads.is_empty()
    }

    pub(super) fn check(&self, primary: bool) {
        let is_empty = self.reads.is_empty() && self.revokes.is_empty();
        assert!(primary || is_empty, "reads are queued without a primary");
        let deadlines = self.reads.iter().map(|read| read.caller.deadline);
        assert!(deadlines.is_sorted(), "reads are out of deadline order");
        let confirmed = self.reads.iter().all(|read| matches!(read.stage, Stage::Apply(_)));
        assert!(confirmed || self.in_flight, "a read waits with no confirmation in flight");
    }

    fn next_stage(&self) -> Stage {
        Stage::Confirmation(self.last_sent + 1)
    }
}

/// A later confirmation may return a lower index. The queue's indexes still rise, so it is served in order.
fn confirm<'a>(
    stages: impl Iterator<Item = &'a mut Stage>,
    confirmation: Confirmation,
    mut committed: LogIndex,
) {
    for stage in stages {
        match stage {
            Stage::Confirmation(number) if *number > confirmation.0 => break,
            Stage::Confirmation(_) => *stage = Stage::Apply(committed),
            Stage::Apply(earlier) => committed = committed.max(*earlier),
        }
    }
}

#[cfg(feature = "recording")]
record::convert!(Caller, Caller { ticket, received, deadline });

#[cfg(feature = "recording")]
impl ReadIndex {
    pub(super) fn to_record(&self) -> record::ReadIndex {
        let stage = |stage| match stage {
            Stage::Confirmation(number) => record::Stage::Confirmation(number),
            Stage::Apply(index) => record::Stage::Apply(index),
        };
        let read = |read: &Read| ((&read.caller).into(), stage(read.stage), read.request.clone());
        let reads = self.reads.iter().map(read).collect();
        let revokes = self.revokes.iter().map(|(at, batch)| (stage(*at), batch.clone())).collect();
        let Self { last_sent, in_flight, first_open, .. } = *self;
        record::ReadIndex { reads, revokes, last_sent, in_flight, first_open }
    }

    pub(super) fn from_record(record: record::ReadIndex) -> Self {
        let stage = |stage| match stage {
            record::Stage::Confirmation(number) => Stage::Confirmation(number),
            record::Stage::Apply(index) => Stage::Apply(index),
        };
        let record::ReadIndex { reads, revokes, last_sent, in_flight, first_open } = record;
        let read = |(caller, at, request)| Read {
            caller: Caller::from(caller),
            request,
            stage: stage(at),
        };
        let reads = reads.into_iter().map(read).collect();
        let revokes = revokes.into_iter().map(|(at, batch)| (stage(at), batch)).collect();
        Self { reads, revokes, last_sent, in_flight, first_open }
    }
}
