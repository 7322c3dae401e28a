//! All leases: a dense array of small records, and a hash index from the ID to the row in it.
//!
//! The array has no holes: the last record moves into the place of a removed one, so a pass over all leases is linear
//! and memory can be freed. The index is looked up and never iterated, so the key of its hasher cannot be observed.

use alloc::vec::Vec;

use hashbrown::HashTable;

use self::hash::KeyedHash;
use self::index::{Found, Index, Vacant};
use self::order::Order;
use self::row::{Cold, Renewing, Row};
use super::capacity::shrink_target;
use super::timer::due::Due;
use super::timer::wheel::MAX_SLOTS;
#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{Instant, Item, LeaseId, Ttl};

mod hash;
mod in_flight;
pub(super) mod index;
mod items;
pub(super) mod order;
pub(super) mod row;

/// The lease table.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    rows: Vec<Row>,
    index: Index,
    /// The holder of each item: the reverse index of `Cold::items`.
    holders: HashTable<Held>,
    hash: KeyedHash,
    /// Built by the first listing by ID.
    by_id: Option<Order<LeaseId>>,
    /// Kept while listings by expiry use it.
    by_expiry: Option<Order<(Instant, LeaseId)>>,
}

/// An item's holder, as bytes to avoid padding, and the hash of its key. The key is stored with the lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Held {
    lease: [u8; 8],
    hash: u32,
}

impl Held {
    fn new(lease: LeaseId, hash: u32) -> Self {
        Self { lease: lease.get().to_ne_bytes(), hash }
    }

    fn lease(&self) -> LeaseId {
        LeaseId::new(i64::from_ne_bytes(self.lease)).expect("encoded from a valid lease ID")
    }

    fn place(&self) -> u64 {
        spread_out(self.hash)
    }
}

impl Table {
    pub(crate) fn new(hash_key: u128) -> Self {
        let index = Index::with_capacity(0);
        let hash = KeyedHash::new(hash_key);
        Self {
            rows: Vec::new(),
            index,
            holders: HashTable::new(),
            hash,
            by_id: None,
            by_expiry: None,
        }
    }

    /// An empty table with the same key, and capacity for `leases`.
    pub(crate) fn emptied(&self, leases: usize) -> Self {
        let rows = Vec::with_capacity(leases);
        let index = Index::with_capacity(leases);
        Self {
            rows,
            index,
            holders: HashTable::new(),
            hash: self.hash,
            by_id: None,
            by_expiry: None,
        }
    }

    /// Builds the ID order by up to `count` more leases.
    pub(crate) fn grow_order_by_id(&mut self, count: usize) {
        self.by_id.get_or_insert_default().grow(&self.rows, count);
    }

    /// Builds the expiry order by up to `count` more leases.
    pub(crate) fn grow_order_by_expiry(&mut self, count: usize) {
        self.by_expiry.get_or_insert_default().grow(&self.rows, count);
    }

    /// Removes up to `count` leases from the expiry order, and drops it once empty.
    pub(crate) fn shrink_order_by_expiry(&mut self, count: usize) {
        self.by_expiry.take_if(|order| !order.shrink(&self.rows, count));
    }

    /// The ID order, if complete.
    pub(crate) fn by_id(&self) -> Option<&Order<LeaseId>> {
        self.by_id.as_ref().filter(|order| order.is_complete(self.rows.len()))
    }

    /// The expiry order, if complete.
    pub(crate) fn by_expiry(&self) -> Option<&Order<(Instant, LeaseId)>> {
        self.by_expiry.as_ref().filter(|order| order.is_complete(self.rows.len()))
    }

    /// Whether an order by ID is there, complete or not.
    pub(crate) fn has_order_by_id(&self) -> bool {
        self.by_id.is_some()
    }

    /// Whether an order by expiry is there, complete or not.
    pub(crate) fn has_order_by_expiry(&self) -> bool {
        self.by_expiry.is_some()
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn rows(&self) -> &[Row] {
        &self.rows
    }

    /// Sets every expiry to the result of `another`, and drops the invalidated expiry order.
    pub(crate) fn set_all_expiries(&mut self, mut another: impl FnMut(u32, &mut Row) -> Instant) {
        self.by_expiry = None;
        for (slot, row) in (0..).zip(&mut self.rows) {
            row.expiry = another(slot, row);
        }
    }

    pub(crate) fn set_expiry(&mut self, slot: u32, at: Instant) {
        let row = &mut self.rows[slot as usize];
        let before = core::mem::replace(&mut row.expiry, at);
        if let Some(order) = &mut self.by_expiry {
            order.moved(slot as usize, (before, row.id), (at, row.id));
        }
    }

    pub(crate) fn row(&self, slot: u32) -> &Row {
        &self.rows[slot as usize]
    }

    pub(crate) fn row_mut(&mut self, slot: u32) -> &mut Row {
        &mut self.rows[slot as usize]
    }

    pub(crate) fn find(&self, id: LeaseId) -> Option<u32> {
        self.found(id).ok().map(|found| found.slot)
    }

    /// The current slot of a lease, which may have moved since `due` was armed.
    pub(crate) fn slot(&self, due: &Due) -> u32 {
        match self.rows.get(due.slot as usize) {
            Some(row) if row.id == due.id() => due.slot,
            _ => self.find(due.id()).expect("a deadline's lease must exist"),
        }
    }

    /// Adds a lease; `None` if its ID is there already.
    pub(crate) fn insert(&mut self, id: LeaseId, ttl: Ttl, expiry: Instant) -> Option<u32> {
        let vacant = self.vacancy(id)?;
        Some(self.insert_at(vacant, id, ttl, expiry))
    }

    /// Returns the free index entry for a new lease, or `None` if its ID is in use.
    #[inline]
    pub(crate) fn vacancy(&mut self, id: LeaseId) -> Option<Vacant> {
        if !self.index.has_room() {
            // Leave enough room that tombstones do not soon refill the index, but at most double its size.
            self.index_rows(self.rows.len() + self.rows.len() / 8 * 7 + 1);
        }
        self.found(id).err()
    }

    /// Adds a lease where it [belongs](Self::vacancy), and returns its slot.
    #[inline(always)]
    pub(crate) fn insert_at(
        &mut self,
        vacant: Vacant,
        id: LeaseId,
        ttl: Ttl,
        expiry: Instant,
    ) -> u32 {
        let position = self.rows.len();
        assert!(position < MAX_SLOTS, "a lessor holds fewer than 2^32 leases");
        let slot = u32::try_from(position).expect("fewer than 2^32 leases");
        self.index.insert(vacant, slot);
        if let Some(order) = &mut self.by_id {
            order.inserted(position, id);
        }
        if let Some(order) = &mut self.by_expiry {
            order.inserted(position, (expiry, id));
        }
        self.rows.push(Row { id, ttl, expiry, cold: None });
        slot
    }

    /// Returns the index entry of a lease, or the vacancy where it would be inserted.
    #[inline]
    pub(crate) fn found(&self, id: LeaseId) -> Result<Found, Vacant> {
        let is_it = |slot| self.rows.get(slot as usize).is_some_and(|row| row.id == id);
        self.index.find(self.hash.of_id(id), is_it)
    }

    /// Rebuilds the index with capacity for `leases`.
    #[cold]
    fn index_rows(&mut self, leases: usize) {
        let mut index = Index::with_capacity(leases);
        for (slot, row) in (0..).zip(&self.rows) {
            index.push(self.hash.of_id(row.id), slot);
        }
        self.index = index;
    }

    /// Removes a lease, and moves the last lease of the table into its slot.
    pub(crate) fn swap_remove(&mut self, found: Found) -> Row {
        let slot = found.slot;
        let last = u32::try_from(self.rows.len() - 1).expect("fewer than 2^32 leases");
        self.index.remove(found);
        if slot != last {
            let hash = self.hash.of_id(self.rows[last as usize].id);
            let moved = self.index.find(hash, |other| other == last);
            self.index.rename(moved.expect("every lease is in the index"), slot);
        }
        if let Some(order) = &mut self.by_id {
            order.swap_removed(slot as usize, &self.rows);
        }
        if let Some(order) = &mut self.by_expiry {
            order.swap_removed(slot as usize, &self.rows);
        }
        let row = self.rows.swap_remove(slot as usize);
        self.shrink();
        row
    }

    /// How many items there are.
    pub(crate) fn items(&self) -> usize {
        self.holders.len()
    }

    /// The lease that holds an item.
    pub(crate) fn holder(&self, item: &Item) -> Option<u32> {
        self.holder_by(self.hash.of_item(item), item)
    }

    fn holder_by(&self, hash: u32, item: &Item) -> Option<u32> {
        let mut holder = None;
        let holds = |slot: &u32| self.row(*slot).has(item);
        self.holders.find(spread_out(hash), |held| {
            holder = if held.hash == hash { self.find(held.lease()).filter(holds) } else { None };
            holder.is_some()
        })?;
        holder
    }

    /// Attaches an item to a lease, and returns the item's previous holder.
    pub(crate) fn attach(&mut self, slot: u32, item: &Item) -> Option<LeaseId> {
        let hash = self.hash.of_item(item);
        let before = self.holder_by(hash, item);
        if before != Some(slot) {
            if let Some(before) = before {
                self.detach_by(hash, before, item);
            }
            let held = Held::new(self.row(slot).id, hash);
            self.holders.insert_unique(held.place(), held, Held::place);
            self.row_mut(slot).cold_mut().items.insert(item.clone());
        }
        before.map(|before| self.row(before).id)
    }

    /// Takes an item out of a lease, and returns whether it was there.
    pub(crate) fn detach(&mut self, slot: u32, item: &Item) -> bool {
        self.detach_by(self.hash.of_item(item), slot, item)
    }

    fn detach_by(&mut self, hash: u32, slot: u32, item: &Item) -> bool {
        let row = self.row_mut(slot);
        let was_there = row.cold.as_mut().is_some_and(|cold| cold.items.remove(item));
        if was_there {
            row.free_if_empty();
            let id = row.id;
            self.forget_holder(Held::new(id, hash));
            self.shrink_holders();
        }
        was_there
    }

    /// Moves the first items of a lease, at most `count`, to the end of `taken`.
    pub(crate) fn detach_first(&mut self, slot: u32, count: usize, taken: &mut Vec<Item>) {
        let row = self.row_mut(slot);
        let before = taken.len();
        let Some(cold) = &mut row.cold else { return };
        cold.items.take_first(count, taken);
        row.free_if_empty();
        let id = row.id;
        for item in &taken[before..] {
            self.forget_holder(Held::new(id, self.hash.of_item(item)));
        }
        self.shrink_holders();
    }

    fn forget_holder(&mut self, held: Held) {
        // Entries with the same lease and hash are interchangeable.
        let found = self.holders.find_entry(held.place(), |other| *other == held);
        found.expect("every item has a holder").remove();
    }

    fn shrink_holders(&mut self) {
        if let Some(capacity) = shrink_target(self.holders.capacity(), self.holders.len()) {
            self.holders.shrink_to(capacity, Held::place);
        }
    }

    /// Panics unless the indexes match the rows and no empty box is allocated.
    pub(crate) fn check(&self) {
        let indexed = self.index.count();
        let leases = self.rows.len();
        assert!(indexed == leases, "{indexed} leases are indexed, but there are {leases}");
        for (slot, row) in self.rows.iter().enumerate() {
            let found = self.find(row.id).map(|found| found as usize);
            assert!(found == Some(slot), "lease {} is indexed at {found:?}, not {slot}", row.id);
            assert!(
                !row.cold.as_deref().is_some_and(Cold::is_empty)
                    && !row.renewing().is_some_and(Renewing::is_empty),
                "lease {} has an empty box",
                row.id
            );
        }
        let mut held = 0;
        for (slot, row) in (0..).zip(&self.rows) {
            for item in row.items() {
                held += 1;
                assert!(
                    self.holder(item) == Some(slot),
                    "{item} of lease {} is misindexed",
                    row.id
                );
            }
        }
        assert!(held == self.holders.len(), "the item index has stale entries");
        let rows = self.rows.capacity();
        let index = self.index.capacity();
        let items = self.holders.capacity();
        assert!(
            rows <= 4 * leases.max(64) && index <= 16 * leases.max(64) && items <= 4 * held.max(64),
            "excess capacity: {rows} rows, {index} index entries, {items} items"
        );
        if let Some(order) = &self.by_id {
            order.check(&self.rows);
        }
        if let Some(order) = &self.by_expiry {
            order.check(&self.rows);
        }
    }

    fn shrink(&mut self) {
        if let Some(capacity) = shrink_target(self.rows.capacity(), self.rows.len()) {
            self.rows.shrink_to(capacity);
            self.index_rows(capacity);
        }
    }
}

/// Spreads a 32-bit hash over 64 bits, because the hash table uses both the high and the low bits.
fn spread_out(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(feature = "recording")]
impl Table {
    pub(crate) fn to_record(&self) -> record::Table<impl serde::Serialize> {
        record::Table {
            rows: record::Streamed(self.rows.iter().map(record::Row::from)),
            by_id: self.by_id.as_ref().map(Order::to_record),
            by_expiry: self.by_expiry.as_ref().map(Order::to_record),
        }
    }

    /// Rebuilds the hash indexes, which are not recorded because their key is secret.
    pub(crate) fn from_record(record: record::Table) -> Self {
        let mut table = Self {
            rows: record::all(record.rows),
            by_id: record.by_id.map(Order::from_record),
            by_expiry: record.by_expiry.map(Order::from_record),
            ..Self::new(0)
        };
        table.index_rows(table.rows.len());
        for row in &table.rows {
            for item in row.items() {
                let held = Held::new(row.id, table.hash.of_item(item));
                table.holders.insert_unique(held.place(), held, Held::place);
            }
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_util::panic_message;

    #[test]
    fn shrinks_at_quarter_occupancy() {
        assert_eq!(shrink_target(1_000, 250), None);
        assert_eq!(shrink_target(1_001, 250), Some(500));
        assert_eq!(shrink_target(1_000, 1_000), None);
        assert_eq!(shrink_target(256, 0), None);
        assert_eq!(shrink_target(257, 0), Some(0));
    }

    #[test]
    fn table_shrinks_with_leases() {
        let mut table = table(10_000);
        let rows = table.rows.capacity();
        let index = table.index.capacity();
        for number in (1..=9_990).rev() {
            table.swap_remove(table.found(id(number)).unwrap());
        }
        table.check();
        assert!(rows >= 10_000 && index >= 10_000);
        assert!(table.rows.capacity() <= 256 && table.index.capacity() <= 512);
    }

    #[test]
    fn check_detects_corruption() {
        type Damage = fn(&mut Table);
        let damages: [(&str, Damage); 9] = [
            ("a of lease 1 is misindexed", |table| {
                table.rows[0].cold_mut().items.insert("a".into());
            }),
            ("the item index has stale entries", |table| {
                table.attach(0, &"a".into());
                table.rows[0].cold = None;
            }),
            ("lease 3 is missing from the order", |table| {
                let order = table.by_id.as_mut().unwrap();
                order.swap_removed(2, &table.rows);
                order.inserted(2, id(99));
            }),
            ("the order has 2 keys for 3 rows", |table| {
                let order = table.by_id.as_mut().unwrap();
                order.swap_removed(2, &table.rows);
                order.inserted(2, id(1));
            }),
            ("excess capacity: 300 rows", |table| table.rows.reserve_exact(297)),
            ("lease 1 has an empty box", |table| _ = table.rows[0].cold_mut()),
            ("3 leases are indexed, but there are 2", |table| drop(table.rows.pop())),
            ("is indexed at Some(1), not 2", |table| table.rows[2].id = table.rows[1].id),
            ("lease 99 is indexed at None, not 2", |table| table.rows[2].id = id(99)),
        ];
        for (what, damage) in damages {
            let mut table = table(3);
            table.grow_order_by_id(3);
            table.check();
            damage(&mut table);
            let said = panic_message(|| table.check());
            assert!(said.contains(what), "{what}: {said}");
        }
    }

    fn table(leases: i64) -> Table {
        let mut table = Table::new(0);
        for number in 1..=leases {
            table.insert(id(number), Ttl::from_secs(10), Instant::MAX).unwrap();
        }
        table
    }

    fn id(number: i64) -> LeaseId {
        LeaseId::new(number).unwrap()
    }
}
