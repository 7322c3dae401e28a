//! Changes to a store's rows through redb. Unlike flipped bits they leave its checksums valid, so only the engine's own
//! validation can reject them.

use lessor::backend::RedbBackend;
use redb::{Builder, TableDefinition, WriteTransaction};

use super::disk::FaultyDisk;
use crate::scenario::Edit;
use crate::scenario::operation::LogEdit;

/// The tables of lease store format 1.
const META: TableDefinition<&str, u64> = TableDefinition::new("lessor.meta");
const LEASES: TableDefinition<i64, (u64, u64)> = TableDefinition::new("lessor.leases");
const ITEMS: TableDefinition<&[u8], i64> = TableDefinition::new("lessor.items");
/// A table of Raft log format 2.
const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("raft.entries");
const NO_CHECKPOINT: u64 = u64::MAX;
/// A lease ID that scenarios are unlikely to grant. The edits are invalid even if one does.
const LEASE: i64 = i64::MAX - 1;

impl Edit {
    /// Edits the store on a disk that is not mounted. Returns false if the disk has no complete store.
    pub(crate) fn apply(self, disk: &FaultyDisk) -> bool {
        edit(disk, |write| self.write(write))
    }

    fn write(self, write: &WriteTransaction) -> Result<(), redb::Error> {
        let put_lease = |id, ttl, remaining| -> Result<(), redb::Error> {
            write.open_table(LEASES)?.insert(id, (ttl, remaining))?;
            Ok(())
        };
        match self {
            Self::NewerFormat => drop(write.open_table(META)?.insert("format", u64::MAX)?),
            Self::ZeroFormat => drop(write.open_table(META)?.insert("format", 0)?),
            Self::MissingIndex => drop(write.open_table(META)?.remove("applied")?),
            Self::MissingMeta => drop(write.delete_table(META)?),
            Self::MissingTable => drop(write.delete_table(ITEMS)?),
            Self::ZeroId => put_lease(0, 1_000, NO_CHECKPOINT)?,
            Self::ZeroTtl => put_lease(LEASE, 0, NO_CHECKPOINT)?,
            Self::LongCheckpoint => put_lease(LEASE, 1_000, 1_001)?,
            Self::ExtraLease => put_lease(LEASE, 1_234_567, 7_654)?,
            Self::OrphanItem => drop(write.open_table(ITEMS)?.insert(&b"orphan"[..], 0)?),
        }
        Ok(())
    }
}

impl LogEdit {
    /// Edits the Raft log in the store, like [`Edit::apply`].
    pub(crate) fn apply(self, disk: &FaultyDisk) -> bool {
        edit(disk, |write| {
            let mut meta = write.open_table(RedbBackend::LOG)?;
            match self {
                Self::NewerFormat => drop(meta.insert("format", &[0xff; 8][..])?),
                Self::MissingVote => drop(meta.remove("hard-state")?),
                Self::MalformedIndex => drop(meta.insert("voters-at", &[1][..])?),
                Self::MalformedEntry => {
                    drop(write.open_table(ENTRIES)?.insert(u64::MAX, &[0xff][..])?);
                }
                Self::MissingTable => drop(write.delete_table(ENTRIES)?),
            }
            Ok(())
        })
    }
}

fn edit(
    disk: &FaultyDisk,
    change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
) -> bool {
    // Edit a copy, since the disk itself may be full or have an armed fuse.
    let content = disk.copy();
    let copy = FaultyDisk::new();
    copy.put_back(&content);
    let commit = || -> Result<bool, redb::Error> {
        let database = Builder::new().create_with_backend(copy.mount())?;
        let write = database.begin_write()?;
        if write.list_tables()?.next().is_none() {
            return Ok(false);
        }
        change(&write)?;
        write.commit()?;
        Ok(true)
    };
    let is_edited = !content.is_empty() && commit().unwrap_or(false);
    if is_edited {
        disk.put_back(&copy.copy());
    }
    is_edited
}
