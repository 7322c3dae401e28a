//! All leases in an order, for listings: by ID, and by expiry.
//!
//! An order slows down every change to its keys, so it is built only when a listing needs it. It covers a prefix of the
//! table, and is built and dropped in chunks to bound the latency of each call.

use alloc::collections::BTreeSet;
use core::ops::Bound;

use super::row::Row;
#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{Instant, LeaseId};

/// The sorted keys of the table's first `rows` rows.
#[derive(Clone, Debug)]
pub(crate) struct Order<K> {
    keys: BTreeSet<K>,
    rows: usize,
}

/// A sort key, unique per row.
pub(crate) trait Key: Copy + Ord {
    fn of(row: &Row) -> Self;
}

impl Key for LeaseId {
    fn of(row: &Row) -> Self {
        row.id
    }
}

impl Key for (Instant, LeaseId) {
    fn of(row: &Row) -> Self {
        (row.expiry(), row.id)
    }
}

impl<K> Default for Order<K> {
    fn default() -> Self {
        Self { keys: BTreeSet::new(), rows: 0 }
    }
}

impl<K: Key> Order<K> {
    /// Adds up to `count` more rows.
    pub(crate) fn grow(&mut self, rows: &[Row], count: usize) {
        let end = rows.len().min(self.rows.saturating_add(count));
        self.keys.extend(rows[self.rows..end].iter().map(K::of));
        self.rows = end;
    }

    /// Removes up to `count` rows from the end. Returns whether any remain.
    pub(crate) fn shrink(&mut self, rows: &[Row], count: usize) -> bool {
        let end = self.rows.saturating_sub(count);
        for row in &rows[end..self.rows] {
            self.keys.remove(&K::of(row));
        }
        self.rows = end;
        end > 0
    }

    /// Whether the order covers all `rows` rows.
    pub(crate) fn is_complete(&self, rows: usize) -> bool {
        self.rows == rows
    }

    /// Call when a row is appended to the table.
    pub(crate) fn inserted(&mut self, slot: usize, key: K) {
        if self.rows == slot {
            self.keys.insert(key);
            self.rows += 1;
        }
    }

    /// Call when a row's key changes.
    pub(crate) fn moved(&mut self, slot: usize, from: K, to: K) {
        if slot < self.rows && from != to {
            self.keys.remove(&from);
            self.keys.insert(to);
        }
    }

    /// Call when a row is removed, before the last row moves into its slot.
    pub(crate) fn swap_removed(&mut self, slot: usize, rows: &[Row]) {
        if slot >= self.rows {
            return;
        }
        let last = rows.len() - 1;
        self.keys.remove(&K::of(&rows[slot]));
        if last < self.rows {
            self.rows = last;
        } else {
            self.keys.insert(K::of(&rows[last]));
        }
    }

    /// The keys after `key`, or all.
    pub(crate) fn after(&self, key: Option<K>) -> impl Iterator<Item = K> {
        let from = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.keys.range((from, Bound::Unbounded)).copied()
    }

    /// Panics unless the order holds exactly the keys of the rows that it covers.
    pub(crate) fn check(&self, rows: &[Row]) {
        let held = self.keys.len();
        let taken = self.rows;
        assert!(held == taken, "the order has {held} keys for {taken} rows");
        for row in &rows[..self.rows] {
            assert!(self.keys.contains(&K::of(row)), "lease {} is missing from the order", row.id);
        }
    }
}

#[cfg(feature = "recording")]
impl<K: Key> Order<K> {
    pub(super) fn to_record(&self) -> record::Order<K> {
        record::Order { keys: self.keys.iter().copied().collect(), rows: self.rows }
    }

    pub(super) fn from_record(record: record::Order<K>) -> Self {
        Self { keys: record.keys.into_iter().collect(), rows: record.rows }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::Ttl;
    use crate::lessor::table::Table;
    use crate::test_util::proptest_config;

    proptest! {
        #![proptest_config(proptest_config())]

        #[test]
        fn incremental_orders_match_table(
            steps in vec((-20_i64..20, 0_u64..4, 0_usize..3, 0_usize..3, 0_usize..4), 1..120),
        ) {
            let mut table = Table::new(0);
            for (number, at, by_id, by_expiry, given_up) in steps {
                let expiry = Instant::from_secs(at);
                if let Some(id) = LeaseId::new(number) {
                    match table.found(id) {
                        Ok(found) if at == 0 => drop(table.swap_remove(found)),
                        Ok(found) => table.set_expiry(found.slot, expiry),
                        Err(_) => _ = table.insert(id, Ttl::MIN, expiry),
                    }
                } else {
                    table = table.emptied(0);
                }
                if by_id > 0 {
                    table.grow_order_by_id(by_id);
                }
                if by_expiry > 0 {
                    table.grow_order_by_expiry(by_expiry);
                }
                if given_up == 3 {
                    table.shrink_order_by_expiry(2);
                }
                table.check();
                if let Some(order) = table.by_id() {
                    in_order(order, &table, LeaseId::new(3).unwrap())?;
                }
                if let Some(order) = table.by_expiry() {
                    let after = (Instant::from_secs(2), LeaseId::new(3).unwrap());
                    in_order(order, &table, after)?;
                }
            }
        }
    }

    fn in_order<K: Key + core::fmt::Debug>(
        order: &Order<K>,
        table: &Table,
        after: K,
    ) -> Result<(), TestCaseError> {
        let mut keys: Vec<K> = table.rows().iter().map(K::of).collect();
        keys.sort_unstable();
        prop_assert!(order.after(None).eq(keys.iter().copied()));
        let rest = keys.iter().copied().filter(|key| *key > after);
        prop_assert!(order.after(Some(after)).eq(rest));
        Ok(())
    }
}
