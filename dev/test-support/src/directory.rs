//! The entries of a simulated directory, which need an fsync of their own.

use std::io;
use std::path::{Path, PathBuf};

/// Maps names to files. Several names may have clones of one file, as hard links do.
#[derive(Default, Debug)]
pub struct Entries<F> {
    /// The entries are in the order of their creation, because a temporary name may contain the process ID.
    current: Vec<(PathBuf, F)>,
    durable: Vec<(PathBuf, F)>,
}

impl<F: Clone> Entries<F> {
    /// Returns the file with this name, or `NotFound`.
    pub fn get(&self, name: impl AsRef<Path>) -> io::Result<F> {
        let entry = self.current.iter().find(|(known, _)| known == name.as_ref());
        entry.map(|(_, file)| file.clone()).ok_or(io::ErrorKind::NotFound.into())
    }

    /// The names, the oldest first.
    pub fn names(&self) -> impl Iterator<Item = &Path> {
        self.current.iter().map(|(name, _)| name.as_path())
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, name: impl AsRef<Path>, file: F) {
        self.remove(&name);
        self.current.push((name.as_ref().to_owned(), file));
    }

    /// Removes an entry, if it exists.
    pub fn remove(&mut self, name: impl AsRef<Path>) {
        self.current.retain(|(known, _)| known != name.as_ref());
    }

    /// Makes all changes durable.
    pub fn sync(&mut self) {
        self.durable.clone_from(&self.current);
    }

    /// The entries that a power loss leaves. `survives` decides on each change since the last fsync.
    pub fn surviving(&self, survives: &mut dyn FnMut() -> bool) -> Vec<(PathBuf, F)> {
        let mut after = Self { current: self.durable.clone(), durable: Vec::new() };
        after.current.retain(|(name, _)| self.get(name).is_ok() || !survives());
        for (name, file) in self.current.iter().filter(|_| survives()) {
            after.insert(name, file.clone());
        }
        after.current
    }
}
