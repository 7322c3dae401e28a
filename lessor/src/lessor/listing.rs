//! Pages of leases, by ID or by expiry.

use alloc::collections::BinaryHeap;
use alloc::vec::Vec;
use core::time::Duration;

use super::Lessor;
use super::table::order::Key;
use crate::{Instant, Lease, LeaseOrder};

impl Lessor {
    /// Returns up to `limit` leases in `order`, starting after the lease `after`, the last one of the
    /// previous page.
    ///
    /// A page costs O(`limit` · log n) if the leases are [in that order](Self::prepare_listing). Otherwise it
    /// costs one pass over all leases, about 10 ms for a million.
    #[must_use]
    pub fn leases(&self, order: LeaseOrder, after: Option<&Lease>, limit: usize) -> Vec<Lease> {
        let until = match order {
            LeaseOrder::ExpiryUntil(_) if !self.primary => return Vec::new(),
            LeaseOrder::ExpiryUntil(until) => until,
            LeaseOrder::Id | LeaseOrder::Expiry => Instant::MAX,
        };
        let of_page = |id| self.lookup(id);
        if self.is_by_id(order) {
            let after = after.map(|lease| lease.record.id);
            match self.table.by_id() {
                Some(order) => order.after(after).take(limit).filter_map(of_page).collect(),
                None => self.scan(after, limit, |_| true),
            }
        } else {
            let key = |lease: &Lease| (lease.expiry.unwrap_or(Instant::MAX), lease.record.id);
            let after = after.map(key);
            match self.table.by_expiry() {
                Some(order) => {
                    let after = order.after(after).take_while(|(expiry, _)| *expiry <= until);
                    after.take(limit).filter_map(|(_, id)| of_page(id)).collect()
                }
                None => self.scan(after, limit, |(expiry, _)| *expiry <= until),
            }
        }
    }

    /// A page of leases in the order of their keys, from a pass over all of them.
    fn scan<K: Key>(
        &self,
        after: Option<K>,
        limit: usize,
        belongs: impl Fn(&K) -> bool,
    ) -> Vec<Lease> {
        // A max-heap of the `limit` smallest keys so far, so most leases cost only one comparison with its top.
        let mut first: BinaryHeap<(K, u32)> = BinaryHeap::new();
        for (slot, row) in (0_u32..).zip(self.table.rows()) {
            let key = K::of(row);
            if !belongs(&key) || after.is_some_and(|after| key <= after) {
                continue;
            }
            if first.len() < limit {
                first.push((key, slot));
            } else if let Some(mut greatest) = first.peek_mut()
                && key < greatest.0
            {
                *greatest = (key, slot);
            }
        }
        let first = first.into_sorted_vec();
        first.into_iter().map(|(_, slot)| self.lease(self.table.row(slot))).collect()
    }

    /// Starts maintaining a sorted index for [listings](Self::leases), and returns whether it is complete. Up to
    /// [`Config::chunk_size`](crate::Config::chunk_size) leases are sorted immediately, the rest in chunks by
    /// [`handle_timeout`](Self::handle_timeout), as scheduled by [`poll_timeout`](Self::poll_timeout). After
    /// [`recover`](Self::recover) the index must be rebuilt.
    ///
    /// - By ID: about 12 bytes per lease. From then on a grant and a revoke cost O(log n).
    /// - By expiry: about 24 bytes per lease. A renew costs O(log n) too, five to ten times its usual cost. So this
    ///   order is dropped if unused for a minute, and a promotion starts it again. On a member that is not primary it
    ///   is the order by ID.
    pub fn prepare_listing(&mut self, now: Instant, order: LeaseOrder) -> bool {
        self.set_clock(now);
        if self.is_by_id(order) {
            if !self.table.has_order_by_id() {
                self.table.grow_order_by_id(self.chunk_size);
            }
            return self.table.by_id().is_some();
        }
        // A partly dropped index grows again.
        if !(self.table.has_order_by_expiry() && self.is_listed_by_expiry()) {
            self.table.grow_order_by_expiry(self.chunk_size);
        }
        self.listed_by_expiry = self.now;
        self.table.by_expiry().is_some()
    }

    fn is_by_id(&self, order: LeaseOrder) -> bool {
        order == LeaseOrder::Id || !self.primary
    }

    /// Whether a listing has used the expiry order recently enough to keep it.
    pub(super) fn is_listed_by_expiry(&self) -> bool {
        self.now.saturating_since(self.listed_by_expiry) < ORDER_IDLE_TIMEOUT
    }
}

/// How long an unused expiry index is kept.
const ORDER_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
