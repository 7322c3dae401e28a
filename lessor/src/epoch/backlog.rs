//! The expiries and checkpoints that the core has requested, and that wait for room in a batch.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::iter::from_fn;

use crate::knobs::EPOCH_BATCH;
use crate::{Checkpoint, LeaseId, Ttl};

#[derive(Debug, Default)]
pub(super) struct Backlog {
    expired: VecDeque<LeaseId>,
    /// A lease's latest checkpoint or reset replaces an earlier one, which it would undo anyway.
    checkpoints: BTreeMap<LeaseId, Option<Ttl>>,
    /// The leases of `checkpoints`, oldest first. Those that have ended are removed lazily.
    order: VecDeque<LeaseId>,
}

impl Backlog {
    pub(super) fn is_full(&self) -> bool {
        self.expired.len().max(self.checkpoints.len()) >= EPOCH_BATCH.get()
    }

    pub(super) fn handle_expired(&mut self, leases: Vec<LeaseId>) {
        self.expired.extend(leases);
    }

    pub(super) fn handle_checkpoints(&mut self, checkpoints: Vec<Checkpoint>) {
        for Checkpoint { id, remaining } in checkpoints {
            if self.checkpoints.insert(id, remaining).is_none() {
                self.order.push_back(id);
            }
        }
    }

    /// Drops the checkpoint of a lease that has ended, because it would shorten the next lease with that ID.
    pub(super) fn handle_ended(&mut self, id: LeaseId) {
        self.checkpoints.remove(&id);
    }

    /// Takes the expiries of one batch. A lease may have been renewed since, or its ID granted anew, so `is_due` decides.
    pub(super) fn take_expired(&mut self, is_due: impl FnMut(&LeaseId) -> bool) -> Vec<LeaseId> {
        from_fn(|| self.expired.pop_front()).filter(is_due).take(EPOCH_BATCH.get()).collect()
    }

    /// Takes the checkpoints of one batch.
    pub(super) fn take_checkpoints(&mut self) -> Vec<(LeaseId, Option<Ttl>)> {
        from_fn(|| self.order.pop_front())
            .filter_map(|id| self.checkpoints.remove_entry(&id))
            .take(EPOCH_BATCH.get())
            .collect()
    }
}
