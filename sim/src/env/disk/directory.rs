//! The names of a disk's files. An fsync of the directory makes their changes durable.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use lessor_test::internal::survival::lost_names;

use super::content::FileId;
use crate::scenario::Unsynced;

pub(super) const STORE: &str = "/leases.redb";
pub(super) const JOURNAL: &str = "/leases.redb.journal";

/// The directory entries of a disk. A store without a name is raw storage.
#[derive(Clone, Default)]
pub(super) struct Directory {
    cached: BTreeMap<PathBuf, FileId>,
    /// The changes since the last fsync: each is a name, and the file to which it referred before.
    unsynced: Vec<(PathBuf, Option<FileId>)>,
    /// Distinguishes an unlinked store from raw storage.
    was_store_named: bool,
}

impl Directory {
    /// Makes `path` the only name of the store, durably. With `None`, the store becomes raw storage.
    pub(super) fn name_store(&mut self, path: Option<&str>) {
        self.cached.retain(|_, file| *file != FileId::STORE);
        self.cached.extend(path.map(|path| (path.into(), FileId::STORE)));
        self.was_store_named = path.is_some();
        self.fsync();
    }

    /// Whether the store is still being created: it has or had a name, but does not have its final one.
    pub(super) fn is_creating(&self) -> bool {
        self.was_store_named && self.find(STORE.as_ref()).is_err()
    }

    pub(super) fn is_named(&self, file: FileId) -> bool {
        self.cached.values().any(|named| *named == file)
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<FileId> {
        self.cached.get(path).copied().ok_or(io::ErrorKind::NotFound.into())
    }

    pub(super) fn require_free(&self, path: &Path) -> io::Result<()> {
        self.find(path).map_or(Ok(()), |_| Err(io::ErrorKind::AlreadyExists.into()))
    }

    /// Returns the paths in the order of the files' creation. The order of names would vary, because temporary names
    /// contain the ID of the real process.
    pub(super) fn paths(&self) -> Vec<&Path> {
        let mut paths = Vec::from_iter(self.cached.keys().map(PathBuf::as_path));
        paths.sort_by_key(|path| self.cached[*path]);
        paths
    }

    pub(super) fn link(&mut self, path: &Path, file: FileId) {
        self.was_store_named |= file == FileId::STORE;
        self.unsynced.push((path.into(), self.cached.insert(path.into(), file)));
    }

    pub(super) fn unlink(&mut self, path: &Path) -> io::Result<FileId> {
        let file = self.find(path)?;
        self.unsynced.push((path.into(), self.cached.remove(path)));
        Ok(file)
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        self.unlink(from).map(|file| self.link(to, file))
    }

    pub(super) fn is_dirty(&self) -> bool {
        !self.unsynced.is_empty()
    }

    pub(super) fn fsync(&mut self) {
        self.unsynced.clear();
    }

    /// Keeps or undoes the unsynced changes. A tear leaves each name in any of its states since the last fsync,
    /// independently of the other names.
    pub(super) fn cut_power(&mut self, unsynced: Unsynced, seed: u64) {
        let mask = match unsynced {
            Unsynced::Keep => 0,
            Unsynced::Drop => u64::MAX,
            Unsynced::Tear => seed,
        };
        let lost = lost_names(self.unsynced.iter().map(|(path, _)| vec![path]).collect(), mask);
        for ((path, before), is_lost) in self.unsynced.drain(..).zip(lost).rev() {
            if is_lost {
                self.cached.remove(&path);
                self.cached.extend(before.map(|file| (path, file)));
            }
        }
    }
}
