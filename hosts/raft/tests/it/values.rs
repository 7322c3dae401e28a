//! A host that stores the payload of a command under its items, and replies with the previous value.

use std::io::{self, BufRead, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use lessor::backend::HostTables;
use lessor::{HostCommand, LogIndex, Request};
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};

const VALUES: TableDefinition<&[u8], &[u8]> = TableDefinition::new("values");

/// Host tables whose snapshots fail until a command has created the table.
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
        write_rows(read, &mut saved)?;
        Ok(saved)
    }

    fn restore(&mut self, write: &WriteTransaction, mut saved: &[u8]) -> Result<(), redb::Error> {
        read_rows(write, &mut saved)
    }
}

/// The same tables and snapshots, streamed. It does not reply.
pub(crate) struct StreamingValues;

/// How many snapshots this process has taken.
pub(crate) static SNAPSHOTS: AtomicU64 = AtomicU64::new(0);

impl StreamingValues {
    fn snapshot(read: &ReadTransaction, out: &mut dyn Write) -> Result<(), redb::Error> {
        SNAPSHOTS.fetch_add(1, Ordering::Relaxed);
        match write_rows(read, out) {
            Err(redb::Error::TableDoesNotExist(_)) => Ok(()),
            written => written,
        }
    }
}

impl HostTables for StreamingValues {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        index: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        Values.apply(write, index, command).map(|_| Vec::new())
    }

    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        let mut saved = Vec::new();
        Self::snapshot(read, &mut saved).map(|()| saved)
    }

    fn restore(&mut self, write: &WriteTransaction, saved: &[u8]) -> Result<(), redb::Error> {
        assert!(saved.is_empty(), "the snapshot was not streamed");
        Values.restore(write, saved)
    }

    fn save_to(&mut self, read: &ReadTransaction, out: &mut dyn Write) -> Result<(), redb::Error> {
        Self::snapshot(read, out)
    }

    fn restore_from(
        &mut self,
        write: &WriteTransaction,
        saved: &mut dyn BufRead,
    ) -> Result<(), redb::Error> {
        read_rows(write, saved)
    }
}

fn write_rows(read: &ReadTransaction, out: &mut dyn Write) -> Result<(), redb::Error> {
    for row in read.open_table(VALUES)?.iter()? {
        let (key, value) = row?;
        for field in [key.value(), value.value()] {
            out.write_all(&(field.len() as u64).to_le_bytes())?;
            out.write_all(field)?;
        }
    }
    Ok(())
}

fn read_rows(write: &WriteTransaction, saved: &mut dyn BufRead) -> Result<(), redb::Error> {
    write.delete_table(VALUES)?;
    let mut values = write.open_table(VALUES)?;
    while !saved.fill_buf()?.is_empty() {
        values.insert(&*read_field(saved)?, &*read_field(saved)?)?;
    }
    Ok(())
}

fn read_field(saved: &mut dyn BufRead) -> io::Result<Vec<u8>> {
    let mut len = [0; 8];
    saved.read_exact(&mut len)?;
    let mut field = vec![0; u64::from_le_bytes(len).try_into().map_err(io::Error::other)?];
    saved.read_exact(&mut field).map(|()| field)
}
