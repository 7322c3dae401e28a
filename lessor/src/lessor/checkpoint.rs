//! Schedules, proposes and applies checkpoints and their resets.

use alloc::vec::Vec;

use super::Lessor;
use super::table::row::{Row, WaitingRenew};
use super::timer_source::Checkpoints;
use crate::{Checkpoint, Effect, Ttl, Write};

impl Lessor {
    /// Schedules the lease's next checkpoint: after the retry interval if renews wait for a reset that may be lost,
    /// otherwise after the checkpoint interval if more time than that remains.
    pub(super) fn schedule_checkpoint(&mut self, slot: u32) {
        let row = self.table.row(slot);
        let after = if row.is_expired(self.now) {
            None
        } else if row.has_waiters() {
            Some(self.retry_interval)
        } else {
            let left = row.ttl_at_promotion().as_duration();
            (left > self.checkpoint_interval).then_some(self.checkpoint_interval)
        };
        let source = Checkpoints(&self.table);
        match after {
            Some(after) => self.checkpoints.set(slot, self.now.saturating_add(after), &source),
            None => self.checkpoints.clear(slot, &source),
        }
    }

    pub(super) fn emit_checkpoints(&mut self) {
        let now = self.now;
        self.checkpoints.advance(now, &Checkpoints(&self.table));
        let mut checkpoints = Vec::new();
        for _ in 0..self.checkpoint_rate.capacity(now).min(CHECKPOINTS_PER_CALL) {
            let Some(slot) = self.checkpoints.pop_due(now, &Checkpoints(&self.table)) else {
                break;
            };
            let row = self.table.row_mut(slot);
            if row.is_expired(now) {
                continue;
            }
            let left = Ttl::from(row.expiry().saturating_since(now));
            if row.has_waiters() {
                checkpoints.push(Checkpoint { id: row.id, remaining: None });
                row.renewing_mut().in_flight.reset_proposed();
            } else if left < row.ttl {
                checkpoints.push(Checkpoint { id: row.id, remaining: Some(left) });
                row.renewing_mut().in_flight.checkpoint_proposed();
            }
            self.schedule_checkpoint(slot);
        }
        self.checkpoint_rate.take(now, checkpoints.len());
        for batch in checkpoints.chunks(Checkpoint::MAX_BATCH) {
            self.effects.push_back(Effect::Checkpoint(batch.to_vec()));
        }
    }

    /// Resets the in-flight counts of these leases. Call it before applying `checkpoints` if no other checkpoint can
    /// follow them, because any other proposal that is still counted was then lost.
    pub(crate) fn clear_in_flight(&mut self, checkpoints: &[Checkpoint]) {
        for checkpoint in checkpoints {
            let row = self.table.find(checkpoint.id).map(|slot| self.table.row_mut(slot));
            if let Some(renewing) = row.and_then(Row::renewing_if_any) {
                renewing.in_flight.clear();
            }
        }
    }

    pub(super) fn checkpoint(&mut self, Checkpoint { id, remaining }: Checkpoint) {
        let Some(slot) = self.table.find(id) else { return };
        let row = self.table.row_mut(slot);
        let before = row.record();
        // Not `remaining.map(|left| left.min(row.ttl))`: in optimised incremental builds rustc 1.95 treats its `None`
        // as a value, so a reset would rewrite an unchanged record.
        let capped = match remaining {
            Some(left) if left > row.ttl => Some(row.ttl),
            Some(_) | None => remaining,
        };
        let after = before.with_checkpoint(capped);
        if before != after {
            row.cold_mut().remaining = after.remaining;
            self.digest.remove_lease(&before);
            self.digest.add_lease(&after);
            self.effects.push_back(Effect::Write(Write::PutLease(after)));
        }
        if self.primary {
            if remaining.is_none() {
                self.finish_renews(slot);
            } else if let Some(renewing) = self.table.row_mut(slot).renewing_if_any() {
                renewing.in_flight.checkpoint_applied();
            }
            self.schedule_checkpoint(slot);
        }
        self.table.row_mut(slot).free_if_empty();
    }

    /// Completes the renews that waited for the checkpoint reset just applied.
    fn finish_renews(&mut self, slot: u32) {
        let now = self.now;
        let row = self.table.row_mut(slot);
        let ttl = row.ttl;
        let expired = row.is_expired(now);
        let Some(renewing) = row.renewing_if_any() else { return };
        if !renewing.in_flight.reset_applied() || expired || renewing.waiting.is_empty() {
            return;
        }
        let waiting = core::mem::take(&mut renewing.waiting);
        self.extend(slot);
        for WaitingRenew { ticket, .. } in waiting {
            self.answer(ticket, Ok(ttl));
        }
    }
}

/// Bounds one call to about 5 ms. If more are due, the timeout fires again immediately.
const CHECKPOINTS_PER_CALL: usize = 10 * Checkpoint::MAX_BATCH;
