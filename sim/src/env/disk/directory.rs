//! The directory entries of the disk's store, for opening a store by path.
//!
//! An entry is durable once the directory is fsynced. Losing the last entry loses the file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::scenario::Unsynced;

pub(super) const STORE: &str = "/leases.redb";

/// Empty if the disk is used as raw storage.
#[derive(Clone, Default)]
pub(super) struct Directory {
    pub(super) cached: BTreeSet<PathBuf>,
    durable: BTreeSet<PathBuf>,
    /// Distinguishes an unlinked file from raw storage.
    pub(super) has_unlinked: bool,
}

impl Directory {
    /// A directory with a durable entry for the store.
    pub(super) fn with_store() -> Self {
        let names = BTreeSet::from([STORE.into()]);
        Self { cached: names.clone(), durable: names, has_unlinked: false }
    }

    /// Whether the file has only a temporary name, or had one.
    pub(super) fn is_creating(&self) -> bool {
        (self.has_unlinked || !self.cached.is_empty()) && !self.cached.contains(Path::new(STORE))
    }

    pub(super) fn fsync(&mut self) {
        self.durable.clone_from(&self.cached);
    }

    /// Keeps or drops unsynced changes. Returns whether the file has lost its last entry.
    pub(super) fn cut_power(&mut self, unsynced: Unsynced, seed: u64) -> bool {
        let keeps = match unsynced {
            Unsynced::Keep => true,
            Unsynced::Drop => false,
            Unsynced::Tear => seed.is_multiple_of(2),
        };
        if keeps {
            self.fsync();
        }
        let had_one = !self.cached.is_empty();
        self.cached.clone_from(&self.durable);
        had_one && self.cached.is_empty()
    }
}
