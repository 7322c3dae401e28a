//! The changes that the host has yet to take.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem::{replace, take};

use super::header::Header;
use crate::{Changes, Digest, Ended, Item, LeaseId, LeaseRecord, LogIndex, RangeDelete, Write};

#[derive(Clone, Debug)]
pub(super) struct Pending {
    ended: Vec<Ended>,
    /// The items of the ended leases, each with its lease's position in `ended`.
    freed: BTreeMap<Item, usize>,
    /// The core's row for the wait after a restore. The header stores it, because the digest
    /// would not show the loss of a row.
    announcement: Option<LeaseRecord>,
    /// `None` if the host stores nothing.
    store: Option<Store>,
    /// Whether anything has changed, if only the index. A start changes that too.
    pub(super) is_dirty: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) is_new: bool,
    pub(super) writes: Vec<Write>,
}

impl Pending {
    pub(super) fn new(store: Option<Store>, announcement: Option<LeaseRecord>) -> Self {
        Self { ended: Vec::new(), freed: BTreeMap::new(), announcement, store, is_dirty: true }
    }

    /// The deletion of the lease follows.
    pub(super) fn handle_range_delete(&mut self, RangeDelete { items, .. }: RangeDelete) {
        if let Some(store) = &mut self.store {
            store.writes.extend(items.iter().cloned().map(Write::DeleteItem));
        }
        self.freed.extend(items.into_iter().map(|item| (item, self.ended.len())));
    }

    pub(super) fn handle_write(&mut self, write: Write) {
        self.is_dirty = true;
        let is_announcement = |id: LeaseId| self.announcement.is_some_and(|it| it.id == id);
        match write {
            Write::PutLease(row) if is_announcement(row.id) => {
                return self.announcement = Some(row);
            }
            Write::DeleteLease(id) if is_announcement(id) => return self.announcement = None,
            Write::DeleteLease(id) => self.ended.push(Ended { id, items: Vec::new() }),
            Write::PutItem(ref item, _) => self.handle_reused(item),
            Write::PutLease(_) | Write::DeleteItem(_) => {}
        }
        if let Some(store) = &mut self.store {
            store.writes.push(write);
        }
    }

    /// The host has written the item again, so it must not delete that data with an earlier lease.
    pub(super) fn handle_reused(&mut self, item: &Item) {
        self.freed.remove(item);
    }

    pub(super) fn header(&self, index: LogIndex, digest: Digest) -> Header {
        Header { index, digest, waited_ms: self.announcement.map(|row| row.waited_ms()) }
    }

    /// Most renews pay only for this check.
    #[inline]
    pub(super) fn take(&mut self, index: LogIndex, digest: Digest) -> Changes {
        if take(&mut self.is_dirty) { self.collect(index, digest) } else { Changes::NONE }
    }

    fn collect(&mut self, index: LogIndex, digest: Digest) -> Changes {
        let header = self.header(index, digest);
        let mut changes = Changes { ended: take(&mut self.ended), ..Changes::NONE };
        while let Some((item, position)) = self.freed.pop_first() {
            changes.ended[position].items.push(item);
        }
        if let Some(store) = &mut self.store {
            changes.is_first = take(&mut store.is_new);
            changes.header = header.encode();
            changes.writes = replace(&mut store.writes, Vec::with_capacity(4));
        }
        changes
    }
}
