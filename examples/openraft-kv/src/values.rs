//! The service's state machine: values by key, each perhaps with a lease.

use std::io;

use lessor::backend::{HostTables, RedbBackend};
use lessor::redb::{self, Database, ReadTransaction, TableDefinition, WriteTransaction};
use lessor::redb::{ReadableDatabase as _, ReadableTable as _};
use lessor::{HostCommand, Item, LeaseId, LogIndex, RangeDelete};
use serde::{Deserialize, Serialize};

/// Each value with the ID of its lease.
const VALUES: TableDefinition<&str, (&str, Option<i64>)> = TableDefinition::new("values");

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
    /// The engine attaches a command's items even if the write then fails. So each lease has an item of its own for a
    /// key, and the value records which of them it depends on.
    pub fn into_command(self, lease: Option<LeaseId>) -> HostCommand {
        let items = Vec::from_iter(lease.map(|id| Item::from(format!("value/{id}/{}", self.key))));
        let payload = postcard::to_stdvec(&self).expect("it has only strings and a flag");
        HostCommand { lease, items, payload }
    }
}

/// Adds the values to a store of leases.
pub fn attach(store: RedbBackend) -> RedbBackend {
    store
        .host_tables(Values)
        .range_deleter(|write, ended| delete(write, ended).map_err(|error| error.to_string()))
}

/// Reads this member's copy, which may be stale.
pub fn get(database: &Database, key: &str) -> Result<Option<String>, redb::Error> {
    match database.begin_read()?.open_table(VALUES) {
        Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
        values => Ok(values?.get(key)?.map(|it| it.value().0.to_owned())),
    }
}

fn delete(
    write: &WriteTransaction,
    RangeDelete { lease, items }: &RangeDelete,
) -> Result<(), redb::Error> {
    let mut values = write.open_table(VALUES)?;
    let prefix = format!("value/{lease}/");
    for key in items.iter().filter_map(|it| str::from_utf8(it.key()).ok()?.strip_prefix(&prefix)) {
        if values.get(key)?.is_some_and(|it| it.value().1 == Some(lease.get())) {
            values.remove(key)?;
        }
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
        let mut values = write.open_table(VALUES)?;
        if if_absent && values.get(&*key)?.is_some() {
            return Ok(b"exists".to_vec());
        }
        values.insert(&*key, (&*value, command.lease.map(LeaseId::get)))?;
        Ok(WRITTEN.to_vec())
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
        let mut values = write.open_table(VALUES)?;
        while !saved.is_empty() {
            let row: Row;
            (row, saved) = postcard::take_from_bytes(saved).map_err(io::Error::other)?;
            values.insert(&*row.0, (&*row.1, row.2))?;
        }
        Ok(())
    }
}
