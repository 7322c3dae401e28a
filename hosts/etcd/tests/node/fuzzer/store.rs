//! A lease store with the key space's table, in memory. A crash loses what was not fsynced.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use lessor::backend::{Backend, BackendError, Stored};
use lessor::{Change, LeaseId, LeaseRecord, LogIndex, Transaction, Write};
use lessor_etcd::internal::store::Row;
use prost::Message as _;

#[derive(Clone, Default)]
pub(super) struct Store(pub(super) Arc<Mutex<Disk>>);

#[derive(Default)]
pub(super) struct Disk {
    written: Tables,
    durable: Tables,
    /// The next commit fails, after it has taken effect or before.
    pub(super) fails_after_effect: Option<bool>,
}

#[derive(Clone, Default)]
struct Tables {
    applied: LogIndex,
    leases: BTreeMap<LeaseId, LeaseRecord>,
    rows: BTreeMap<(i64, u32), Vec<u8>>,
}

impl Store {
    /// The index of the last commit.
    pub(super) fn applied(&self) -> usize {
        self.0.lock().unwrap().written.applied.0.try_into().unwrap()
    }

    pub(super) fn fsync(&self) {
        let disk = &mut *self.0.lock().unwrap();
        disk.durable = disk.written.clone();
    }

    /// Ends the process, and returns the index that the next one finds.
    pub(super) fn crash(&self, loses_power: bool) -> usize {
        let mut disk = self.0.lock().unwrap();
        disk.fails_after_effect = None;
        if loses_power {
            disk.written = disk.durable.clone();
        }
        drop(disk);
        self.applied()
    }
}

impl Tables {
    fn apply(&mut self, transaction: Transaction) {
        assert!(
            transaction.after == self.applied,
            "the store gets a commit that follows {}; expected one that follows {}",
            transaction.after,
            self.applied
        );
        if transaction.reset {
            *self = Self::default();
        }
        self.applied = transaction.applied;
        for change in transaction.changes {
            match change {
                Change::Write(Write::PutLease(record)) => {
                    self.leases.insert(record.id, record);
                }
                Change::Write(Write::DeleteLease(id)) => _ = self.leases.remove(&id),
                Change::Host(_, command) => self.write_rows(&command.payload),
                Change::HostState(rows) => self.write_rows(&rows),
                Change::Write(_) | Change::RangeDelete(_) => unreachable!("no lease has items"),
            }
        }
    }

    fn write_rows(&mut self, mut rows: &[u8]) {
        while !rows.is_empty() {
            let Row { revision, sequence, value } =
                Row::decode_length_delimited(&mut rows).unwrap();
            match value {
                Some(value) => self.rows.insert((revision, sequence), value),
                None => self.rows.remove(&(revision, sequence)),
            };
        }
    }
}

impl Backend for Store {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let tables = &self.0.lock().unwrap().written;
        let mut stored = Stored { applied: tables.applied, ..Stored::default() };
        stored.snapshot.leases.extend(tables.leases.values());
        Ok(stored)
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        let disk = &mut *self.0.lock().unwrap();
        if disk.fails_after_effect != Some(false) {
            disk.written.apply(transaction);
        }
        disk.fails_after_effect.take().map_or(Ok(()), |_| Err(BackendError::other("no power")))
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        let mut bytes = Vec::new();
        for (&(revision, sequence), value) in &self.0.lock().unwrap().written.rows {
            let row = Row { revision, sequence, value: Some(value.clone()) };
            row.encode_length_delimited(&mut bytes).unwrap();
        }
        Ok(bytes)
    }
}
