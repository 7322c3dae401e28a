//! The tables of a durable store.

use std::collections::BTreeMap;

use lessor::epoch::{EpochLessor, FormatError};
use lessor::{Instant, Item, LeaseId, LeaseRecord, Snapshot, Write};

use crate::standalone::{Table, commit};

#[derive(Clone, Default)]
pub(super) struct Rows {
    pub(super) header: Option<Vec<u8>>,
    pub(super) leases: BTreeMap<LeaseId, LeaseRecord>,
    pub(super) items: BTreeMap<Item, LeaseId>,
    /// The same state, encoded.
    pub(super) table: Table,
}

impl Rows {
    /// Commits a member's changes, and returns how many rows they write.
    pub(super) fn save(&mut self, leases: &mut EpochLessor<usize>) -> usize {
        let changes = leases.take_changes();
        let count = changes.writes.len();
        commit(&mut self.table, &changes);
        self.header = Some(changes.header);
        for write in changes.writes {
            match write {
                Write::PutLease(record) => _ = self.leases.insert(record.id, record),
                Write::DeleteLease(id) => _ = self.leases.remove(&id),
                Write::PutItem(item, id) => _ = self.items.insert(item, id),
                Write::DeleteItem(item) => _ = self.items.remove(&item),
            }
        }
        assert_eq!(self.snapshot(), leases.lessor().snapshot(), "the rows");
        count
    }

    pub(super) fn load(&self, leases: &mut EpochLessor<usize>) -> Result<(), FormatError> {
        leases.recover(Instant::ZERO, self.header.as_deref(), &self.snapshot())
    }

    fn snapshot(&self) -> Snapshot {
        let leases = self.leases.values().copied().collect();
        Snapshot { leases, items: self.items.clone().into_iter().collect() }
    }
}
