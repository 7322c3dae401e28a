//! The names of a disk's files. Changes become durable in their order, and all of them at an fsync of the directory.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use super::content::FileId;
use crate::scenario::Unsynced;

pub(super) const STORE: &str = "/leases.redb";

type Names = BTreeMap<PathBuf, FileId>;

/// Empty if the disk is used as raw storage.
#[derive(Clone, Default)]
pub(super) struct Directory {
    cached: Names,
    /// The earlier states that a power cut may bring back, beginning with the durable one.
    earlier: Vec<Names>,
    /// Distinguishes an unlinked file from raw storage.
    has_unlinked: bool,
}

impl Directory {
    /// A directory with a durable entry for the store.
    pub(super) fn with_store() -> Self {
        Self { cached: [(STORE.into(), FileId::STORE)].into(), ..Self::default() }
    }

    /// Whether the store has only a temporary name, or had one.
    pub(super) fn is_creating(&self) -> bool {
        (self.has_unlinked || !self.cached.is_empty()) && self.find(STORE.as_ref()).is_err()
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<FileId> {
        self.cached.get(path).copied().ok_or(io::ErrorKind::NotFound.into())
    }

    pub(super) fn require_free(&self, path: &Path) -> io::Result<()> {
        self.find(path).map_or(Ok(()), |_| Err(io::ErrorKind::AlreadyExists.into()))
    }

    /// In the order of the files' creation, because temporary names contain the ID of the real process.
    pub(super) fn paths(&self) -> Vec<&Path> {
        let mut paths = Vec::from_iter(self.cached.keys().map(PathBuf::as_path));
        paths.sort_by_key(|path| self.cached[*path]);
        paths
    }

    pub(super) fn link(&mut self, path: &Path, file: FileId) {
        self.earlier.push(self.cached.clone());
        self.cached.insert(path.into(), file);
    }

    pub(super) fn unlink(&mut self, path: &Path) -> io::Result<FileId> {
        let file = self.find(path)?;
        self.earlier.push(self.cached.clone());
        self.cached.remove(path);
        self.has_unlinked = true;
        Ok(file)
    }

    /// This is one change, so a power cut leaves exactly one of the names.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let file = self.unlink(from)?;
        self.cached.insert(to.into(), file);
        Ok(())
    }

    pub(super) fn fsync(&mut self) {
        self.earlier.clear();
    }

    /// Keeps a prefix of the unsynced changes. Returns whether the store has lost its last name.
    pub(super) fn cut_power(&mut self, unsynced: Unsynced, seed: u64) -> bool {
        let had_one = !self.cached.is_empty();
        let changes = self.earlier.len() as u64;
        let lost = match unsynced {
            Unsynced::Keep => 0,
            Unsynced::Drop => changes,
            Unsynced::Tear => seed % (changes + 1),
        };
        for _ in 0..lost {
            self.cached = self.earlier.pop().expect("there are so many changes");
        }
        self.fsync();
        had_one && self.cached.is_empty()
    }
}
