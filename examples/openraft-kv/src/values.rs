//! The service's state machine: values by key, each perhaps with a lease.

use std::io;

use lessor::backend::{HostTables, RedbBackend};
use lessor::redb::{
    self, Database, MultimapTableDefinition, ReadTransaction, TableDefinition, WriteTransaction,
};
use lessor::redb::{ReadableDatabase as _, ReadableTable as _};
use lessor::{HostCommand, LeaseId, LogIndex};
use serde::{Deserialize, Serialize};

/// Each value with the ID of its lease.
const VALUES: TableDefinition<&str, (&str, Option<i64>)> = TableDefinition::new("values");
/// The keys of each lease.
const KEYS: MultimapTableDefinition<i64, &str> = MultimapTableDefinition::new("keys");

/// The reply to a write that has applied.
pub const WRITTEN: &[u8] = b"written";

/// A write of the service.
#[derive(Serialize, Deserialize)]
pub struct Put {
    pub key: String,
    pub value: String,
    /// Whether the write fails if the key exists.
    pub if_absent: bool,
}

impl Put {
    /// The command has no items, because the engine would attach them even if the write fails.
    pub fn into_command(self, lease: Option<LeaseId>) -> HostCommand {
        let payload = postcard::to_stdvec(&self).expect("it has only strings and a flag");
        HostCommand { lease, items: Vec::new(), payload }
    }
}

/// Adds the values to a store of leases.
pub fn attach(store: RedbBackend) -> RedbBackend {
    store.host_tables(Values)
}

/// Reads this member's copy, which may be stale.
pub fn get(database: &Database, key: &str) -> Result<Option<String>, redb::Error> {
    match database.begin_read()?.open_table(VALUES) {
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        values => Ok(values?.get(key)?.map(|it| it.value().0.to_owned())),
    }
}

/// Writes a value, and moves its key from the previous value's lease to this one's.
fn insert(
    write: &WriteTransaction,
    key: &str,
    value: &str,
    lease: Option<i64>,
) -> Result<(), redb::Error> {
    let mut values = write.open_table(VALUES)?;
    let mut keys = write.open_multimap_table(KEYS)?;
    if let Some(previous) = values.insert(key, (value, lease))?.and_then(|it| it.value().1) {
        keys.remove(previous, key)?;
    }
    if let Some(lease) = lease {
        keys.insert(lease, key)?;
    }
    Ok(())
}

struct Values;

type Row = (String, String, Option<i64>);

impl HostTables for Values {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        _: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        // An error would end the engine at every member.
        let Ok(Put { key, value, if_absent }) = postcard::from_bytes(&command.payload) else {
            return Ok(b"malformed".to_vec());
        };
        if if_absent && write.open_table(VALUES)?.get(&*key)?.is_some() {
            return Ok(b"exists".to_vec());
        }
        insert(write, &key, &value, command.lease.map(LeaseId::get))?;
        Ok(WRITTEN.to_vec())
    }

    fn delete_values_of(
        &mut self,
        write: &WriteTransaction,
        lease: LeaseId,
    ) -> Result<(), redb::Error> {
        let mut values = write.open_table(VALUES)?;
        for key in write.open_multimap_table(KEYS)?.remove_all(lease.get())? {
            values.remove(key?.value())?;
        }
        Ok(())
    }

    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        let values = match read.open_table(VALUES) {
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
            values => values?,
        };
        let mut saved = Vec::new();
        for row in values.iter()? {
            let (key, value) = row?;
            let (value, lease) = value.value();
            let row = (key.value(), value, lease);
            saved = postcard::to_extend(&row, saved).map_err(io::Error::other)?;
        }
        Ok(saved)
    }

    fn restore(&mut self, write: &WriteTransaction, mut saved: &[u8]) -> Result<(), redb::Error> {
        write.delete_table(VALUES)?;
        write.delete_multimap_table(KEYS)?;
        while !saved.is_empty() {
            let row: Row;
            (row, saved) = postcard::take_from_bytes(saved).map_err(io::Error::other)?;
            insert(write, &row.0, &row.1, row.2)?;
        }
        Ok(())
    }
}
