//! The log on the disk: two tables beside those of the leases, in the same redb file. By one of them other engines
//! know that the leases are not theirs.

use std::sync::Arc;

use lessor::MemberId;
use lessor::backend::RedbBackend;
use lessor::driver::LogError;
use protobuf::{CodedInputStream, Message};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use redb::{Database, Durability, ReadableDatabase, ReadableTable, TableDefinition, TableError};

use crate::stores::Stores;

/// What to do about a member that has lost some of its log. With an empty store it could vote twice.
pub(crate) const LOST: &str = "leave this member stopped, the others go on; replace it by one with a new number (docs/CLUSTER.md)";

/// Those that were saved together, one after the other, by the index of the first. Its row replaces what the rows
/// before it have from there on.
const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("raft.entries");
/// `format`, `member`, `base`, `hard-state`, `voters`, `voters-at`, `stores`, `state` while the leases do not have it, and
/// `refused` if this store must not be used any more.
const META: TableDefinition<&str, &[u8]> = RedbBackend::LOG;

/// The version of both tables. A log without the key `format` has version 1.
const FORMAT: u64 = 1;

/// The log of one member, in the file of its leases.
#[derive(Clone)]
pub(crate) struct Store {
    database: Arc<Database>,
    member: MemberId,
}

/// The members of a group, and from which entry on.
#[derive(Clone, Default, Debug)]
pub(crate) struct Voters {
    pub(crate) at: u64,
    pub(crate) members: ConfState,
}

/// What a member had saved.
pub(crate) struct Saved {
    pub(crate) member: MemberId,
    /// Why this store must not be used any more.
    pub(crate) refused: Option<String>,
    /// The index and the term of the last entry that is gone.
    pub(crate) base: (u64, u64),
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: HardState,
    pub(crate) voters: Voters,
    pub(crate) stores: Stores,
    /// A state that somebody has sent, if the leases may not have it yet.
    pub(crate) state: Option<Snapshot>,
}

/// What is to be saved, all of it or nothing.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) hard_state: Option<HardState>,
    pub(crate) voters: Option<Voters>,
    pub(crate) stores: Option<Stores>,
    /// All entries up to this one go.
    pub(crate) base: Option<(u64, u64)>,
    /// A state that somebody has sent, in place of all entries before those of this batch.
    pub(crate) state: Option<Snapshot>,
    /// The leases have the state that was sent.
    pub(crate) state_is_applied: bool,
    /// They replace all from the first one on.
    pub(crate) entries: Vec<Entry>,
}

impl Voters {
    /// Those in a state of the group.
    pub(crate) fn of(state: &Snapshot) -> Self {
        let metadata = state.get_metadata();
        Self { at: metadata.index, members: metadata.get_conf_state().clone() }
    }

    /// Whether a member belongs to the group.
    pub(crate) fn has(&self, member: MemberId) -> bool {
        let ConfState { voters, learners, .. } = &self.members;
        voters.iter().chain(learners).any(|id| *id == member.0)
    }
}

impl Batch {
    /// Adds entries, which follow those before, or replace some of them.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        self.entries.retain(|entry| entry.index < first);
        self.entries.extend(entries);
    }

    /// Replaces everything before by a state.
    pub(crate) fn restore(&mut self, state: Snapshot) {
        let metadata = state.get_metadata();
        self.base = Some((metadata.index, metadata.term));
        self.voters = Some(Voters::of(&state));
        self.entries.clear();
        self.state_is_applied = false;
        self.state = Some(state);
    }
}

impl Store {
    pub(crate) fn new(database: Arc<Database>, member: MemberId) -> Self {
        Self { database, member }
    }

    /// Reads all of it; `None` if this file has never been part of a group.
    pub(crate) fn load(&self) -> Result<Option<Saved>, LogError> {
        let Some(saved) = load(&self.database)? else { return Ok(None) };
        let (own, member) = (self.member, saved.member);
        if member != own {
            let text = format!(
                "the store belongs to member {member}, not {own}; open it as member {member}"
            );
            return Err(text.into());
        }
        match saved.refused {
            Some(why) => Err(why.into()),
            None => Ok(Some(saved)),
        }
    }

    /// Notes why this store must not be used any more: opened again and again, it could pass for one that is newer.
    pub(crate) fn refuse(&self, why: &str) -> Result<(), LogError> {
        let write = self.database.begin_write()?;
        write.open_table(META)?.insert("refused", why.as_bytes())?;
        Ok(write.commit()?)
    }

    /// Saves a batch, and returns when it would survive a loss of power.
    pub(crate) fn save(&self, batch: &Batch) -> Result<(), LogError> {
        let mut write = self.database.begin_write()?;
        // As the leases do: a commit that does not verify is then damaged, never only torn.
        write.set_durability(Durability::Immediate)?;
        write.set_two_phase_commit(true);
        write.set_quick_repair(false);
        {
            let mut meta = write.open_table(META)?;
            let mut entries = write.open_table(ENTRIES)?;
            meta.insert("member", &self.member.0.to_le_bytes()[..])?;
            if let Some(state) = &batch.state {
                entries.retain(|_, _| false)?;
                meta.insert("state", &state.write_to_bytes()?[..])?;
            } else if batch.state_is_applied {
                meta.remove("state")?;
            }
            if let Some((index, term)) = batch.base {
                // The next entry may be in a row with earlier ones.
                let row = entries.range(..=index + 1)?.next_back().transpose()?;
                if let Some(first) = row.map(|(first, _)| first.value()) {
                    entries.retain_in(..first, |_, _| false)?;
                }
                let base = [index.to_le_bytes(), term.to_le_bytes()].concat();
                meta.insert("base", &base[..])?;
            }
            if let Some(stores) = &batch.stores {
                meta.insert("format", &FORMAT.to_le_bytes()[..])?;
                meta.insert("stores", &postcard::to_stdvec(stores)?[..])?;
            }
            if let Some(hard_state) = &batch.hard_state {
                meta.insert("hard-state", &hard_state.write_to_bytes()?[..])?;
            }
            if let Some(voters) = &batch.voters {
                meta.insert("voters", &voters.members.write_to_bytes()?[..])?;
                meta.insert("voters-at", &voters.at.to_le_bytes()[..])?;
            }
            if let Some(first) = batch.entries.first() {
                entries.retain_in(first.index.., |_, _| false)?;
                let mut together = Vec::new();
                for entry in &batch.entries {
                    entry.write_length_delimited_to_vec(&mut together)?;
                }
                entries.insert(first.index, &together[..])?;
            }
        }
        Ok(write.commit()?)
    }
}

/// The log of whichever member this store is of.
pub(crate) fn load(database: &Database) -> Result<Option<Saved>, LogError> {
    let read = database.begin_read()?;
    let meta = match read.open_table(META) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        meta => meta?,
    };
    if let Some(format) = meta.get("format")? {
        let found = u64::from_le_bytes(number(format.value())?);
        if found > FORMAT {
            return Err(format!("the Raft log has format {found}, but this version reads up to {FORMAT}; use a newer lessor-raft").into());
        }
    }
    let value = |key: &str| -> Result<Vec<u8>, LogError> {
        let found = meta.get(key)?.ok_or_else(|| damaged(&format!("`{key}` is missing")))?;
        Ok(found.value().to_vec())
    };
    let base: [u8; 16] = number(&value("base")?)?;
    let (index, term) = base.split_at(8);
    let base = (u64::from_le_bytes(number(index)?), u64::from_le_bytes(number(term)?));
    let state = meta.get("state")?.map(|state| Snapshot::parse_from_bytes(state.value()));
    let mut entries: Vec<Entry> = Vec::new();
    for row in read.open_table(ENTRIES)?.iter()? {
        let (first, together) = row?;
        entries.truncate(entries.partition_point(|entry| entry.index < first.value()));
        let mut together = CodedInputStream::from_bytes(together.value());
        while !together.eof()? {
            let entry: Entry = together.read_message()?;
            let next = base.0 + entries.len() as u64 + 1;
            if entry.index > next {
                return Err(damaged(&format!("entry #{next} is missing")));
            }
            // The first row may begin with some that are gone.
            if entry.index == next {
                entries.push(entry);
            }
        }
    }
    let refused = meta.get("refused")?;
    Ok(Some(Saved {
        member: MemberId(u64::from_le_bytes(number(&value("member")?)?)),
        refused: refused.map(|why| String::from_utf8_lossy(why.value()).into_owned()),
        base,
        entries,
        hard_state: HardState::parse_from_bytes(&value("hard-state")?)?,
        voters: Voters {
            at: u64::from_le_bytes(number(&value("voters-at")?)?),
            members: ConfState::parse_from_bytes(&value("voters")?)?,
        },
        stores: postcard::from_bytes(&value("stores")?)?,
        state: state.transpose()?,
    }))
}

/// Deletes the log of whichever member this store was.
pub(crate) fn delete(database: &Database) -> Result<(), LogError> {
    let write = database.begin_write()?;
    write.delete_table(META)?;
    write.delete_table(ENTRIES)?;
    Ok(write.commit()?)
}

fn number<const N: usize>(bytes: &[u8]) -> Result<[u8; N], LogError> {
    bytes.try_into().map_err(|_| damaged("a number has another length"))
}

fn damaged(what: &str) -> LogError {
    format!("the log of this member is damaged ({what}); {LOST}").into()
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
