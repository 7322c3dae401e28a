//! The key space's table. It stores the rows that [`KeyStore`](super::KeyStore) hands it, and interprets none.

use std::io::{self, BufRead, Read as _, Write};

use lessor::backend::{HostTables, RedbBackend};
use lessor::redb::{
    Error, ReadTransaction, ReadableTable as _, TableDefinition, TableError, WriteTransaction,
};
use lessor::{HostCommand, LogIndex};
use prost::Message as _;

use crate::proto::store::Row;

/// The rows, keyed by revision and sequence so that writes append.
const KEYS: TableDefinition<(i64, u32), &[u8]> = TableDefinition::new("etcd.keys");

/// Gives a store the table of the key space. Wrap the result in a [`KeyStore`](super::KeyStore).
#[must_use]
pub fn with_tables(store: RedbBackend) -> RedbBackend {
    store.host_tables(Tables)
}

struct Tables;

impl HostTables for Tables {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        _: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, Error> {
        write_rows(write, &mut &command.payload[..]).map(|()| Vec::new())
    }

    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, Error> {
        let mut rows = Vec::new();
        self.save_to(read, &mut rows).map(|()| rows)
    }

    fn restore(&mut self, write: &WriteTransaction, mut saved: &[u8]) -> Result<(), Error> {
        self.restore_from(write, &mut saved)
    }

    fn save_to(&mut self, read: &ReadTransaction, out: &mut dyn Write) -> Result<(), Error> {
        let table = match read.open_table(KEYS) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(()),
            table => table?,
        };
        for entry in table.iter()? {
            let (position, value) = entry?;
            let (revision, sequence) = position.value();
            let value = Some(value.value().to_vec());
            out.write_all(&Row { revision, sequence, value }.encode_length_delimited_to_vec())?;
        }
        Ok(())
    }

    fn restore_from(
        &mut self,
        write: &WriteTransaction,
        saved: &mut dyn BufRead,
    ) -> Result<(), Error> {
        write.delete_table(KEYS)?;
        write_rows(write, saved)
    }
}

fn write_rows(write: &WriteTransaction, rows: &mut dyn BufRead) -> Result<(), Error> {
    let mut table = write.open_table(KEYS)?;
    let mut buffer = Vec::new();
    while !rows.fill_buf()?.is_empty() {
        let Row { revision, sequence, value } = read_row(rows, &mut buffer)?;
        match value {
            Some(value) => table.insert((revision, sequence), &*value)?,
            None => table.remove((revision, sequence))?,
        };
    }
    Ok(())
}

fn read_row(rows: &mut dyn BufRead, buffer: &mut Vec<u8>) -> io::Result<Row> {
    buffer.clear();
    // The length prefix is a varint.
    while buffer.last().is_none_or(|byte| byte & 0x80 != 0) {
        let mut byte = [0];
        rows.read_exact(&mut byte)?;
        buffer.extend(byte);
    }
    let len = prost::decode_length_delimiter(&buffer[..])?;
    rows.take(len as u64).read_to_end(buffer)?;
    Ok(Row::decode_length_delimited(&buffer[..])?)
}
