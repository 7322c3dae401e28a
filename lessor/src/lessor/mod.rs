//! The lease state machine. etcd: `server/lease/lessor.go`.
//!
//! Every input is a call that carries the host's time, and every output is an [`Effect`]. A primary has exactly one
//! deadline for each lease; a member that is not primary has none.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use self::partial::Partial;
use self::rate_limit::RateLimit;
use self::recovery::Recovery;
pub(crate) use self::serving::ID_BITS;
use self::smoothing::{may_pile_up, spread};
use self::table::Table;
use self::table::index::Found;
use self::table::row::{Row, WaitingRenew};
use self::timer::due::Due;
use self::timer::wheel::Wheel;
use self::timer_source::{Checkpoints, Expiries};
use crate::types::retirement::recovery_wait;
use crate::{
    Checkpoint, Digest, Effect, Error, ExpiredBatch, Input, Instant, Item, Lease, LeaseId,
    LeaseRecord, RangeDelete, Snapshot, SnapshotError, Ticket, Ttl, Write,
};

// First, because rustdoc lists methods in the order of their modules.
mod constructor;

mod apply;
mod capacity;
mod check;
mod checkpoint;
mod listing;
mod partial;
mod rate_limit;
#[cfg(feature = "recording")]
mod record;
mod recovery;
mod serving;
mod smoothing;
mod table;
mod timer;
mod timer_source;

/// The lease state machine of one member.
///
/// It starts empty and not primary. After each call that takes `now`, drain
/// [`poll_effect`](Self::poll_effect) until it is `None`, and do what it says. Call
/// [`handle_timeout`](Self::handle_timeout) when the clock reaches
/// [`poll_timeout`](Self::poll_timeout). A `now` before the last one is taken as the last one.
///
/// A clone is an independent copy, with the same effects to take. It costs time and memory linear in the
/// state.
///
/// ```
/// use lessor::{Command, Config, Effect, Instant, LeaseId, Lessor, Ttl};
///
/// let mut lessor = Lessor::new(&Config::default());
/// let id = LeaseId::new(7).unwrap();
/// let ttl = Ttl::from_secs(10);
/// lessor.promote(Instant::ZERO, core::time::Duration::ZERO);
/// lessor.apply(Instant::ZERO, Command::Grant { id, ttl })?;
/// assert!(matches!(lessor.poll_effect(), Some(Effect::Write(_))));
///
/// // Ten seconds later it expires, since it was not renewed.
/// lessor.handle_timeout(Instant::from_secs(10));
/// assert!(matches!(lessor.poll_effect(), Some(Effect::Expired(batch)) if batch.leases == [id]));
/// # Ok::<(), lessor::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Lessor {
    retry_interval: Duration,
    checkpoint_interval: Duration,
    revoke_rate: usize,
    /// The maximum number of items processed per step.
    chunk_size: usize,
    lock_ttl: Option<Duration>,
    now: Instant,
    primary: bool,
    hold_expired: bool,
    table: Table,
    expiries: Wheel,
    checkpoints: Wheel,
    expired_rate: RateLimit,
    checkpoint_rate: RateLimit,
    digest: Digest,
    /// The leases that lost items in the last chunk.
    moved_from: Vec<LeaseId>,
    effects: VecDeque<Effect>,
    /// The rest of a partly applied command.
    partial: Option<Partial>,
    /// The time of the last listing by expiry.
    listed_by_expiry: Instant,
    /// The wait after an announced recovery. This member is not primary meanwhile.
    recovery: Option<Box<Recovery>>,
}

impl Lessor {
    /// Makes one of the calls below, given as data.
    ///
    /// # Errors
    ///
    /// The same errors as [`apply`](Self::apply).
    pub fn handle_input(&mut self, now: Instant, input: Input) -> Result<(), Error> {
        match input {
            Input::Apply(command) => return self.apply(now, command),
            Input::Renew { ticket, id } => self.renew(now, ticket, id),
            Input::RenewAsked { asked: received, ticket, id } => {
                self.renew_received_at(now, received, ticket, id);
            }
            Input::ForgetRenew { ticket, id } => self.forget_renew(now, ticket, id),
            Input::Promote { extend } => self.promote(now, extend),
            Input::Demote => self.demote(now),
            Input::HoldExpired(hold) => self.hold_expired(now, hold),
            Input::Timeout => self.handle_timeout(now),
        }
        Ok(())
    }

    /// Extends a lease to `now` + TTL, and answers the ticket by an [`Effect::Renewed`]. The response comes
    /// immediately, or
    /// - when the lease is revoked, if it has expired already (with [`Error::LeaseNotFound`]);
    /// - when a checkpoint reset is applied, if a checkpoint may be in the log. Otherwise that checkpoint would shorten
    ///   the promised time after the next promotion;
    /// - when the member is demoted (with [`Error::NotPrimary`]).
    ///
    /// A lease that a recovery has retired gets [`Error::LeaseNotFound`] at once.
    ///
    /// Each ticket is answered exactly once, unless it is [forgotten](Self::forget_renew). A later deadline
    /// stays as it is.
    pub fn renew(&mut self, now: Instant, ticket: Ticket, id: LeaseId) {
        self.renew_received_at(now, Instant::MAX, ticket, id);
    }

    /// Extends a lease for a renew that arrived at `received` and is handled only `now`. It is in time if the
    /// lease had not expired at `received`. Otherwise it is the same as [`renew`](Self::renew).
    ///
    /// In between, the host must not revoke the lease for having expired.
    pub fn renew_received_at(
        &mut self,
        now: Instant,
        received: Instant,
        ticket: Ticket,
        id: LeaseId,
    ) {
        self.set_clock(now);
        if !self.primary {
            return self.answer(ticket, Err(Error::NotPrimary));
        }
        let Some(slot) = self.table.find(id) else {
            return self.answer(ticket, Err(Error::LeaseNotFound));
        };
        match self.try_extend(slot) {
            Some(ttl) => self.answer(ticket, Ok(ttl)),
            None => self.renew_or_wait(received.min(self.now), ticket, slot),
        }
    }

    /// Extends a lease to `now` + TTL and returns its TTL, if the renew need not wait, which is the common case.
    /// Otherwise it does nothing and returns `None`, and the host must call [`renew`](Self::renew) instead.
    ///
    /// This fast path emits no effect, so it takes half the time.
    pub fn try_renew(&mut self, now: Instant, id: LeaseId) -> Option<Ttl> {
        self.set_clock(now);
        let slot = self.table.find(id).filter(|_| self.primary)?;
        self.try_extend(slot)
    }

    /// The fast path of a renew. It touches only the row, and the expiry index if there is one. It is inlined because a
    /// call would add 10% to a renew's instructions.
    #[inline(always)]
    fn try_extend(&mut self, slot: u32) -> Option<Ttl> {
        let row = self.table.row(slot);
        if row.expiry() <= self.now || row.has_waiters() || row.needs_reset() {
            return None;
        }
        let ttl = row.ttl;
        self.table.set_expiry(slot, row.expiry().max(ttl.after(self.now)));
        Some(ttl)
    }

    /// The slow path: the renew is late, must wait, or its lease is due.
    fn renew_or_wait(&mut self, received: Instant, ticket: Ticket, slot: u32) {
        let row = self.table.row_mut(slot);
        let id = row.id;
        if row.record().is_retired() {
            self.answer(ticket, Err(Error::LeaseNotFound));
        } else if row.expiry() <= received && !row.is_kept() {
            row.renewing_mut().waiting.push(WaitingRenew { ticket, is_timely: false });
        } else if row.needs_reset() {
            let first = !row.is_kept();
            let renewing = row.renewing_mut();
            renewing.waiting.push(WaitingRenew { ticket, is_timely: true });
            if first {
                renewing.in_flight.reset_proposed();
                self.effects
                    .push_back(Effect::Checkpoint(alloc::vec![Checkpoint { id, remaining: None }]));
                self.schedule_checkpoint(slot);
            }
        } else {
            let ttl = row.ttl;
            // Renews that arrived too late but were processed before this one.
            let waiting =
                row.renewing_if_any().map(|renewing| core::mem::take(&mut renewing.waiting));
            row.free_if_empty();
            self.extend(slot);
            self.answer(ticket, Ok(ttl));
            for WaitingRenew { ticket, .. } in waiting.into_iter().flatten() {
                self.answer(ticket, Ok(ttl));
            }
        }
    }

    /// Cancels a waiting renew: its ticket is not answered. A no-op if it does not wait.
    pub fn forget_renew(&mut self, now: Instant, ticket: Ticket, id: LeaseId) {
        self.set_clock(now);
        let Some(slot) = self.table.find(id) else { return };
        let row = self.table.row_mut(slot);
        let was_kept = row.is_kept();
        if let Some(renewing) = row.renewing_if_any() {
            renewing.waiting.retain(|renew| renew.ticket != ticket);
            row.free_if_empty();
        }
        if was_kept && !self.table.row(slot).is_kept() {
            self.release(id);
        }
    }

    /// Makes this member the primary. Counted from `now`, every lease gets the time that it had left at its last
    /// checkpoint, or else its full TTL, plus `extend`. If there are at least
    /// [`Config::revoke_rate`](crate::Config::revoke_rate) leases, those that would expire together are spread.
    ///
    /// Promoting a primary again only moves deadlines later. It does not change leases that have expired
    /// and wait for their revoke.
    ///
    /// The host must have applied every entry of earlier terms first. After an [announced
    /// recovery](Snapshot::announce_recovery), the promotion takes effect at a later timeout.
    pub fn promote(&mut self, now: Instant, extend: Duration) {
        self.set_clock(now);
        if self.recovery.is_some() {
            return self.promote_after_wait(extend);
        }
        let now = self.now;
        let again = core::mem::replace(&mut self.primary, true);
        let start = now.saturating_add(extend);
        let mut kept = Vec::new();
        self.table.set_all_expiries(|slot, row| {
            if again && row.is_expired(now) {
                return row.expiry();
            }
            if again && row.expiry() <= now {
                kept.push(slot);
            }
            let due = row.ttl_at_promotion().after(start);
            if again { row.expiry().max(due) } else { due }
        });
        if self.table.len() >= self.revoke_rate {
            self.smooth(start, again);
        }
        if !again {
            self.expiries.advance(now, &Expiries(&self.table));
            self.checkpoints.advance(now, &Checkpoints(&self.table));
            self.expiries.reserve(self.table.len());
            for slot in 0..self.slots() {
                self.arm(slot);
            }
        }
        // These leases are due but kept by a timely renew. Their timers are set to the retry, which may be later than
        // the new expiry.
        for slot in kept {
            self.expiries.set(slot, self.table.row(slot).expiry(), &Expiries(&self.table));
        }
    }

    /// Spreads the leases that would expire together, except those that had expired before.
    fn smooth(&mut self, start: Instant, again: bool) {
        let target = (3 * self.revoke_rate / 4).max(1);
        let stays = |row: &Row| !(again && row.is_expired(self.now));
        let rows = (0..).zip(self.table.rows()).filter(|(_, row)| stays(row));
        let expiries = rows.clone().map(|(_, row)| row.expiry());
        if !may_pile_up(start, expiries, self.table.len(), target) {
            return;
        }
        let mut dues = Vec::with_capacity(self.table.len());
        dues.extend(rows.map(|(slot, row)| Due::new(row.expiry(), row.id, slot)));
        spread(&mut dues, target);
        for due in dues {
            self.table.set_expiry(due.slot, due.at);
        }
    }

    /// Demotes this member. It forgets every deadline and checkpoint schedule, and answers every waiting renew with
    /// [`Error::NotPrimary`]. A no-op if it is not primary.
    pub fn demote(&mut self, now: Instant) {
        self.set_clock(now);
        self.primary = false;
        if let Some(recovery) = &mut self.recovery {
            recovery.handle_demoted();
        }
        self.expiries = Wheel::new();
        self.checkpoints = Wheel::new();
        let effects = &mut self.effects;
        self.table.set_all_expiries(|_, row| {
            if let Some(renewing) = row.renewing_if_any() {
                renewing.in_flight.clear();
                for WaitingRenew { ticket, .. } in core::mem::take(&mut renewing.waiting) {
                    let result = Err(Error::NotPrimary);
                    effects.push_back(Effect::Renewed { ticket, result });
                }
                row.free_if_empty();
            }
            Instant::MAX
        });
    }

    /// Pauses (`true`) or resumes (`false`, the default) expired batches, for backpressure. Leases that expire during a
    /// pause are emitted afterwards, in order and at the usual rate.
    ///
    /// etcd drops a batch if its channel is full, until the retry.
    pub fn hold_expired(&mut self, now: Instant, hold: bool) {
        self.set_clock(now);
        self.hold_expired = hold;
    }

    /// Handles everything that is due: a batch of expired leases, checkpoints to propose. An early call
    /// changes nothing. A late one makes up for what was missed, at the usual rates.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.set_clock(now);
        if self.table.has_order_by_id() {
            self.table.grow_order_by_id(self.chunk_size);
        }
        if self.table.has_order_by_expiry() {
            if self.is_listed_by_expiry() {
                self.table.grow_order_by_expiry(self.chunk_size);
            } else {
                self.table.shrink_order_by_expiry(self.chunk_size);
            }
        }
        if self.primary {
            self.emit_expired();
            self.emit_checkpoints();
        } else if self.recovery_timeout().is_some_and(|at| at <= self.now) {
            self.count_wait();
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); `None` if there is nothing to wait for.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let not_before = |first: Instant, free: Option<Instant>| free.unwrap_or(first).max(first);
        let expired = self.expiries.first().filter(|_| !self.hold_expired);
        let expired = expired.map(|first| not_before(first, self.expired_rate.free_at()));
        let checkpoint = self.checkpoints.first();
        let checkpoint = checkpoint.map(|first| not_before(first, self.checkpoint_rate.free_at()));
        let by_id = self.table.has_order_by_id() && self.table.by_id().is_none();
        let by_expiry = self.table.has_order_by_expiry()
            && !(self.is_listed_by_expiry() && self.table.by_expiry().is_some());
        // Due immediately, even if the clock stepped back.
        let order = (by_id || by_expiry).then_some(Instant::ZERO);
        let next = expired.or_else(|| self.recovery_timeout());
        next.into_iter().chain(checkpoint).chain(order).min()
    }

    /// Returns the next effect, which the host must execute.
    #[inline]
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Replaces all state by a stored one. Afterwards the member is not primary, and renews that waited are answered
    /// with [`Error::NotPrimary`]. Each TTL stays as it was stored, whatever
    /// [`Config::min_ttl`](crate::Config::min_ttl) is. There are no writes among the effects.
    ///
    /// # Errors
    ///
    /// The first inconsistency in the snapshot. The state is unchanged.
    #[doc(alias = "Recover")]
    pub fn recover(&mut self, now: Instant, snapshot: &Snapshot) -> Result<(), SnapshotError> {
        let mut table = self.table.emptied(snapshot.leases.len());
        let mut digest = Digest::default();
        let mut recovery = None;
        for record in &snapshot.leases {
            if record.is_announcement() {
                let length = recovery_wait(self.lock_ttl, snapshot);
                recovery = Some(Box::new(Recovery::new(record, length)));
                continue;
            }
            if record.ttl > Ttl::MAX || record.checkpoint() > Some(record.ttl) {
                return Err(SnapshotError::TtlOutOfRange(record.id));
            }
            let slot = table
                .insert(record.id, record.ttl, Instant::MAX)
                .ok_or(SnapshotError::LeaseTwice(record.id))?;
            if record.remaining.is_some() {
                table.row_mut(slot).cold_mut().remaining = record.remaining;
            }
            digest.add_lease(record);
        }
        for (item, holder) in &snapshot.items {
            let slot = table.find(*holder).ok_or(SnapshotError::UnknownHolder(*holder))?;
            if table.attach(slot, item).is_some() {
                return Err(SnapshotError::ItemTwice(*holder));
            }
            digest.add_item(item, *holder);
        }
        self.demote(now);
        self.partial = None;
        self.table = table;
        self.digest = digest;
        self.recovery = recovery;
        Ok(())
    }

    /// Returns the whole replicated state, in an order that is the same on every member.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let mut leases: Vec<LeaseRecord> = self.table.rows().iter().map(Row::record).collect();
        leases.extend(self.recovery.as_ref().map(|recovery| recovery.announcement()));
        leases.sort_unstable_by_key(|record| record.id);
        let mut items = Vec::with_capacity(self.table.items());
        for row in self.table.rows() {
            items.extend(row.items().map(|item| (item.clone(), row.id)));
        }
        items.sort_unstable();
        Snapshot { leases, items }
    }

    /// How many leases there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// How many items all leases hold. The simulator budgets its checks by it.
    #[doc(hidden)]
    #[must_use]
    pub fn item_count(&self) -> usize {
        self.table.items()
    }

    /// Whether there is no lease.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether this member is the primary, the one that expires and renews.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.primary
    }

    /// The lease with this ID.
    #[must_use]
    pub fn lookup(&self, id: LeaseId) -> Option<Lease> {
        self.table.find(id).map(|slot| self.lease(self.table.row(slot)))
    }

    /// The items of a lease in the order of their keys. Empty if there is no such lease.
    pub fn items(&self, id: LeaseId) -> impl Iterator<Item = &Item> {
        self.table.find(id).into_iter().flat_map(|slot| self.table.row(slot).items())
    }

    /// The items of a lease after this one, in the order of their keys. With `None` the same as
    /// [`items`](Self::items). The lease need not hold the item; finding where to begin costs O(log n).
    pub fn items_after(&self, id: LeaseId, after: Option<&Item>) -> impl Iterator<Item = &Item> {
        let row = self.table.find(id).map(|slot| self.table.row(slot));
        row.into_iter().flat_map(move |row| row.items_after(after))
    }

    /// The lease that holds an item (etcd: `GetLease`).
    #[must_use]
    pub fn lease_of(&self, item: &Item) -> Option<LeaseId> {
        self.table.holder(item).map(|slot| self.table.row(slot).id)
    }

    /// The time until a lease expires, zero if it has expired. `None` if there is no such lease, or if this
    /// member is not primary and does not know.
    #[must_use]
    pub fn remaining(&self, now: Instant, id: LeaseId) -> Option<Duration> {
        let expiry = self.lookup(id)?.expiry?;
        Some(expiry.saturating_since(now.max(self.now)))
    }

    /// Returns a hash of the replicated state. Members that applied the same log have the same one.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.digest
    }

    /// The items with this prefix and their holders, in key order. It passes over all leases.
    #[cfg(feature = "tokio")]
    pub(crate) fn holders_under(&self, prefix: &Item) -> Vec<(Item, LeaseId)> {
        let mut holders = Vec::from_iter(self.lease_of(prefix).map(|id| (prefix.clone(), id)));
        for row in self.table.rows() {
            let items = row.items_after(Some(prefix));
            let items = items.take_while(|item| item.key().starts_with(prefix.key()));
            holders.extend(items.map(|item| (item.clone(), row.id)));
        }
        holders.sort_unstable();
        holders
    }

    pub(crate) fn exists(&self, id: LeaseId) -> bool {
        self.table.find(id).is_some()
    }

    /// Whether a lease has expired and waits for its revoke.
    pub(crate) fn is_expired(&self, id: LeaseId) -> bool {
        self.is_expired_at(self.now, id)
    }

    /// Whether a lease has expired at `now`, which may be later than this lessor's clock.
    pub(crate) fn is_expired_at(&self, now: Instant, id: LeaseId) -> bool {
        self.table.find(id).is_some_and(|slot| self.table.row(slot).is_expired(now.max(self.now)))
    }

    /// Lets a due lease expire without waiting for its retry, once the renew that kept it is abandoned.
    pub(crate) fn release(&mut self, id: LeaseId) {
        if let Some(slot) = self.table.find(id)
            && self.primary
            && self.table.row(slot).expiry() <= self.now
        {
            let expiry = self.table.row(slot).expiry();
            self.expiries.set(slot, expiry, &Expiries(&self.table));
        }
    }

    fn grant(&mut self, id: LeaseId, ttl: Ttl) -> Result<(), Error> {
        if ttl > Ttl::MAX {
            return Err(Error::TtlTooLarge);
        }
        let expiry = if self.primary { ttl.after(self.now) } else { Instant::MAX };
        let vacant = self.table.vacancy(id).ok_or(Error::LeaseExists)?;
        let record = LeaseRecord { id, ttl, remaining: None };
        self.digest.add_lease(&record);
        // Push before writing to the table: copying the effect stalls until all earlier stores reach the cache.
        self.effects.push_back(Effect::Write(Write::PutLease(record)));
        let slot = self.table.insert_at(vacant, id, ttl, expiry);
        if self.primary {
            self.expiries.set(slot, expiry, &Expiries(&self.table));
            // Most leases are too short for a checkpoint, and a new one has no timer to clear.
            if ttl.as_duration() > self.checkpoint_interval {
                self.schedule_checkpoint(slot);
            }
        }
        Ok(())
    }

    /// Removes a lease whose items are deleted already.
    fn revoke(&mut self, found: Found, items: Vec<Item>) {
        let slot = found.slot;
        self.expiries.clear(slot, &Expiries(&self.table));
        self.checkpoints.clear(slot, &Checkpoints(&self.table));
        let last = self.slots() - 1;
        if slot != last {
            self.expiries.rename(last, slot);
            self.checkpoints.rename(last, slot);
        }
        let mut row = self.table.swap_remove(found);
        self.expiries.shrink(self.table.len());
        self.checkpoints.shrink(self.table.len());

        let lease = row.id;
        self.digest.remove_lease(&row.record());
        if !items.is_empty() {
            self.effects.push_back(Effect::RangeDelete(RangeDelete { lease, items }));
        }
        self.effects.push_back(Effect::Write(Write::DeleteLease(lease)));
        let waiting = row.renewing_if_any().map(|renewing| core::mem::take(&mut renewing.waiting));
        for WaitingRenew { ticket, .. } in waiting.unwrap_or_default() {
            self.answer(ticket, Err(Error::LeaseNotFound));
        }
    }

    /// Extends a lease to its full TTL from now. Its timer is updated lazily, unless it is already due.
    fn extend(&mut self, slot: u32) {
        let row = self.table.row(slot);
        let before = row.expiry();
        self.table.set_expiry(slot, before.max(row.ttl.after(self.now)));
        if before <= self.now {
            self.arm(slot);
        }
    }

    fn emit_expired(&mut self) {
        let now = self.now;
        self.expiries.advance(now, &Expiries(&self.table));
        let capacity = if self.hold_expired { 0 } else { self.expired_rate.capacity(now) };
        let mut batch = Vec::new();
        while batch.len() < capacity {
            let Some(slot) = self.expiries.pop_due(now, &Expiries(&self.table)) else { break };
            let row = self.table.row(slot);
            if !row.is_kept() {
                batch.push((row.expiry(), row.id));
            }
            let again = now.saturating_add(self.retry_interval);
            self.expiries.set(slot, again, &Expiries(&self.table));
        }
        if !batch.is_empty() {
            self.expired_rate.take(now, batch.len());
            batch.sort_unstable();
            let leases = batch.into_iter().map(|(_, id)| id).collect();
            self.effects.push_back(Effect::Expired(ExpiredBatch { leases }));
        }
    }

    /// Arms a lease's expiry and checkpoint timers.
    fn arm(&mut self, slot: u32) {
        self.expiries.set(slot, self.table.row(slot).expiry(), &Expiries(&self.table));
        self.schedule_checkpoint(slot);
    }

    fn answer(&mut self, ticket: Ticket, result: Result<Ttl, Error>) {
        self.effects.push_back(Effect::Renewed { ticket, result });
    }

    fn lease(&self, row: &Row) -> Lease {
        let stored = row.record();
        Lease {
            record: LeaseRecord { remaining: stored.checkpoint(), ..stored },
            expiry: self.primary.then_some(row.expiry()),
            items: row.item_count(),
        }
    }

    fn slots(&self) -> u32 {
        u32::try_from(self.table.len()).expect("fewer than 2^32 leases")
    }

    /// Advances the clock. It never goes back, and never reaches `Instant::MAX`, where deadlines saturate.
    fn set_clock(&mut self, now: Instant) {
        self.now = self.now.max(now.min(Instant::LAST));
    }
}
