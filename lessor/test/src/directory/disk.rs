//! The model of a directory's files and names: which of their changes are durable, and what a power cut leaves.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use lessor_sim_libc::{Errno, FileCall, HAS_OVERRIDES, Run, Watch, unwatched};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::content::Content;
use super::{Loss, Shared};
use crate::survival::lost_names;

/// A position in `Disk::nodes`.
type NodeId = usize;
/// A directory, and a name in it.
type Name = (NodeId, OsString);
type Names = BTreeMap<Name, NodeId>;

const ROOT: NodeId = 0;

pub(super) struct Disk {
    root: PathBuf,
    watch: Option<Watch>,
    nodes: Vec<Node>,
    /// The nodes that exist, by device and inode.
    by_inode: BTreeMap<(u64, u64), NodeId>,
    names: Names,
    durable_names: Names,
    unsynced: Vec<NameChange>,
    was_written: bool,
    was_synced: bool,
}

struct Node {
    /// The last path below the root, for messages.
    path: PathBuf,
    permissions: Permissions,
    kind: Kind,
}

enum Kind {
    File(Content),
    /// The handle keeps the inode's number from being reused.
    Directory(#[expect(dead_code, reason = "it is only held")] Option<File>),
    Symlink(PathBuf),
}

/// An atomic change of one name, or of the two of a rename.
struct NameChange {
    entries: Vec<(Name, Option<NodeId>)>,
    words: String,
}

/// What a power cut leaves.
pub(super) struct Image {
    /// Each directory precedes its content.
    entries: Vec<(PathBuf, Permissions, Entry)>,
    pub(super) losses: Vec<Loss>,
}

enum Entry {
    File(Vec<u8>),
    Directory,
    Symlink(PathBuf),
    HardLink(PathBuf),
}

impl Disk {
    pub(super) fn is_supported() -> bool {
        HAS_OVERRIDES && Path::new("/proc/self/fd").exists()
    }

    /// Models a directory whose content is durable.
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        let mut disk = Self {
            root: root.to_owned(),
            watch: None,
            nodes: Vec::new(),
            by_inode: BTreeMap::new(),
            names: Names::new(),
            durable_names: Names::new(),
            unsynced: Vec::new(),
            was_written: false,
            was_synced: false,
        };
        disk.node(root, &root.metadata()?)?;
        disk.sync_all();
        Ok(disk)
    }

    pub(super) fn watch(&mut self, watcher: &Arc<Shared>) {
        let watcher: Weak<Shared> = Arc::downgrade(watcher);
        self.watch = Some(lessor_sim_libc::watch(&self.root, watcher));
    }

    pub(super) fn was_written(&mut self) -> bool {
        unwatched(|| self.scan());
        self.was_written
    }

    pub(super) fn was_synced(&self) -> bool {
        self.was_synced
    }

    pub(super) fn handle(&mut self, call: &FileCall<'_>, run: Run<'_>) -> Result<isize, Errno> {
        if let FileCall::Name = call {
            // A file that was created without libc must be known before it loses its name.
            self.scan();
        }
        let result = run()?;
        let bytes = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        match call {
            FileCall::Write { file, offset, is_durable } => {
                self.was_written = true;
                if *is_durable {
                    self.sync(file, Some(bytes(*offset)..bytes(*offset) + result.unsigned_abs()));
                }
            }
            FileCall::Resize(_) => {}
            FileCall::Name => self.scan(),
            FileCall::Sync(file, range) => {
                self.sync(file, range.as_ref().map(|it| bytes(it.start)..bytes(it.end)));
            }
            FileCall::SyncAll => {
                self.was_synced = true;
                self.sync_all();
            }
        }
        Ok(result)
    }

    /// Drops the unsynced writes that a failed fsync loses from the page cache, as the kernel may at any time.
    pub(super) fn fail_sync(&mut self, file: &Path, seed: u64) {
        if let Some(Kind::File(content)) = self.find(file).map(|node| &mut self.nodes[node].kind) {
            content.fail_sync(file, seed);
        }
    }

    pub(super) fn describe(&mut self, call: &FileCall<'_>) -> String {
        let (what, file) = match call {
            FileCall::Write { file, .. } => ("a write to", file),
            FileCall::Resize(file) => ("a change of the length of", file),
            FileCall::Sync(file, _) => ("the fsync of", file),
            FileCall::Name => return "a file is created, renamed or deleted".to_owned(),
            FileCall::SyncAll => return "a sync".to_owned(),
        };
        match self.find(file) {
            Some(ROOT) => format!("{what} the directory"),
            Some(node) => format!("{what} {}", quoted(&self.nodes[node].path)),
            None => format!("{what} a file"),
        }
    }

    pub(super) fn survivors(&mut self, seed: u64) -> Image {
        unwatched(|| self.scan());
        let seed = if Self::is_supported() { seed } else { 1 };
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mask = match seed {
            0 => u64::MAX,
            1 => 0,
            // A loss takes later changes of the name with it, so most survive.
            _ => random.next_u64() & random.next_u64(),
        };
        let changes =
            self.unsynced.iter().map(|it| it.entries.iter().map(|(name, _)| name).collect());
        let mut names = self.durable_names.clone();
        let mut image = Image { entries: Vec::new(), losses: Vec::new() };
        for (change, is_lost) in self.unsynced.iter().zip(lost_names(changes.collect(), mask)) {
            if is_lost {
                image
                    .losses
                    .push(Loss(format!("{}, and its directory was not synced", change.words)));
            } else {
                change.apply(&mut names);
            }
        }
        let mut paths = BTreeMap::from([(ROOT, PathBuf::new())]);
        let mut directories = vec![ROOT];
        while let Some(directory) = directories.pop() {
            for ((_, name), id) in names.iter().filter(|((parent, _), _)| *parent == directory) {
                let path = paths[&directory].join(name);
                let Node { permissions, kind, .. } = &self.nodes[*id];
                let entry = match (kind, paths.get(id)) {
                    (Kind::Directory(_), Some(_)) => continue,
                    (_, Some(first)) => Entry::HardLink(first.clone()),
                    (Kind::Symlink(target), None) => Entry::Symlink(target.clone()),
                    (Kind::Directory(_), None) => {
                        directories.push(*id);
                        Entry::Directory
                    }
                    (Kind::File(content), None) => {
                        let (bytes, loss) = content.survivor(seed, random.next_u64());
                        let words = |loss| {
                            Loss(format!("{} was not synced, and lost {loss}", quoted(&path)))
                        };
                        image.losses.extend(loss.map(words));
                        Entry::File(bytes)
                    }
                };
                paths.entry(*id).or_insert_with(|| path.clone());
                image.entries.push((path, permissions.clone(), entry));
            }
        }
        image
    }

    /// Replaces the directory by a new one, so that the handles, mappings and locks of the old process reach nothing.
    pub(super) fn rebuild(&mut self, image: Image) -> io::Result<Vec<Loss>> {
        unwatched(|| {
            let old = self.root.with_file_name("off");
            fs::rename(&self.root, &old)?;
            fs::remove_dir_all(old)?;
            fs::create_dir(&self.root)?;
            for (path, permissions, entry) in image.entries {
                let path = self.root.join(path);
                match entry {
                    Entry::File(bytes) => write_sparse(&path, &bytes, permissions)?,
                    Entry::Directory => fs::create_dir(path)?,
                    Entry::Symlink(target) => symlink(target, path)?,
                    Entry::HardLink(first) => fs::hard_link(self.root.join(first), path)?,
                }
            }
            let Self { was_written, was_synced, .. } = *self;
            let new = Self::new(&self.root)?;
            *self = Self { watch: self.watch.take(), was_written, was_synced, ..new };
            Ok(image.losses)
        })
    }

    fn sync(&mut self, file: &Path, range: Option<std::ops::Range<usize>>) {
        self.was_synced = true;
        let Some(node) = self.find(file) else { return };
        if let Kind::File(content) = &mut self.nodes[node].kind {
            return content.sync(range);
        }
        self.scan();
        // A change needs the earlier changes of its names, which may be in another directory.
        let mut needed = BTreeSet::new();
        let mut is_synced = Vec::new();
        for NameChange { entries, .. } in self.unsynced.iter().rev() {
            let names = entries.iter().map(|(name, _)| name);
            is_synced.push(names.clone().any(|name| name.0 == node || needed.contains(name)));
            if is_synced.last() == Some(&true) {
                needed.extend(names.cloned());
            }
        }
        for change in self.unsynced.extract_if(.., |_| is_synced.pop() == Some(true)) {
            change.apply(&mut self.durable_names);
        }
    }

    fn sync_all(&mut self) {
        self.scan();
        self.unsynced.clear();
        self.durable_names.clone_from(&self.names);
        for node in &mut self.nodes {
            if let Kind::File(content) = &mut node.kind {
                content.sync(None);
            }
        }
    }

    /// The node of a path that opens a file, even if that file has no name yet.
    fn find(&mut self, file: &Path) -> Option<NodeId> {
        let metadata = file.metadata().ok()?;
        if !self.by_inode.contains_key(&(metadata.dev(), metadata.ino())) {
            self.scan();
        }
        self.node(file, &metadata).ok()
    }

    fn node(&mut self, path: &Path, metadata: &Metadata) -> io::Result<NodeId> {
        let inode = (metadata.dev(), metadata.ino());
        if let Some(node) = self.by_inode.get(&inode) {
            self.nodes[*node].permissions = metadata.permissions();
            return Ok(*node);
        }
        let kind = if metadata.is_file() {
            Kind::File(Content::new(File::open(path)?))
        } else if metadata.is_dir() {
            Kind::Directory(Some(File::open(path)?))
        } else {
            // A socket or a pipe fails here, and so is left out.
            Kind::Symlink(fs::read_link(path)?)
        };
        self.nodes.push(Node { path: PathBuf::new(), permissions: metadata.permissions(), kind });
        self.by_inode.insert(inode, self.nodes.len() - 1);
        Ok(self.nodes.len() - 1)
    }

    /// Lists all names, and notes how they differ from the last listing.
    fn scan(&mut self) {
        let mut names = Names::new();
        let mut paths = BTreeMap::new();
        let mut directories = vec![(ROOT, PathBuf::new())];
        while let Some((directory, at)) = directories.pop() {
            // Another thread may delete what is being listed.
            let entries = fs::read_dir(self.root.join(&at)).into_iter().flatten().flatten();
            for (name, entry) in BTreeMap::from_iter(entries.map(|it| (it.file_name(), it))) {
                let Ok(metadata) = entry.metadata() else { continue };
                let Ok(node) = self.node(&entry.path(), &metadata) else { continue };
                self.was_written |= metadata.is_file() && metadata.len() > 0;
                if metadata.is_dir() {
                    directories.push((node, at.join(&name)));
                }
                paths.insert(node, at.join(&name));
                names.insert((directory, name), node);
            }
        }
        let old = std::mem::replace(&mut self.names, names);
        self.note_changes(&old, &paths);
        for node in old.into_values().filter(|node| !paths.contains_key(node)) {
            self.by_inode.retain(|_, other| *other != node);
            match &mut self.nodes[node].kind {
                Kind::File(content) => content.handle_deleted(),
                kind @ Kind::Directory(_) => *kind = Kind::Directory(None),
                Kind::Symlink(_) => {}
            }
        }
        paths.into_iter().for_each(|(node, path)| self.nodes[node].path = path);
    }

    fn note_changes(&mut self, old: &Names, paths: &BTreeMap<NodeId, PathBuf>) {
        let mut removed =
            Vec::from_iter(old.iter().filter(|(name, _)| !self.names.contains_key(name)));
        for (name, node) in self.names.iter().filter(|(name, node)| old.get(name) != Some(node)) {
            let mut entries = vec![(name.clone(), Some(*node))];
            let path = quoted(&paths.get(&name.0).cloned().unwrap_or_default().join(&name.1));
            let words = match removed.iter().position(|(_, other)| *other == node) {
                Some(position) => {
                    entries.push((removed.remove(position).0.clone(), None));
                    format!("{} was renamed to {path}", quoted(&self.nodes[*node].path))
                }
                None => format!("{path} was created"),
            };
            self.unsynced.push(NameChange { entries, words });
        }
        for (name, _) in removed {
            let words = format!("{} was deleted", quoted(&self.nodes[name.0].path.join(&name.1)));
            self.unsynced.push(NameChange { entries: vec![(name.clone(), None)], words });
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut Names) {
        for (name, node) in &self.entries {
            match node {
                Some(node) => names.insert(name.clone(), *node),
                None => names.remove(name),
            };
        }
    }
}

/// Leaves out the zeros at the end, of which a preallocated file has megabytes.
fn write_sparse(path: &Path, bytes: &[u8], permissions: Permissions) -> io::Result<()> {
    let blocks = bytes.chunks(4_096).rposition(|block| block != &[0; 4_096][..block.len()]);
    let mut file = File::create(path)?;
    file.write_all(&bytes[..blocks.map_or(0, |last| bytes.len().min((last + 1) * 4_096))])?;
    file.set_len(bytes.len() as u64)?;
    file.set_permissions(permissions)
}

fn quoted(path: &Path) -> String {
    format!("`{}`", path.display())
}
