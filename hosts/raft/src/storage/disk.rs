//! The log on disk: two tables in the redb file of the leases.
//!
//! | key in `lessor.log` | value | since format |
//! |---|---|---|
//! | `format` | little-endian `u64`; 1 if missing | 1 |
//! | `member`, `voters-at` | little-endian `u64` | 1 |
//! | `base` | index and term of the last compacted entry | 1 |
//! | `hard-state`, `voters` | protobuf of raft-rs | 1 |
//! | `stores` | [`Stores`], postcard | 1 |
//! | `refused` | why the store must not rejoin its group | 1 |
//! | `state` | a snapshot that the leases may lack; format 2 reads it and writes none | 1 |
//! | `directory` | [`Directory`], postcard | 2 |
//! | `installing` | metadata of the snapshot that is being installed | 2 |

use std::sync::Arc;

use lessor::MemberId;
use lessor::backend::RedbBackend;
use protobuf::{CodedInputStream, Message};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, TableError,
    WriteTransaction,
};

use crate::RaftError;
use crate::codec::{to_postcard, to_protobuf};
use crate::directory::Directory;
use crate::identity::Stores;

const FORMAT: u64 = 2;
const META: TableDefinition<&str, &[u8]> = RedbBackend::LOG;
/// Runs of length-delimited entries, by the index of the first. A row overrides earlier rows from its index on.
const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("raft.entries");
/// Just under a power of two, to which redb rounds a row up. Compaction frees only whole rows.
const MAX_ROW_BYTES: usize = (256 << 10) - 256;

/// The log of one member.
#[derive(Clone)]
pub(crate) struct Store {
    database: Arc<Database>,
    member: MemberId,
}

/// The Raft configuration, and the index from which it holds.
#[derive(Clone, Default, Debug)]
pub(crate) struct Voters {
    pub(crate) at: u64,
    pub(crate) members: ConfState,
}

/// The content of a log.
pub(crate) struct Saved {
    pub(crate) member: MemberId,
    pub(crate) refused: Option<String>,
    pub(crate) base: (u64, u64),
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: HardState,
    pub(crate) voters: Voters,
    pub(crate) stores: Stores,
    pub(crate) directory: Directory,
    pub(crate) installing: Option<SnapshotMetadata>,
    pub(crate) inline_snapshot: Option<Snapshot>,
}

/// One atomic write to the log.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) voters: Option<Voters>,
    pub(crate) stores: Option<Stores>,
    pub(crate) directory: Option<Directory>,
    /// Compacts all entries up to this one.
    pub(crate) base: Option<(u64, u64)>,
    /// `Some(None)` deletes the key.
    pub(crate) installing: Option<Option<SnapshotMetadata>>,
    pub(crate) drops_inline_snapshot: bool,
    /// Drops all entries before appending.
    clears: bool,
    entries: Vec<Entry>,
}

impl Voters {
    pub(crate) fn of(snapshot: &SnapshotMetadata) -> Self {
        Self { at: snapshot.index, members: snapshot.get_conf_state().clone() }
    }

    /// Voters and learners.
    pub(crate) fn all(&self) -> impl Iterator<Item = u64> {
        self.members.voters.iter().chain(&self.members.learners).copied()
    }

    pub(crate) fn has(&self, member: u64) -> bool {
        self.all().any(|id| id == member)
    }

    pub(crate) fn votes(&self, member: u64) -> bool {
        self.members.voters.contains(&member)
    }
}

impl Batch {
    /// Appends entries, replacing those from the first one's index on.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        self.entries.truncate(self.entries.partition_point(|entry| entry.index < first));
        self.entries.extend(entries);
    }

    /// Restarts the log after a snapshot that the leases have.
    pub(crate) fn restore(&mut self, snapshot: &SnapshotMetadata) {
        self.base = Some((snapshot.index, snapshot.term));
        self.voters = Some(Voters::of(snapshot));
        self.installing = Some(None);
        self.entries.clear();
        self.clears = true;
    }
}

impl Store {
    pub(crate) fn new(database: Arc<Database>, member: MemberId) -> Self {
        Self { database, member }
    }

    /// `None` if the file has never been part of a group.
    pub(crate) fn load(&self) -> Result<Option<Saved>, RaftError> {
        match load(&self.database)? {
            Some(Saved { member, .. }) if member != self.member => {
                Err(RaftError::WrongMember { stored: member, configured: self.member })
            }
            Some(Saved { refused: Some(why), .. }) => Err(RaftError::Barred(why)),
            saved => Ok(saved),
        }
    }

    /// Bars the store from its group: reopened often enough, an old copy could pass for a newer one.
    pub(crate) fn bar(&self, why: &str) -> Result<(), RaftError> {
        commit(&self.database, |write| {
            write.open_table(META)?.insert("refused", why.as_bytes())?;
            Ok(())
        })
    }

    /// Returns when the batch is durable.
    pub(crate) fn save(&self, batch: &Batch) -> Result<(), RaftError> {
        commit(&self.database, |write| {
            self.write_meta(write, batch)?;
            write_entries(write, batch)
        })
    }

    fn write_meta(&self, write: &WriteTransaction, batch: &Batch) -> Result<(), redb::Error> {
        let number = |number: u64| Some(number.to_le_bytes().to_vec());
        let mut rows = Vec::new();
        // The first batch of every start has these, which also migrates format 1.
        if let Some(stores) = &batch.stores {
            rows.push(("format", number(FORMAT)));
            rows.push(("member", number(self.member.0)));
            rows.push(("stores", Some(to_postcard(stores))));
        }
        if let Some((index, term)) = batch.base {
            rows.push(("base", Some([index.to_le_bytes(), term.to_le_bytes()].concat())));
        }
        if let Some(hard_state) = &batch.hard_state {
            rows.push(("hard-state", Some(to_protobuf(hard_state))));
        }
        if let Some(voters) = &batch.voters {
            rows.push(("voters", Some(to_protobuf(&voters.members))));
            rows.push(("voters-at", number(voters.at)));
        }
        if let Some(directory) = &batch.directory {
            rows.push(("directory", Some(to_postcard(directory))));
        }
        if let Some(installing) = &batch.installing {
            rows.push(("installing", installing.as_ref().map(to_protobuf)));
        }
        if batch.drops_inline_snapshot {
            rows.push(("state", None));
        }
        // Most batches have only entries, and leave this table closed.
        for (key, value) in rows {
            let mut meta = write.open_table(META)?;
            match value {
                Some(value) => meta.insert(key, &*value)?,
                None => meta.remove(key)?,
            };
        }
        Ok(())
    }
}

fn write_entries(write: &WriteTransaction, batch: &Batch) -> Result<(), redb::Error> {
    if batch.clears {
        write.delete_table(ENTRIES)?;
    }
    let mut entries = write.open_table(ENTRIES)?;
    if let Some((index, _)) = batch.base {
        // The next entry may share a row with compacted ones.
        let row = entries.range(..=index + 1)?.next_back().transpose()?;
        if let Some(first) = row.map(|(first, _)| first.value()) {
            entries.retain_in(..first, |_, _| false)?;
        }
    }
    let Some(mut first) = batch.entries.first().map(|entry| entry.index) else { return Ok(()) };
    entries.retain_in(first.., |_, _| false)?;
    let mut row = Vec::new();
    for entry in &batch.entries {
        if !row.is_empty() && row.len() + entry.data.len() > MAX_ROW_BYTES {
            entries.insert(first, &*row)?;
            row.clear();
            first = entry.index;
        }
        entry.write_length_delimited_to_vec(&mut row).expect("writing to a Vec cannot fail");
    }
    entries.insert(first, &*row)?;
    Ok(())
}

/// Commits durably and in two phases, as the lease store does: a commit that does not verify is then corrupt, never
/// merely torn. Every write of this crate goes through here.
pub(crate) fn commit(
    database: &Database,
    work: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
) -> Result<(), RaftError> {
    let transact = || {
        let mut write = database.begin_write()?;
        write.set_durability(Durability::Immediate)?;
        write.set_two_phase_commit(true);
        write.set_quick_repair(false);
        work(&write)?;
        Ok(write.commit()?)
    };
    transact().map_err(RaftError::storage)
}

/// Reads the log of any member.
pub(crate) fn load(database: &Database) -> Result<Option<Saved>, RaftError> {
    let read = database.begin_read().map_err(failed)?;
    let meta = match read.open_table(META) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        meta => meta.map_err(failed)?,
    };
    let format = optional(&meta, "format", number)?.unwrap_or(1);
    if format > FORMAT {
        return Err(RaftError::Unsupported(format!(
            "Raft log format {format}, only up to {FORMAT}"
        )));
    }
    let base = required(&meta, "base", |bytes| {
        let (index, term) = bytes.split_at_checked(8)?;
        number(index).zip(number(term))
    })?;
    Ok(Some(Saved {
        member: MemberId(required(&meta, "member", number)?),
        refused: optional(&meta, "refused", |why| Some(String::from_utf8_lossy(why).into()))?,
        base,
        entries: read_entries(&read.open_table(ENTRIES).map_err(failed)?, base.0)?,
        hard_state: required(&meta, "hard-state", message)?,
        voters: Voters {
            at: required(&meta, "voters-at", number)?,
            members: required(&meta, "voters", message)?,
        },
        stores: required(&meta, "stores", record)?,
        directory: optional(&meta, "directory", record)?.unwrap_or_default(),
        installing: optional(&meta, "installing", message)?,
        inline_snapshot: optional(&meta, "state", message)?,
    }))
}

fn read_entries(
    table: &redb::ReadOnlyTable<u64, &[u8]>,
    base: u64,
) -> Result<Vec<Entry>, RaftError> {
    let mut entries: Vec<Entry> = Vec::new();
    for row in table.iter().map_err(failed)? {
        let (first, row) = row.map_err(failed)?;
        let (first, mut row) = (first.value(), CodedInputStream::from_bytes(row.value()));
        let corrupt = |error| RaftError::Corrupt(format!("entries from #{first}: {error}"));
        entries.truncate(entries.partition_point(|entry| entry.index < first));
        while !row.eof().map_err(corrupt)? {
            let entry: Entry = row.read_message().map_err(corrupt)?;
            let next = base + entries.len() as u64 + 1;
            if entry.index > next {
                return Err(RaftError::Corrupt(format!("entry #{next} is missing")));
            }
            // The first row may begin with compacted entries.
            if entry.index == next {
                entries.push(entry);
            }
        }
    }
    Ok(entries)
}

/// Deletes the log of any member.
pub(crate) fn delete(database: &Database) -> Result<(), RaftError> {
    commit(database, |write| {
        write.delete_table(META)?;
        write.delete_table(ENTRIES)?;
        Ok(())
    })
}

type Meta = redb::ReadOnlyTable<&'static str, &'static [u8]>;

fn optional<T>(
    meta: &Meta,
    key: &str,
    decode: fn(&[u8]) -> Option<T>,
) -> Result<Option<T>, RaftError> {
    let Some(value) = meta.get(key).map_err(failed)? else { return Ok(None) };
    decode(value.value())
        .map(Some)
        .ok_or_else(|| RaftError::Corrupt(format!("`{key}` is malformed")))
}

fn required<T>(meta: &Meta, key: &str, decode: fn(&[u8]) -> Option<T>) -> Result<T, RaftError> {
    optional(meta, key, decode)?.ok_or_else(|| RaftError::Corrupt(format!("`{key}` is missing")))
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

fn message<T: Message>(bytes: &[u8]) -> Option<T> {
    T::parse_from_bytes(bytes).ok()
}

fn record<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}

pub(crate) fn failed(error: impl Into<redb::Error>) -> RaftError {
    RaftError::storage(error.into())
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};
    use redb::backends::InMemoryBackend;

    use super::*;

    #[test]
    fn what_is_loaded_was_saved_last_and_is_not_gone() {
        let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
        let store = Store::new(Arc::new(database), MemberId(1));
        let (hard_state, voters) = (Some(HardState::default()), Some(Voters::default()));
        let stores = Some(Stores::default());
        let first = Batch { hard_state, voters, stores, base: Some((0, 0)), ..Batch::default() };
        store.save(&first).unwrap();
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut below = |end: u64| random.next_u64() % end;
        let (mut base, mut log) = (0, Vec::new());
        for term in 1..1000 {
            let mut batch = Batch::default();
            let end = base + log.len() as u64;
            if below(3) == 0 {
                let gone = below(end - base + 1);
                base += gone;
                log.drain(..usize::try_from(gone).unwrap());
                batch.base = Some((base, 0));
            }
            if below(4) > 0 {
                let first = end + 1 - below(end - base + 1);
                log.retain(|entry: &Entry| entry.index < first);
                for index in first..=first + below(4) {
                    let entry = Entry { index, term, ..Entry::default() };
                    log.push(entry.clone());
                    batch.append(vec![entry]);
                }
            }
            store.save(&batch).unwrap();
            assert_eq!(store.load().unwrap().unwrap().entries, log, "after {term} batches");
        }
    }
}
