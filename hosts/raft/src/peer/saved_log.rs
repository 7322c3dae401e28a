//! The log with which a member would start, for `status` and for the simulator.

use std::collections::BTreeSet;

use lessor::{Entry, LogIndex, MemberId, Term};
use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeType, EntryType};
use redb::Database;

use super::bootstrap::reconcile;
use crate::codec::decode_entry;
use crate::storage::disk::{self, Batch};
use crate::storage::journal_file::JournalFile;
use crate::{Bar, RaftError};

/// The Raft log of a store and its journal.
#[derive(Debug)]
pub struct SavedLog {
    /// The member that wrote the log.
    pub member: MemberId,
    /// Why the member refuses to start, if it does.
    pub bar: Option<Bar>,
    /// The entries up to this one are compacted.
    pub base: LogIndex,
    /// The entries after `base`.
    pub entries: Vec<Entry>,
    /// The term and index of the last entry, by which votes are granted.
    pub last: (Term, LogIndex),
    /// The last entry that the member knows to be committed.
    pub committed: LogIndex,
    voters: BTreeSet<MemberId>,
    /// The configuration changes that follow `voters`, each with its index.
    changes: Vec<(LogIndex, ConfChange)>,
}

impl SavedLog {
    /// Reads the log of a store whose leases have applied up to `applied`. `None` if it has none.
    pub fn read(
        database: &Database,
        journal: &dyn JournalFile,
        applied: LogIndex,
    ) -> Result<Option<Self>, RaftError> {
        let Some(mut saved) = disk::load(database, Some(journal))? else { return Ok(None) };
        reconcile(&mut saved, applied, &mut Batch::default())?;
        let (index, term) = saved.entries.last().map_or(saved.base, |it| (it.index, it.term));
        if applied.0 > index {
            return Err(RaftError::Truncated { expected: applied, last: LogIndex(index) });
        }
        let mut changes = Vec::new();
        for entry in &saved.entries {
            if entry.entry_type == EntryType::EntryConfChange && entry.index > saved.voters.at {
                let change = ConfChange::parse_from_bytes(&entry.data);
                let change = change.map_err(|error| RaftError::Corrupt(error.to_string()))?;
                changes.push((LogIndex(entry.index), change));
            }
        }
        Ok(Some(Self {
            member: saved.member,
            bar: saved.refused,
            base: LogIndex(saved.base.0),
            entries: saved.entries.iter().map(decode_entry).collect::<Result<_, _>>()?,
            last: (Term(term), LogIndex(index)),
            committed: LogIndex(saved.hard_state.commit).max(applied),
            voters: saved.voters.members.voters.iter().copied().map(MemberId).collect(),
            changes,
        }))
    }

    /// The voters once the entries up to `index` are applied.
    #[must_use]
    pub fn voters_at(&self, index: LogIndex) -> BTreeSet<MemberId> {
        let mut voters = self.voters.clone();
        for (_, change) in self.changes.iter().take_while(|(at, _)| *at <= index) {
            let member = MemberId(change.node_id);
            match change.change_type {
                ConfChangeType::AddNode => voters.insert(member),
                ConfChangeType::RemoveNode | ConfChangeType::AddLearnerNode => {
                    voters.remove(&member)
                }
            };
        }
        voters
    }
}
