//! The log on disk: two tables in the redb file of the leases, and the [journal](super::journal) with its newest entries.
//!
//! | key in `lessor.log` | value | since format |
//! |---|---|---|
//! | `format` | little-endian `u64`; 1 if missing | 1 |
//! | `member`, `voters-at` | little-endian `u64` | 1 |
//! | `base` | index and term of the last compacted entry | 1 |
//! | `hard-state`, `voters` | protobuf of raft-rs | 1 |
//! | `stores` | [`Stores`], postcard | 1 |
//! | `refused` | why the store must not rejoin its group, until the operator resumes it | 1 |
//! | `bar` | the [code](super::bar) of `refused`, with a format of its own | 3 |
//! | `state` | a snapshot that the leases may lack; later formats read it and write none | 1 |
//! | `directory` | [`Directory`], postcard | 2 |
//! | `installing` | metadata of the snapshot that is being installed | 2 |
//! | `journal` | [`Label`], postcard; missing if the tables have all entries | 3 |

use std::io;
use std::time::Duration;

use lessor::backend::RedbBackend;
use lessor::{LogIndex, MemberId};
use protobuf::{CodedInputStream, Message};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use redb::{
    Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, TableError,
    WriteTransaction,
};

use super::journal::{self, Label, ReadError};
use super::journal_file::JournalFile;
use super::origin::Origin;
use super::ranks::Ranks;
use super::waited;
use crate::RaftError;
use crate::bar::{Bar, BarCause};
use crate::codec::{to_postcard, to_protobuf};
use crate::directory::Directory;
use crate::identity::Stores;
use crate::knobs;
use crate::lineage::Lineage;

const FORMAT: u64 = 3;
const META: TableDefinition<&str, &[u8]> = RedbBackend::LOG;
/// Runs of length-delimited entries, by the index of the first. A row overrides earlier rows from its index on.
const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("raft.entries");

/// The Raft configuration, and the index from which it holds.
#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Voters {
    pub(crate) at: u64,
    pub(crate) members: ConfState,
}

/// The content of a log.
pub(crate) struct Saved {
    pub(crate) member: MemberId,
    pub(crate) refused: Option<Bar>,
    pub(crate) base: (u64, u64),
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: HardState,
    pub(crate) voters: Voters,
    pub(crate) stores: Stores,
    pub(crate) directory: Directory,
    pub(crate) installing: Option<SnapshotMetadata>,
    pub(crate) inline_snapshot: Option<Snapshot>,
    /// The last of `entries`, which only the journal has; `None` if the store has no journal.
    pub(crate) journalled: Option<Batch>,
}

/// One atomic write to the log.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) voters: Option<Voters>,
    pub(crate) stores: Option<Stores>,
    pub(crate) directory: Option<Directory>,
    pub(crate) lineage: Option<Lineage>,
    pub(crate) ranks: Option<Ranks>,
    /// The time waited for lock holders. `Some(None)` ends the wait.
    pub(crate) waited: Option<Option<Duration>>,
    /// Compacts all entries up to this one.
    pub(crate) base: Option<(u64, u64)>,
    /// `Some(None)` deletes the key.
    pub(crate) installing: Option<Option<SnapshotMetadata>>,
    pub(crate) drops_inline_snapshot: bool,
    /// Nothing depends on this batch, so the store may skip it.
    pub(crate) is_optional: bool,
    /// Drops all entries before appending.
    pub(super) clears: bool,
    pub(super) entries: Vec<Entry>,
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

    /// Prepends the entries of an earlier batch, which must hold nothing else.
    pub(crate) fn after(mut self, earlier: Self) -> Self {
        if !self.clears {
            let own = std::mem::replace(&mut self.entries, earlier.entries);
            self.append(own);
        }
        self
    }

    /// Returns the batch's journal record, if it has only entries. A no-op bypasses the journal: a leader appends one
    /// to test the disks, and that test must include the store and its write lock.
    pub(crate) fn record(&self) -> Option<Vec<u8>> {
        let Self {
            hard_state: None,
            voters: None,
            stores: None,
            directory: None,
            lineage: None,
            ranks: None,
            waited: None,
            is_optional: _,
            base: None,
            installing: None,
            drops_inline_snapshot: false,
            clears: false,
            entries,
        } = self
        else {
            return None;
        };
        let mut record = Vec::new();
        for entry in entries {
            if entry.data.is_empty()
                || record.len() + entry.data.len() > knobs::MAX_RECORD_BYTES.get()
            {
                return None;
            }
            encode(entry, &mut record);
        }
        Some(record).filter(|record| !record.is_empty())
    }

    /// Restarts the log after a snapshot that the lease store has.
    pub(crate) fn restore(&mut self, snapshot: &SnapshotMetadata) {
        self.base = Some((snapshot.index, snapshot.term));
        self.voters = Some(Voters::of(snapshot));
        self.installing = Some(None);
        self.entries.clear();
        self.clears = true;
    }
}

/// Marks the store as barred from its group.
pub(crate) fn bar(database: &Database, bar: &Bar) -> Result<(), RaftError> {
    let (text, code) = super::bar::encode(bar);
    commit(database, |write| {
        let mut meta = write.open_table(META)?;
        meta.insert("refused", text.as_bytes())?;
        meta.insert("bar", &*code)?;
        Ok(())
    })
}

fn read_bar(meta: &Meta) -> Result<Option<Bar>, RaftError> {
    let Some(text) = optional(meta, "refused", text)? else { return Ok(None) };
    let code = optional(meta, "bar", |bytes| Some(bytes.to_vec()))?;
    super::bar::decode(&text, code.as_deref()).map(Some)
}

/// Lifts a bar, and makes the store newer than any copy of it. Returns whether there was one.
pub(crate) fn lift_bar(database: &Database, was_rehearsal: bool) -> Result<bool, RaftError> {
    let Some(meta) = open_meta(database)? else { return Ok(false) };
    let Some(bar) = read_bar(&meta)? else { return Ok(false) };
    if bar.cause == BarCause::HalfLeft || bar.cause == BarCause::Superseded && !was_rehearsal {
        return Err(RaftError::Barred(bar));
    }
    let mut stores: Stores = required(&meta, "stores", record)?;
    let member = required(&meta, "member", number)?;
    stores.outdate_copies(member);
    let others = stores.by_member.keys().copied().filter(|other| *other != member);
    let own = stores.by_member.get(&member).copied().unwrap_or_default();
    let ranks = Ranks::resumed(own, others);
    commit(database, |write| {
        let mut meta = write.open_table(META)?;
        meta.remove("refused")?;
        meta.remove("bar")?;
        meta.insert("stores", &*to_postcard(&stores))?;
        // The other cluster may have served until now.
        if matches!(bar.cause, BarCause::StillServing | BarCause::Superseded | BarCause::Diverged) {
            waited::save(write, Some(Duration::ZERO))?;
        }
        ranks.save(write)
    })?;
    Ok(true)
}

/// Returns when the batch is durable, with the label of the journal that will hold the entries after it.
pub(crate) fn save(
    database: &Database,
    member: MemberId,
    batch: &Batch,
    journal: Option<Label>,
) -> Result<(), RaftError> {
    commit(database, |write| {
        write_meta(write, member, batch, journal)?;
        batch.lineage.iter().try_for_each(|lineage| lineage.save(write))?;
        batch.ranks.iter().try_for_each(|ranks| ranks.save(write))?;
        batch.waited.iter().try_for_each(|time| waited::save(write, *time))?;
        write_entries(write, batch)
    })
}

fn write_meta(
    write: &WriteTransaction,
    member: MemberId,
    batch: &Batch,
    journal: Option<Label>,
) -> Result<(), redb::Error> {
    let number = |number: u64| Some(number.to_le_bytes().to_vec());
    let mut rows = vec![("journal", journal.as_ref().map(to_postcard))];
    // The first batch of every start has these, which also migrates older formats.
    if let Some(stores) = &batch.stores {
        rows.push(("format", number(FORMAT)));
        rows.push(("member", number(member.0)));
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
    let mut meta = write.open_table(META)?;
    for (key, value) in rows {
        match value {
            Some(value) => meta.insert(key, &*value)?,
            None => meta.remove(key)?,
        };
    }
    Ok(())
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
        if !row.is_empty() && row.len() + entry.data.len() > knobs::MAX_ROW_BYTES.get() {
            entries.insert(first, &*row)?;
            row.clear();
            first = entry.index;
        }
        encode(entry, &mut row);
    }
    entries.insert(first, &*row)?;
    Ok(())
}

fn encode(entry: &Entry, run: &mut Vec<u8>) {
    entry.write_length_delimited_to_vec(run).expect("writing to a Vec cannot fail");
}

/// Commits durably and in two phases, as the lease store does: a commit that does not verify is then corrupt, never
/// merely torn. Every transaction of this crate goes through here.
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
pub(crate) fn load(
    database: &Database,
    journal: Option<&dyn JournalFile>,
) -> Result<Option<Saved>, RaftError> {
    load_with(database, journal, &mut Err)
}

/// Like [`load`]. If `on_damage` accepts a [`RaftError::Journal`], the log ends before the damage.
pub(crate) fn load_with(
    database: &Database,
    journal: Option<&dyn JournalFile>,
    on_damage: &mut dyn FnMut(RaftError) -> Result<(), RaftError>,
) -> Result<Option<Saved>, RaftError> {
    let Some(meta) = open_meta(database)? else { return Ok(None) };
    let base = required(&meta, "base", |bytes| {
        let (index, term) = bytes.split_at_checked(8)?;
        number(index).zip(number(term))
    })?;
    let read = database.begin_read().map_err(failed)?;
    let mut entries = read_rows(&read.open_table(ENTRIES).map_err(failed)?, base.0)?;
    let label = optional(&meta, "journal", record)?;
    let journalled = label.map(|label| read_journal(journal, label, on_damage)).transpose()?;
    if let Some(journalled) = &journalled {
        extend(&mut entries, base.0, journalled.entries.clone())?;
    }
    Ok(Some(Saved {
        member: MemberId(required(&meta, "member", number)?),
        refused: read_bar(&meta)?,
        base,
        entries,
        hard_state: required(&meta, "hard-state", message)?,
        voters: Voters {
            at: required(&meta, "voters-at", number)?,
            members: required(&meta, "voters", message)?,
        },
        stores: required(&meta, "stores", record)?,
        directory: optional(&meta, "directory", record)?.unwrap_or_default(),
        installing: optional(&meta, "installing", message)?,
        inline_snapshot: optional(&meta, "state", message)?,
        journalled,
    }))
}

/// How many starts of `member` a store has saved, or `None` if it has no readable log.
pub fn saved_starts(database: &Database, member: MemberId) -> Option<u32> {
    Some(saved_stores(database).ok()??.starts_of(member.0))
}

/// Returns `None` if the store has no log.
pub(crate) fn saved_stores(database: &Database) -> Result<Option<Stores>, RaftError> {
    open_meta(database)?.map(|meta| required(&meta, "stores", record)).transpose()
}

/// Returns `None` if the store has no log.
fn open_meta(database: &Database) -> Result<Option<Meta>, RaftError> {
    let meta = match database.begin_read().map_err(failed)?.open_table(META) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        meta => meta.map_err(failed)?,
    };
    let format = optional(&meta, "format", number)?.unwrap_or(1);
    if format > FORMAT {
        return Err(RaftError::Unsupported(format!(
            "Raft log format {format}, only up to {FORMAT}"
        )));
    }
    Ok(Some(meta))
}

fn read_rows(table: &redb::ReadOnlyTable<u64, &[u8]>, base: u64) -> Result<Vec<Entry>, RaftError> {
    let mut entries = Vec::new();
    for row in table.iter().map_err(failed)? {
        let (first, row) = row.map_err(failed)?;
        let corrupt =
            |error| RaftError::Corrupt(format!("entries from #{}: {error}", first.value()));
        extend(&mut entries, base, decode(row.value()).map_err(corrupt)?)?;
    }
    Ok(entries)
}

fn read_journal(
    file: Option<&dyn JournalFile>,
    label: Label,
    on_damage: &mut dyn FnMut(RaftError) -> Result<(), RaftError>,
) -> Result<Batch, RaftError> {
    let file = file.ok_or(RaftError::JournalNotRead)?;
    let unusable = |why: String| RaftError::Journal { file: file.to_string(), why };
    let mut records = Vec::new();
    match file.open().map_err(ReadError::Io).and_then(|it| journal::read(&*it, label, &mut records))
    {
        Ok(()) => {}
        Err(ReadError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
            on_damage(unusable("is missing".into()))?;
        }
        Err(ReadError::Io(error)) => return Err(journal_failed(file, &error)),
        Err(error) => on_damage(unusable(error.to_string()))?,
    }
    let mut batch = Batch::default();
    for record in records {
        batch.append(decode(&record).map_err(|error| unusable(format!("is malformed: {error}")))?);
    }
    Ok(batch)
}

fn decode(run: &[u8]) -> protobuf::ProtobufResult<Vec<Entry>> {
    let mut run = CodedInputStream::from_bytes(run);
    let mut entries = Vec::new();
    while !run.eof()? {
        entries.push(run.read_message()?);
    }
    Ok(entries)
}

/// Appends a run to the entries after `base`, replacing those from its first index on.
fn extend(entries: &mut Vec<Entry>, base: u64, run: Vec<Entry>) -> Result<(), RaftError> {
    if let Some(first) = run.first() {
        entries.truncate(entries.partition_point(|entry| entry.index < first.index));
    }
    for entry in run {
        let next = base + entries.len() as u64 + 1;
        if entry.index > next {
            return Err(RaftError::Corrupt(format!("entry #{next} is missing")));
        }
        // A run may begin with compacted entries.
        if entry.index == next {
            entries.push(entry);
        }
    }
    Ok(())
}

/// Replaces the log of any member by a note of its origin, and announces a recovery.
pub(crate) fn delete(database: &Database, origin: &Origin) -> Result<(), RaftError> {
    let lineage = Lineage::after_leaving(database, origin.index)?;
    commit(database, |write| {
        write.delete_table(META)?;
        write.delete_table(ENTRIES)?;
        waited::save(write, None)?;
        RedbBackend::mark_recovered(write, LogIndex(origin.index))?;
        lineage.save(write)?;
        origin.save(write)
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

fn text(bytes: &[u8]) -> Option<String> {
    Some(String::from_utf8_lossy(bytes).into())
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

pub(crate) fn journal_failed(file: &dyn JournalFile, error: &io::Error) -> RaftError {
    failed(io::Error::new(error.kind(), format!("{file}: {error}")))
}
