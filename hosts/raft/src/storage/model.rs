//! What a saved log must hold, in memory. The store's fuzzer compares the two, and the peers' tests run on this one.

use lessor::MemberId;
use raft::eraftpb::{Entry, HardState, SnapshotMetadata};

use super::disk::{Batch, Saved, Voters};
use super::ranks::Ranks;
use crate::directory::Directory;
use crate::identity::Stores;
use crate::lineage::Lineage;

#[derive(Clone, PartialEq, Default, Debug)]
pub(crate) struct Model {
    pub(crate) base: (u64, u64),
    pub(crate) entries: Vec<Entry>,
    pub(crate) hard_state: HardState,
    pub(crate) voters: Voters,
    /// `None` before the first batch.
    pub(crate) stores: Option<Stores>,
    pub(crate) directory: Directory,
    pub(crate) installing: Option<SnapshotMetadata>,
    pub(crate) lineage: Lineage,
    pub(crate) ranks: Option<Ranks>,
    pub(crate) waited: Option<std::time::Duration>,
}

impl Model {
    pub(crate) fn apply(&mut self, batch: &Batch) {
        self.base = batch.base.unwrap_or(self.base);
        let replaced = batch.entries.first().map_or(u64::MAX, |entry| entry.index);
        self.entries.retain(|entry| !batch.clears && entry.index < replaced);
        self.entries.extend_from_slice(&batch.entries);
        self.entries.retain(|entry| entry.index > self.base.0);
        replace(&mut self.hard_state, batch.hard_state.as_ref());
        replace(&mut self.voters, batch.voters.as_ref());
        replace(&mut self.directory, batch.directory.as_ref());
        replace(&mut self.installing, batch.installing.as_ref());
        replace(&mut self.lineage, batch.lineage.as_ref());
        self.stores = batch.stores.clone().or(self.stores.take());
        self.ranks = batch.ranks.clone().or(self.ranks.take());
        self.waited = batch.waited.unwrap_or(self.waited);
    }

    pub(crate) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// Whether the log has this entry, or has compacted its index.
    pub(crate) fn has(&self, index: u64, term: u64) -> bool {
        index <= self.base.0 || self.entries.iter().any(|it| (it.index, it.term) == (index, term))
    }

    pub(crate) fn load(&self, member: MemberId) -> Option<Saved> {
        let Self { base, entries, hard_state, voters, stores, directory, installing, .. } =
            self.clone();
        Some(Saved {
            member,
            refused: None,
            base,
            entries,
            hard_state,
            voters,
            stores: stores?,
            directory,
            installing,
            inline_snapshot: None,
            journalled: None,
        })
    }
}

impl From<Saved> for Model {
    fn from(saved: Saved) -> Self {
        let Saved { base, entries, hard_state, voters, stores, directory, installing, .. } = saved;
        Self {
            base,
            entries,
            hard_state,
            voters,
            stores: Some(stores),
            directory,
            installing,
            lineage: Lineage::default(),
            ranks: None,
            waited: None,
        }
    }
}

fn replace<T: Clone>(old: &mut T, new: Option<&T>) {
    if let Some(new) = new {
        old.clone_from(new);
    }
}
