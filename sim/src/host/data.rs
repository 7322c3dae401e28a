//! The simulated host's data in redb. Its commands change the data in the same transactions as the leases.

use lessor::backend::{HostTables, RedbBackend};
use lessor::{HostCommand, LogIndex};
use redb::{ReadTransaction, ReadableTable, TableDefinition, TableError, WriteTransaction};

use crate::model::HostData;

/// One row, with all of the data.
const DATA: TableDefinition<(), &[u8]> = TableDefinition::new("host.data");

struct Data;

/// Makes a store execute the simulated host's commands.
pub(super) fn in_store(store: RedbBackend) -> RedbBackend {
    store.host_tables(Data).range_deleter(|write, delete| {
        let deleted = change(write, |data| data.delete(&delete.items));
        deleted.map_err(|error| error.to_string())
    })
}

fn change<T>(
    write: &WriteTransaction,
    work: impl FnOnce(&mut HostData) -> T,
) -> Result<T, redb::Error> {
    let mut table = write.open_table(DATA)?;
    let mut data =
        table.get(())?.and_then(|bytes| HostData::decode(bytes.value())).unwrap_or_default();
    let done = work(&mut data);
    table.insert((), &*data.encode())?;
    Ok(done)
}

impl HostTables for Data {
    fn apply(
        &mut self,
        write: &WriteTransaction,
        _: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error> {
        change(write, |data| data.apply(command))
    }

    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
        match read.open_table(DATA) {
            Ok(table) => Ok(table.get(())?.map_or(Vec::new(), |bytes| bytes.value().to_vec())),
            Err(TableError::TableDoesNotExist(_)) => Ok(Vec::new()),
            Err(error) => Err(error.into()),
        }
    }

    fn restore(&mut self, write: &WriteTransaction, saved: &[u8]) -> Result<(), redb::Error> {
        write.open_table(DATA)?.insert((), saved)?;
        Ok(())
    }
}
