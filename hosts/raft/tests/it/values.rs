//! A host that stores the payload of a command under its items, and replies with the previous value.

use lessor::backend::HostTables;
use lessor::{HostCommand, LogIndex, Request};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};

const VALUES: TableDefinition<&[u8], &[u8]> = TableDefinition::new("values");

/// Its snapshots fail until a command has created the table.
pub(crate) struct Values;

pub(crate) fn put(key: &str, value: impl Into<Vec<u8>>) -> Request {
    Request::Host(HostCommand { lease: None, items: vec![key.into()], payload: value.into() })
}

impl HostTables for Values {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        _: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        let mut values = write.open_table(VALUES)?;
        let previous = values.insert(command.items[0].key(), &*command.payload)?;
        Ok(previous.map_or(Vec::new(), |value| value.value().to_vec()))
    }

    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        let mut saved = Vec::new();
        for row in read.open_table(VALUES)?.iter()? {
            let (key, value) = row?;
            saved = postcard::to_extend(&(key.value(), value.value()), saved).unwrap();
        }
        Ok(saved)
    }

    fn restore(&mut self, write: &WriteTransaction, mut saved: &[u8]) -> Result<(), redb::Error> {
        write.delete_table(VALUES)?;
        let mut values = write.open_table(VALUES)?;
        while !saved.is_empty() {
            let row: (&[u8], &[u8]);
            (row, saved) = postcard::take_from_bytes(saved).unwrap();
            values.insert(row.0, row.1)?;
        }
        Ok(())
    }
}
