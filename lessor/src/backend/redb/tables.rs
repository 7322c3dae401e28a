//! The tables of a store, and the transactions that write to them.

use std::fmt;
use std::path::Path;

use redb::{Database, Durability, ReadableTable, Table, TableDefinition, WriteTransaction};

use super::error::{redb_error, replaced};
use crate::backend::error::BackendError;
use crate::{Change, Digest, LeaseRecord, LogIndex, Ttl, Write};

/// The newest format. It adds retired leases, and a store stays in format 1 until it gets one.
pub(super) const FORMAT: u64 = 2;
/// Keys: `format`, `applied`, `digest`, and optionally `id_salt`, `recovered_at` and `recovery_waited`. Every future
/// format must keep `format` here.
pub(super) const META: TableDefinition<&str, u64> = TableDefinition::new("lessor.meta");
/// Maps a lease ID to its TTL and the time that remained at the last checkpoint, both in milliseconds.
pub(super) const LEASES: TableDefinition<i64, (u64, u64)> = TableDefinition::new("lessor.leases");
/// Maps an item's key to the lease that holds the item.
pub(super) const ITEMS: TableDefinition<&[u8], i64> = TableDefinition::new("lessor.items");
/// Reserved for a log in the same file.
pub(super) const LOG: TableDefinition<&str, &[u8]> = TableDefinition::new("lessor.log");
/// The remaining TTL of a lease without a checkpoint. No valid TTL is that long.
pub(super) const NONE: u64 = u64::MAX;

/// The lease and item tables of a write transaction. Opened lazily, since an open costs as much as
/// several rows.
pub(super) struct Tables<'t> {
    write: &'t WriteTransaction,
    leases: Option<Table<'t, i64, (u64, u64)>>,
    items: Option<Table<'t, &'static [u8], i64>>,
}

impl<'t> Tables<'t> {
    pub(super) fn of(write: &'t WriteTransaction) -> Self {
        Self { write, leases: None, items: None }
    }

    /// Closes the tables until their next use, so that the host can use the transaction freely.
    pub(super) fn close(&mut self) {
        self.leases = None;
        self.items = None;
    }

    fn leases(&mut self) -> Result<&mut Table<'t, i64, (u64, u64)>, redb::TableError> {
        match &mut self.leases {
            Some(leases) => Ok(leases),
            none => Ok(none.insert(self.write.open_table(LEASES)?)),
        }
    }

    fn items(&mut self) -> Result<&mut Table<'t, &'static [u8], i64>, redb::TableError> {
        match &mut self.items {
            Some(items) => Ok(items),
            none => Ok(none.insert(self.write.open_table(ITEMS)?)),
        }
    }

    pub(super) fn clear(&mut self) -> Result<(), redb::Error> {
        self.leases()?.retain(|_, _| false)?;
        Ok(self.items()?.retain(|_, _| false)?)
    }

    pub(super) fn apply(&mut self, change: &Change) -> Result<(), redb::Error> {
        match change {
            // `lessor.meta` has it.
            Change::Write(Write::PutLease(row)) if row.is_announcement() => {}
            Change::Write(Write::PutLease(LeaseRecord { id, ttl, remaining })) => {
                let remaining = remaining.map_or(NONE, Ttl::as_millis);
                self.leases()?.insert(id.get(), (ttl.as_millis(), remaining))?;
            }
            Change::Write(Write::DeleteLease(id)) => {
                self.leases()?.remove(id.get())?;
            }
            Change::Write(Write::PutItem(item, id)) => {
                self.items()?.insert(item.key(), id.get())?;
            }
            Change::Write(Write::DeleteItem(item)) => {
                self.items()?.remove(item.key())?;
            }
            Change::RangeDelete(delete) => {
                for item in &delete.items {
                    self.items()?.remove(item.key())?;
                }
            }
            // These affect only the host's tables.
            Change::Host(..) | Change::HostState(_) => {}
        }
        Ok(())
    }
}

/// Begins a write transaction with this backend's settings.
pub(super) fn begin_write(
    database: &Database,
    path: &Path,
    durability: Durability,
) -> Result<WriteTransaction, BackendError> {
    let failed = |error: redb::Error| redb_error(path, "write", error);
    let mut write = database.begin_write().map_err(|error| failed(error.into()))?;
    write.set_durability(durability).map_err(|error| failed(error.into()))?;
    // A one-phase commit also survives a power loss, but cannot tell a torn, unacknowledged commit
    // from a corrupt, acknowledged one: redb silently rolls back both. With two phases the pages
    // are durable before one byte commits them, so a bad checksum means corruption. That costs a
    // second fsync. A flip of the commit bit itself after a crash stays undetected, because redb
    // has no checksum for it.
    write.set_two_phase_commit(true);
    // Quick repair would write the allocator state with every commit to skip the scan after a
    // crash. We want that scan: it verifies all checksums.
    write.set_quick_repair(false);
    Ok(write)
}

/// Creates the tables of an empty store.
pub(super) fn initialize(database: &Database, id_salt: Option<u64>) -> Result<(), redb::Error> {
    let mut write = database.begin_write()?;
    write.set_durability(Durability::Immediate)?;
    write.set_two_phase_commit(true);
    write.open_table(LEASES)?;
    write.open_table(ITEMS)?;
    let mut meta = write.open_table(META)?;
    meta.insert("format", 1)?;
    write_meta(&mut meta, LogIndex::default(), Digest::default(), id_salt)?;
    drop(meta);
    write.commit()?;
    Ok(())
}

pub(super) type MetaTable<'t> = Table<'t, &'static str, u64>;

/// Checks that the applied index and the digest are those of the last commit.
pub(super) fn check_meta(
    meta: &MetaTable<'_>,
    path: &Path,
    applied: LogIndex,
    digest: Digest,
) -> Result<(), BackendError> {
    let found = meta_of(meta).map_err(|error| redb_error(path, "write", error))?;
    if found == (Some(applied), Some(digest)) {
        return Ok(());
    }
    let found =
        format!("found applied index {}, digest {}", or_missing(found.0), or_missing(found.1));
    let was = format!("{applied} with {digest} was committed last");
    let host = "has the host restored a savepoint, or written to a table `lessor.*`?";
    Err(replaced(path, format!("{found}, but {was}; {host}")))
}

pub(super) fn or_missing(number: Option<impl fmt::Display>) -> String {
    number.map_or_else(|| "missing".into(), |number| number.to_string())
}

pub(super) fn meta_of(
    meta: &MetaTable<'_>,
) -> Result<(Option<LogIndex>, Option<Digest>), redb::StorageError> {
    let applied = meta.get("applied")?.map(|value| LogIndex(value.value()));
    let digest = meta.get("digest")?.map(|value| Digest::from_u64(value.value()));
    Ok((applied, digest))
}

pub(super) fn write_meta(
    meta: &mut MetaTable<'_>,
    applied: LogIndex,
    digest: Digest,
    id_salt: Option<u64>,
) -> Result<(), redb::StorageError> {
    meta.insert("applied", applied.0)?;
    meta.insert("digest", digest.as_u64())?;
    if let Some(id_salt) = id_salt {
        meta.insert("id_salt", id_salt)?;
    }
    Ok(())
}

pub(super) fn raise_format(
    meta: &mut MetaTable<'_>,
    changes: &[Change],
) -> Result<(), redb::StorageError> {
    let retires = |it: &Change| matches!(it, Change::Write(Write::PutLease(it)) if it.is_retired());
    if changes.iter().any(retires) {
        meta.insert("format", FORMAT)?;
    }
    Ok(())
}
