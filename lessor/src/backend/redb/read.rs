//! Reading and validating a store.

use std::path::Path;

use redb::{
    Database, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError,
    TableHandle,
};

use super::error::{corrupt, foreign, redb_error};
use super::tables::{FORMAT, ITEMS, LEASES, LOG, META, NONE};
use crate::backend::error::BackendError;
use crate::backend::store::Stored;
use crate::{Digest, Item, LeaseId, LeaseRecord, LogIndex, Snapshot, Ttl};

/// Reads and validates everything.
pub(super) fn read(database: &Database, path: &Path) -> Result<Stored, BackendError> {
    let failed = |error| redb_error(path, "read", redb::Error::from(error));
    let read = begin_read(database, path)?;
    let Meta { applied, digest, id_salt } = read_meta(&read, path)?;
    let mut computed = Digest::default();
    let mut snapshot = Snapshot::default();
    for row in open_table(&read, LEASES, path)?.iter().map_err(failed)? {
        let (id, value) = row.map_err(failed)?;
        let id = id.value();
        let (ttl, remaining) = value.value();
        let record = lease_record(id, ttl, remaining)
            .map_err(|what| corrupt(path, format!("{}, key {id}: {what}", LEASES.name())))?;
        computed.add_lease(&record);
        snapshot.leases.push(record);
    }
    for row in open_table(&read, ITEMS, path)?.iter().map_err(failed)? {
        let (key, holder) = row.map_err(failed)?;
        let item = Item::new(key.value());
        let number = holder.value();
        let holder = LeaseId::new(number)
            .filter(|id| snapshot.leases.binary_search_by_key(id, |record| record.id).is_ok());
        let Some(holder) = holder else {
            let what =
                format!("{}, key \"{item}\": its lease {number} does not exist", ITEMS.name());
            return Err(corrupt(path, what));
        };
        computed.add_item(&item, holder);
        snapshot.items.push((item, holder));
    }
    if computed != digest {
        let what = format!(
            "{}, key \"digest\": {digest} is stored, but the leases and items give {computed}",
            META.name()
        );
        return Err(corrupt(path, what));
    }
    Ok(Stored { applied, digest, id_salt: id_salt.unwrap_or_default(), snapshot })
}

/// Whether the log of the leases is in the same file.
pub(super) fn has_log(read: &ReadTransaction, path: &Path) -> Result<bool, BackendError> {
    match read.open_table(LOG) {
        Ok(_) => Ok(true),
        Err(TableError::TableDoesNotExist(_)) => Ok(false),
        Err(error) => Err(redb_error(path, "read", error)),
    }
}

pub(super) struct Meta {
    pub(super) applied: LogIndex,
    pub(super) digest: Digest,
    /// The salt for lease IDs, which is optional in the file format.
    pub(super) id_salt: Option<u64>,
}

pub(super) fn read_meta(read: &ReadTransaction, path: &Path) -> Result<Meta, BackendError> {
    let table = match read.open_table(META) {
        Ok(table) => table,
        Err(TableError::TableDoesNotExist(_)) => {
            return Err(foreign(path, "a redb file without the table lessor.meta"));
        }
        Err(error) => return Err(redb_error(path, "read", error)),
    };
    let number = |key| match table.get(key) {
        Ok(Some(value)) => Ok(value.value()),
        Ok(None) => Err(corrupt(path, format!("{}, key \"{key}\": missing", META.name()))),
        Err(error) => Err(redb_error(path, "read", error)),
    };
    match number("format")? {
        1..=FORMAT => {}
        0 => {
            return Err(corrupt(
                path,
                format!("{}, key \"format\": invalid format 0", META.name()),
            ));
        }
        found => {
            return Err(BackendError::Newer { path: path.into(), found, supported: FORMAT });
        }
    }
    let id_salt = table.get("id_salt").map_err(|error| redb_error(path, "read", error))?;
    Ok(Meta {
        applied: LogIndex(number("applied")?),
        digest: Digest::from_u64(number("digest")?),
        id_salt: id_salt.map(|value| value.value()),
    })
}

pub(super) fn lease_record(id: i64, ttl: u64, remaining: u64) -> Result<LeaseRecord, String> {
    let id = LeaseId::new(id).ok_or("invalid lease ID 0")?;
    let max = Ttl::MAX.as_millis();
    if ttl == 0 || ttl > max {
        return Err(format!("TTL of {ttl} ms is outside 1..={max}"));
    }
    let stored = (remaining != NONE).then(|| Ttl::from_millis(remaining));
    let record = LeaseRecord { id, ttl: Ttl::from_millis(ttl), remaining: stored };
    if remaining == 0 || record.checkpoint() > Some(record.ttl) {
        return Err(format!("remaining TTL of {remaining} ms is outside 1..={ttl}"));
    }
    Ok(record)
}

pub(super) fn begin_read(
    database: &Database,
    path: &Path,
) -> Result<ReadTransaction, BackendError> {
    database.begin_read().map_err(|error| redb_error(path, "read", error))
}

pub(super) fn open_table<K: redb::Key + 'static, V: redb::Value + 'static>(
    read: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
    path: &Path,
) -> Result<redb::ReadOnlyTable<K, V>, BackendError> {
    read.open_table(table).map_err(|error| redb_error(path, "read", error))
}
