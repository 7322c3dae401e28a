//! A table with a single row: a format number, and then a record in postcard.

use redb::{Database, ReadableDatabase as _, TableDefinition, TableError, WriteTransaction};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::disk::failed;
use crate::RaftError;
use crate::codec::to_postcard;

pub(super) struct Row {
    pub(super) table: &'static str,
    pub(super) format: u8,
}

impl Row {
    pub(super) fn load<T: DeserializeOwned>(
        &self,
        database: &Database,
    ) -> Result<Option<T>, RaftError> {
        let table = match database.begin_read().map_err(failed)?.open_table(self.definition()) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(None),
            table => table.map_err(failed)?,
        };
        table.get(()).map_err(failed)?.map(|row| self.decode(row.value())).transpose()
    }

    pub(super) fn save(
        &self,
        write: &WriteTransaction,
        record: &impl Serialize,
    ) -> Result<(), redb::Error> {
        write.open_table(self.definition())?.insert((), &*to_postcard(&(self.format, record)))?;
        Ok(())
    }

    pub(super) fn delete(&self, write: &WriteTransaction) -> Result<(), redb::Error> {
        write.delete_table(self.definition())?;
        Ok(())
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, row: &[u8]) -> Result<T, RaftError> {
        let Self { table, format } = *self;
        if let Some(newer) = row.first().filter(|stored| **stored > format) {
            return Err(RaftError::Unsupported(format!(
                "`{table}` format {newer}, only up to {format}"
            )));
        }
        let record = row.strip_prefix(&[format]).and_then(|rest| postcard::from_bytes(rest).ok());
        record.ok_or_else(|| RaftError::Corrupt(format!("`{table}` is malformed")))
    }

    fn definition(&self) -> TableDefinition<'static, (), &'static [u8]> {
        TableDefinition::new(self.table)
    }
}
