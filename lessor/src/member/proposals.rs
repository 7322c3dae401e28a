//! The leader's proposals that are not applied yet.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{Command, Instant, LeaseId, Ticket, Ttl};

/// Proposals in flight, by sequence number. A log may lose some, but keeps their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Proposals {
    /// The latest sequence number. No number is used twice.
    sequence: u64,
    pending: VecDeque<Pending>,
    /// Lower bound on the earliest deadline of a caller.
    first_deadline: Option<Instant>,
}

/// A proposal in flight.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) sequence: u64,
    /// [`Instant::MAX`] for internal proposals: checkpoints, and revokes of expired leases.
    pub(super) deadline: Instant,
    pub(super) caller: Option<(Ticket, Success)>,
    grants: Option<LeaseId>,
}

/// The response to a successful proposal, without its log index.
#[derive(Clone, Copy, Debug)]
pub(super) enum Success {
    Granted {
        id: LeaseId,
        ttl: Ttl,
    },
    /// An existing lease counts as a success too.
    GrantedOnce {
        id: LeaseId,
        ttl: Ttl,
    },
    Applied,
    Host,
}

impl Proposals {
    /// Returns the proposal's sequence number.
    pub(super) fn push(
        &mut self,
        deadline: Instant,
        command: &Command,
        caller: Option<(Ticket, Success)>,
    ) -> u64 {
        self.sequence += 1;
        if caller.is_some() {
            self.first_deadline =
                Some(self.first_deadline.map_or(deadline, |first| first.min(deadline)));
        }
        let grants = if let Command::Grant { id, .. } = command { Some(*id) } else { None };
        self.pending.push_back(Pending { sequence: self.sequence, deadline, caller, grants });
        self.sequence
    }

    /// Takes the next proposal with a sequence number up to `applied`. Proposals below that number were lost.
    pub(super) fn poll_settled(&mut self, applied: u64) -> Option<Pending> {
        let settled = self.pending.pop_front_if(|pending| pending.sequence <= applied);
        self.first_deadline.take_if(|_| self.pending.is_empty());
        settled
    }

    /// Takes the callers whose deadline has passed. Their proposals stay in flight.
    pub(super) fn take_timed_out(&mut self, now: Instant) -> Vec<Ticket> {
        if self.first_deadline.is_none_or(|first| first > now) {
            return Vec::new();
        }
        let late = self.pending.iter_mut().filter(|pending| pending.deadline <= now);
        let late = late.filter_map(|pending| Some(pending.caller.take()?.0)).collect();
        self.first_deadline = self.deadlines().min();
        late
    }

    /// Drops all proposals, and returns their callers.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Ticket> + use<> {
        core::mem::take(&mut self.pending).into_iter().filter_map(|pending| Some(pending.caller?.0))
    }

    pub(super) fn cancel(&mut self, ticket: Ticket) {
        for pending in &mut self.pending {
            pending.caller.take_if(|(caller, _)| *caller == ticket);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.first_deadline
    }

    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The leases with a grant in flight.
    pub(super) fn grants(&self) -> BTreeSet<LeaseId> {
        self.pending.iter().filter_map(|pending| pending.grants).collect()
    }

    /// Whether no internal proposal, and so no checkpoint, follows this one.
    pub(super) fn is_last_internal(&self, sequence: u64) -> bool {
        let mut later = self.pending.iter().rev().take_while(|pending| pending.sequence > sequence);
        later.all(|pending| pending.deadline < Instant::MAX)
    }

    /// Whether no caller waits.
    pub(super) fn is_idle(&self) -> bool {
        self.deadlines().next().is_none()
    }

    pub(super) fn check(&self, primary: bool) {
        assert!(primary || self.pending.is_empty(), "proposals are pending without a primary");
        let sequences = self.pending.iter().map(|pending| pending.sequence);
        assert!(sequences.chain([self.sequence]).is_sorted(), "proposals are out of order");
        let has_timer = |deadline| self.first_deadline.is_some_and(|first| first <= deadline);
        assert!(self.deadlines().all(has_timer), "a proposal would miss its timeout");
    }

    fn deadlines(&self) -> impl Iterator<Item = Instant> {
        self.pending
            .iter()
            .filter(|pending| pending.caller.is_some())
            .map(|pending| pending.deadline)
    }
}

#[cfg(feature = "recording")]
impl Proposals {
    pub(super) fn to_record(&self) -> record::Proposals {
        let pending = self.pending.iter().map(|&Pending { sequence, deadline, caller, grants }| {
            let caller = caller.map(|(ticket, success)| match success {
                Success::Granted { id, ttl } => (ticket, record::Success::Granted(id, ttl)),
                Success::GrantedOnce { id, ttl } => (ticket, record::Success::GrantedOnce(id, ttl)),
                Success::Applied => (ticket, record::Success::Applied),
                Success::Host => (ticket, record::Success::Host),
            });
            record::Pending { sequence, deadline, caller, grants }
        });
        record::Proposals { pending: pending.collect(), first_deadline: self.first_deadline }
    }

    pub(super) fn from_record(sequence: u64, record: record::Proposals) -> Self {
        let pending = record.pending.into_iter().map(|pending| {
            let record::Pending { sequence, deadline, caller, grants } = pending;
            let caller = caller.map(|(ticket, success)| match success {
                record::Success::Granted(id, ttl) => (ticket, Success::Granted { id, ttl }),
                record::Success::GrantedOnce(id, ttl) => (ticket, Success::GrantedOnce { id, ttl }),
                record::Success::Applied => (ticket, Success::Applied),
                record::Success::Host => (ticket, Success::Host),
            });
            Pending { sequence, deadline, caller, grants }
        });
        Self { sequence, pending: pending.collect(), first_deadline: record.first_deadline }
    }
}
