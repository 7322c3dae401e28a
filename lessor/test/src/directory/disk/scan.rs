//! Finds the changes of names whose calls were not seen.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;
use std::{fs, io};

use super::{Disk, Kind, found, inode};
use crate::directory::names::{Name, NodeId, ROOT, Update};

impl Disk {
    /// The node of a path that opens a file, even if that file has no name.
    pub(super) fn find(&mut self, file: &Path) -> io::Result<Option<NodeId>> {
        // A path that the user's call cannot follow makes that call fail.
        let Ok(metadata) = file.metadata() else { return Ok(None) };
        if !self.by_inode.contains_key(&inode(&metadata)) {
            self.garbage += 1;
            found(file.canonicalize())?.map(|path| self.look_up(&path)).transpose()?;
        }
        self.node(file, metadata)
    }

    /// Brings each name on a canonical path up to date, and returns the last if it can exist.
    pub(super) fn look_up(&mut self, path: &Path) -> io::Result<Option<Name>> {
        let Ok(below) = path.strip_prefix(&self.root) else { return Ok(None) };
        let mut at = self.root.clone();
        let mut name: Option<Name> = None;
        for part in below {
            let Some(directory) = name.as_ref().map_or(Some(ROOT), |name| self.names.get(name))
            else {
                return Ok(None);
            };
            at.push(part);
            let first_new = self.next_node;
            let update = self.update(name.insert((directory, part.into())).clone(), &at)?;
            self.handle_found(vec![update], first_new)?;
        }
        Ok(name)
    }

    pub(super) fn scan_directory(&mut self, directory: NodeId, path: &Path) -> io::Result<()> {
        let first_new = self.next_node;
        let updates = self.list(directory, path)?;
        self.handle_found(updates, first_new)?;
        self.set_partial(directory, false);
        Ok(())
    }

    /// Compares all names with the real ones.
    pub(super) fn scan(&mut self) -> io::Result<()> {
        self.node(&self.root.clone(), self.root.metadata()?)?;
        let mut directories = vec![(ROOT, self.root.clone())];
        let mut updates = Vec::new();
        let mut next = 0;
        while let Some((directory, path)) = directories.get(next).cloned() {
            for update in self.list(directory, &path)? {
                let is_directory = |node: &NodeId| self.nodes[node].metadata.is_dir();
                directories.extend(
                    update.node.filter(is_directory).map(|it| (it, path.join(&update.name.1))),
                );
                updates.push(update);
            }
            next += 1;
        }
        self.record_found(updates);
        directories.into_iter().for_each(|(directory, _)| self.set_partial(directory, false));
        Ok(())
    }

    pub(super) fn set_partial(&mut self, directory: NodeId, value: bool) {
        if let Some(Kind::Directory { is_partial }) =
            self.nodes.get_mut(&directory).map(|it| &mut it.kind)
        {
            *is_partial = value;
        }
    }

    /// What each name is now that a directory has or had.
    fn list(&mut self, directory: NodeId, path: &Path) -> io::Result<Vec<Update>> {
        let mut names =
            BTreeSet::from_iter(self.names.list(directory).map(|(name, _)| OsString::from(name)));
        for entry in found(fs::read_dir(path))?.into_iter().flatten() {
            names.insert(entry?.file_name());
        }
        let update = |name: OsString| {
            self.aliases.handle_name(&name, false);
            let path = path.join(&name);
            self.update((directory, name), &path)
        };
        names.into_iter().map(update).collect()
    }

    /// Records new files under free names. Any other change may be half of a rename, whose other
    /// half can be anywhere.
    fn handle_found(&mut self, mut updates: Vec<Update>, first_new: NodeId) -> io::Result<()> {
        updates.retain(|update| self.names.get(&update.name) != update.node);
        if updates.iter().any(|it| self.names.get(&it.name).is_some() || it.node < Some(first_new))
        {
            return self.scan();
        }
        self.record_found(updates);
        Ok(())
    }

    fn record_found(&mut self, updates: Vec<Update>) {
        let directories = BTreeSet::from_iter(updates.iter().map(|update| update.name.0));
        let last = self.names.last();
        self.names.update(updates);
        for directory in directories {
            if let Kind::Directory { is_partial: true } = self.nodes[&directory].kind {
                self.names.sync(directory, last);
            }
        }
    }
}
