//! Renews that cannot be answered immediately.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{Instant, LeaseId, Ticket};

/// The renews that wait in the lessor, and the leases that wait for a renew.
#[derive(Clone, Debug, Default)]
pub(super) struct Renewals {
    /// Due leases that were not revoked, because a renew that arrived in time waits for its read index.
    kept: BTreeSet<LeaseId>,
    /// The lease and the deadline of each renew. A renew that waits for the revoke has no deadline.
    waiting: BTreeMap<Ticket, (LeaseId, Option<Instant>)>,
    /// The deadlines in order. Those of answered renews are removed lazily.
    deadlines: VecDeque<(Instant, Ticket)>,
}

impl Renewals {
    pub(super) fn keep(&mut self, leases: impl Iterator<Item = LeaseId>) {
        self.kept.extend(leases);
    }

    /// Returns whether the lease was kept.
    pub(super) fn release(&mut self, id: LeaseId) -> bool {
        self.kept.remove(&id)
    }

    pub(super) fn insert(&mut self, ticket: Ticket, id: LeaseId, deadline: Instant) {
        self.waiting.insert(ticket, (id, Some(deadline)));
    }

    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.waiting.contains_key(&ticket)
    }

    pub(super) fn wait_for_revoke(&mut self, ticket: Ticket) {
        self.waiting.get_mut(&ticket).expect("the renew was inserted").1 = None;
    }

    pub(super) fn wait_for_reset(&mut self, ticket: Ticket, deadline: Instant) {
        // Renews can overtake each other.
        let position = self.deadlines.partition_point(|(other, _)| *other <= deadline);
        self.deadlines.insert(position, (deadline, ticket));
    }

    /// Returns the renew's lease and deadline.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<(LeaseId, Option<Instant>)> {
        self.waiting.remove(&ticket)
    }

    pub(super) fn poll_timed_out(&mut self, now: Instant) -> Option<(Ticket, LeaseId)> {
        while let Some(&(deadline, ticket)) = self.deadlines.front()
            && (deadline <= now || !self.contains(ticket))
        {
            self.deadlines.pop_front();
            if let Some((id, _)) = self.remove(ticket) {
                return Some((ticket, id));
            }
        }
        None
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.deadlines.front().map(|(deadline, _)| *deadline)
    }

    /// Call after the lessor has answered its renews.
    pub(super) fn handle_demoted(&mut self) {
        self.deadlines.clear();
        self.kept.clear();
    }

    #[cfg(feature = "metrics")]
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Whether no renew waits for a checkpoint reset.
    pub(super) fn is_idle(&self) -> bool {
        self.waiting.values().all(|(_, deadline)| deadline.is_none())
    }

    pub(super) fn check(&self, primary: bool, exists: impl Fn(LeaseId) -> bool) {
        let is_empty = self.kept.is_empty() && self.waiting.is_empty();
        assert!(primary || is_empty, "renews wait without a primary");
        assert!(
            self.deadlines.iter().is_sorted_by_key(|(at, _)| at),
            "renews are out of deadline order"
        );
        for (&ticket, &(id, deadline)) in &self.waiting {
            assert!(exists(id), "renew {ticket} waits for the unknown lease {id}");
            let Some(deadline) = deadline else { continue };
            let first = self.deadlines.partition_point(|(at, _)| *at < deadline);
            let has_timer = self.deadlines.range(first..).any(|timer| *timer == (deadline, ticket));
            assert!(has_timer, "renew {ticket} would miss its timeout");
        }
    }
}

#[cfg(feature = "recording")]
crate::recording::state::convert!(Renewals, Renewals { kept, waiting, deadlines });
