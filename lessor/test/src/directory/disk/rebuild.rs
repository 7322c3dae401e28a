//! Gives the real directory the state of the frozen model, for the next process.

use std::collections::BTreeMap;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};

use lessor_sim_libc::unwatched;

use super::{Disk, Kind, Node, found, inode};
use crate::directory::data::Data;
use crate::directory::names::{NodeId, ROOT};

impl Disk {
    /// Without `keeps_files` every file is new, so that the handles, mappings and locks of the old
    /// process reach nothing.
    pub(in crate::directory) fn rebuild(&mut self, keeps_files: bool) -> io::Result<()> {
        if std::mem::take(&mut self.is_frozen) {
            self.attempt(|disk| disk.write_tree(keeps_files));
        }
        self.error.take().map_or(Ok(()), |error| {
            let text = format!(
                "lessor-test cannot follow the directory, so this run says nothing about your code: {error}"
            );
            Err(io::Error::new(error.kind(), text))
        })
    }

    fn write_tree(&mut self, keeps_files: bool) -> io::Result<()> {
        let mut old = std::mem::take(&mut self.by_inode);
        if !keeps_files {
            let aside = self.root.with_file_name("off");
            fs::rename(&self.root, &aside)?;
            remove_tree(&aside)?;
            old.clear();
        }
        let tree = self.tree(ROOT, &self.root);
        let mut written = BTreeMap::<NodeId, &PathBuf>::new();
        for (path, node) in &tree {
            let is_kept = found(path.symlink_metadata())?
                .is_some_and(|it| old.get(&inode(&it)) == Some(node));
            if is_kept {
                self.repair(path, *node)?;
            } else {
                remove_tree(path)?;
                match (written.get(node), &self.nodes[node].kind) {
                    (Some(first), _) => fs::hard_link(first, path)?,
                    (None, Kind::File(content)) => content.data().save(&File::create(path)?)?,
                    (None, Kind::Directory { .. }) => fs::create_dir(path)?,
                    (None, Kind::Symlink(target)) => symlink(target, path)?,
                }
            }
            written.insert(*node, path);
            self.by_inode.insert(inode(&path.symlink_metadata()?), *node);
        }
        // A directory may be read-only, so it follows its content.
        for (path, node) in tree.iter().rev() {
            let Node { metadata, kind } = self.nodes.get_mut(node).expect("it has a name");
            match kind {
                Kind::File(content) => content.thaw(),
                Kind::Directory { .. } => {}
                Kind::Symlink(_) => continue,
            }
            File::open(path)?.set_modified(metadata.modified()?)?;
            fs::set_permissions(path, metadata.permissions())?;
        }
        Ok(())
    }

    /// Undoes what a dead process has done to a file, or has added to a directory.
    fn repair(&self, path: &Path, node: NodeId) -> io::Result<()> {
        match &self.nodes[&node].kind {
            Kind::File(content) => {
                make_accessible(path)?;
                let file = File::options().read(true).write(true).open(path)?;
                if Data::read(&file)? != *content.data() {
                    content.data().save(&file)?;
                }
            }
            Kind::Directory { .. } => {
                make_accessible(path)?;
                for entry in fs::read_dir(path)? {
                    let entry = entry?;
                    let kind = entry.file_type()?;
                    // The model lacks sockets, and a standby may have one.
                    let is_modelled = kind.is_file() || kind.is_dir() || kind.is_symlink();
                    if is_modelled && self.names.get(&(node, entry.file_name())).is_none() {
                        remove_tree(&entry.path())?;
                    }
                }
            }
            Kind::Symlink(_) => {}
        }
        Ok(())
    }
}

/// Removes a file or a directory if it exists, also a read-only one.
pub(in crate::directory) fn remove_tree(path: &Path) -> io::Result<()> {
    unwatched(|| match found(path.symlink_metadata())? {
        Some(metadata) if metadata.is_dir() => {
            make_accessible(path)?;
            fs::read_dir(path)?.try_for_each(|entry| remove_tree(&entry?.path()))?;
            fs::remove_dir(path)
        }
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    })
}

fn make_accessible(path: &Path) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(0o700))
}
