//! The model of a directory's files. It records each call that it sees, and compares itself with the
//! real directory to find the changes of raw system calls and of other programs.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use lessor_sim_libc::{Errno, FileCall, HAS_OVERRIDES, Run, Watch, unwatched};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::aliases::Aliases;
use super::content::Content;
use super::data::{PAGE, size};
use super::names::{Name, Names, NodeId, ROOT, Update};
use super::{Loss, Shared};

mod rebuild;
mod scan;

pub(super) use self::rebuild::remove_tree;

/// An fsync lists a directory with up to this many names.
const SMALL_DIRECTORY: usize = 64;

pub(super) struct Disk {
    root: PathBuf,
    watch: Option<Watch>,
    nodes: BTreeMap<NodeId, Node>,
    next_node: NodeId,
    by_inode: BTreeMap<Inode, NodeId>,
    names: Names,
    aliases: Aliases,
    /// How many nodes and pages have lost a name since the last collection of garbage.
    garbage: usize,
    /// Whether the model has all data, and no longer follows the real directory.
    is_frozen: bool,
    /// The first call of the model's own that has failed.
    error: Option<io::Error>,
    was_written: bool,
    was_synced: bool,
}

/// A file system reuses the number of a deleted file, so the time of birth goes with it.
type Inode = (u64, Option<SystemTime>);

struct Node {
    /// For the permissions and the time of the last change.
    metadata: Metadata,
    kind: Kind,
}

enum Kind {
    File(Content),
    /// `is_partial` is set by an fsync that has not listed the directory. The changes that are
    /// found later may precede that fsync, so they count as durable.
    Directory {
        is_partial: bool,
    },
    Symlink(PathBuf),
}

impl Disk {
    pub(super) fn is_supported() -> bool {
        HAS_OVERRIDES && Path::new("/proc/self/fd").exists()
    }

    /// Models an empty directory.
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        let mut disk = Self {
            root: root.to_owned(),
            watch: None,
            nodes: BTreeMap::new(),
            next_node: ROOT,
            by_inode: BTreeMap::new(),
            names: Names::default(),
            aliases: Aliases::default(),
            garbage: 0,
            is_frozen: false,
            error: None,
            was_written: false,
            was_synced: false,
        };
        disk.node(root, root.metadata()?)?;
        Ok(disk)
    }

    pub(super) fn watch(&mut self, watcher: &Arc<Shared>) {
        let watcher: Weak<Shared> = Arc::downgrade(watcher);
        self.watch = Some(lessor_sim_libc::watch(&self.root, watcher));
    }

    pub(super) fn was_written(&mut self) -> bool {
        if !self.was_written && !self.is_frozen {
            self.attempt(Self::scan);
        }
        self.was_written
    }

    pub(super) fn was_synced(&self) -> bool {
        self.was_synced
    }

    pub(super) fn without_random_names(&self, text: String) -> String {
        self.aliases.replace(text)
    }

    /// Makes a call, and records what it has done.
    pub(super) fn handle(&mut self, call: &FileCall<'_>, run: Run<'_>) -> Result<isize, Errno> {
        let sizes = |range: &Range<u64>| size(range.start)..size(range.end);
        match *call {
            FileCall::Write { file, ref range, is_durable } => {
                let range = sizes(range);
                let len = self.with_content(file, |content| content.before_write(file, &range));
                let count = run()?;
                let range = range.start..range.start + count.unsigned_abs();
                self.was_written = true;
                self.with_content(file, |content| {
                    content.handle_write(&range, len);
                    Ok(())
                });
                if is_durable {
                    self.attempt(|disk| disk.sync(file, Some(range)));
                }
                Ok(count)
            }
            FileCall::Resize(file, len) => self.resize(file, size(len), run),
            FileCall::Name { path, from, truncates, is_private } => {
                if truncates && path.is_file() {
                    return self.resize(path, 0, run);
                }
                let paths = Vec::from_iter([Some(path), from].into_iter().flatten());
                let before = self.attempt(|disk| disk.before_names(&paths)).unwrap_or_default();
                let result = run()?;
                self.aliases.handle_name(path.file_name().unwrap_or_default(), is_private);
                self.attempt(|disk| disk.handle_names(before, from));
                Ok(result)
            }
            FileCall::Sync(file, ref range) => run()
                .inspect(|_| _ = self.attempt(|disk| disk.sync(file, range.as_ref().map(sizes)))),
            FileCall::SyncFileSystem | FileCall::SyncMachine => {
                self.was_synced = true;
                run().inspect(|_| _ = self.attempt(|disk| disk.sync_tree(ROOT, &disk.root.clone())))
            }
        }
    }

    /// Drops the unsynced writes that a failed fsync loses from the page cache, as the kernel may at any time.
    pub(super) fn fail_sync(&mut self, file: &Path, seed: u64) {
        self.with_content(file, |content| match content.fail_sync(file, seed) {
            // A file that cannot be written keeps its data, which hides a fault but causes no false alarm.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            result => result,
        });
    }

    pub(super) fn describe(&self, call: &FileCall<'_>) -> String {
        let (what, file) = match call {
            FileCall::Write { file, .. } => ("a write to", file),
            FileCall::Resize(file, _) => ("a change of the length of", file),
            FileCall::Sync(file, _) => ("the fsync of", file),
            FileCall::Name { .. } => return "a file is created, renamed or deleted".to_owned(),
            FileCall::SyncFileSystem | FileCall::SyncMachine => return "a sync".to_owned(),
        };
        match file.canonicalize() {
            Ok(path) if path == self.root => format!("{what} the directory"),
            Ok(path) if path.starts_with(&self.root) => format!("{what} {}", self.quoted(&path)),
            _ => format!("{what} a file"),
        }
    }

    /// Takes the real directory's state, so that nothing that happens to it from now on counts.
    pub(super) fn freeze(&mut self) {
        if std::mem::replace(&mut self.is_frozen, true) {
            return;
        }
        self.attempt(|disk| {
            disk.scan()?;
            for (path, node) in disk.tree(ROOT, &disk.root) {
                if let Some(content) = disk.content(node)
                    && let Some(file) = found(File::open(path))?
                {
                    content.freeze(&file)?;
                }
            }
            Ok(())
        });
    }

    /// Leaves what a power cut does of the frozen state, and returns what it has lost.
    pub(super) fn cut(&mut self, seed: u64) -> Vec<Loss> {
        let seed = if Self::is_supported() { seed } else { 1 };
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        // A change in a directory that is gone for good is no loss.
        self.collect_garbage();
        let pending = self.names.unsynced().clamp(1, 64) as u64;
        let mut losses = self.names.cut(match seed {
            0 => u64::MAX,
            1 => 0,
            // A loss takes later changes of the name with it, so most survive.
            _ if random.next_u64().is_multiple_of(2) => 1 << (random.next_u64() % pending),
            _ => random.next_u64() & random.next_u64(),
        });
        let tree = self.tree(ROOT, &self.root).into_iter();
        for (node, path) in BTreeMap::from_iter(tree.map(|(path, node)| (node, path))) {
            if let Some(loss) = self.content(node).and_then(|it| it.cut(seed, random.next_u64())) {
                losses
                    .push(Loss(format!("{} was not synced, and lost {loss}", self.quoted(&path))));
            }
        }
        losses
    }

    /// Does work of the model's own. Its error must not reach the user's call, so the next restart has it.
    fn attempt<T>(&mut self, work: impl FnOnce(&mut Self) -> io::Result<T>) -> Option<T> {
        unwatched(|| work(self)).map_err(|error| _ = self.error.get_or_insert(error)).ok()
    }

    /// Works on a file's content, if it is known, and returns the length that the file had before.
    fn with_content(
        &mut self,
        file: &Path,
        work: impl FnOnce(&mut Content) -> io::Result<()>,
    ) -> usize {
        self.attempt(|disk| {
            let Some(node) = disk.find(file)? else { return Ok(0) };
            disk.content(node).map_or(Ok(()), work)?;
            Ok(size(disk.nodes[&node].metadata.len()))
        })
        .unwrap_or_default()
    }

    fn resize(&mut self, file: &Path, len: usize, run: Run<'_>) -> Result<isize, Errno> {
        self.with_content(file, |content| content.before_resize(file, len));
        let result = run()?;
        self.with_content(file, |content| {
            content.handle_resize(len);
            Ok(())
        });
        Ok(result)
    }

    /// Looks up the names that a call may change, and opens the files that may lose theirs.
    fn before_names(&mut self, paths: &[&Path]) -> io::Result<Vec<(PathBuf, Name, Option<File>)>> {
        let mut names = Vec::new();
        for path in paths {
            let Some(name) = self.look_up(path)? else { continue };
            let is_file = self.names.get(&name).and_then(|node| self.content(node)).is_some();
            let file = if is_file { found(File::open(path))? } else { None };
            names.push((path.to_path_buf(), name, file));
        }
        Ok(names)
    }

    fn handle_names(
        &mut self,
        before: Vec<(PathBuf, Name, Option<File>)>,
        from: Option<&Path>,
    ) -> io::Result<()> {
        let first_new = self.next_node;
        let mut updates = Vec::new();
        for (path, name, _) in &before {
            let is_free = self.names.get(name).is_none();
            if let (None, true, Some(metadata)) = (from, is_free, found(path.symlink_metadata())?) {
                // This file is new, even if it has the inode of one whose end was not seen.
                self.by_inode.remove(&inode(&metadata));
            }
            updates.push(self.update(name.clone(), path)?);
        }
        let named = Vec::from_iter(updates.iter().filter_map(|update| update.node));
        for (_, name, file) in &before {
            let Some(node) = self.names.get(name).filter(|node| !named.contains(node)) else {
                continue;
            };
            self.garbage += 1;
            if let (Some(content), Some(file)) = (self.content(node), file) {
                content.freeze(file)?;
                let metadata = file.metadata()?;
                self.garbage += size(metadata.len()) / PAGE;
                if metadata.nlink() == 0 {
                    self.by_inode.remove(&inode(&metadata));
                }
            }
        }
        self.names.update(updates);
        for (path, name, _) in before {
            // No fsync outside is seen, so what comes from there counts as durable.
            if let Some(node) =
                self.names.get(&name).filter(|it| *it >= first_new && from.is_some())
            {
                self.sync_tree(node, &path)?;
            }
        }
        if self.garbage > self.nodes.len() + self.names.len() {
            self.collect_garbage();
        }
        Ok(())
    }

    fn sync(&mut self, file: &Path, range: Option<Range<usize>>) -> io::Result<()> {
        self.was_synced = true;
        let Some(node) = self.find(file)? else { return Ok(()) };
        if let Some(content) = self.content(node) {
            return content.sync(file, range);
        }
        if self.names.list(node).nth(SMALL_DIRECTORY).is_some() {
            self.set_partial(node, true);
        } else if let Some(path) = found(file.canonicalize())? {
            self.scan_directory(node, &path)?;
        }
        self.names.sync(node, 0);
        Ok(())
    }

    /// Makes a file durable, or a directory with all that is below it.
    fn sync_tree(&mut self, top: NodeId, path: &Path) -> io::Result<()> {
        if self.content(top).is_none() {
            self.scan()?;
        }
        for (path, node) in self.tree(top, path) {
            match self.content(node) {
                Some(content) => _ = found(content.sync(&path, None))?,
                None => self.names.sync(node, 0),
            }
        }
        Ok(())
    }

    /// The paths at and below a node. Each directory precedes its content.
    fn tree(&self, top: NodeId, path: &Path) -> Vec<(PathBuf, NodeId)> {
        let mut tree = vec![(path.to_owned(), top)];
        let mut next = 0;
        while let Some((path, directory)) = tree.get(next).cloned() {
            tree.extend(self.names.list(directory).map(|(name, node)| (path.join(name), node)));
            next += 1;
        }
        tree
    }

    /// The node of an inode, which is new if it is unknown. A socket or a pipe has none.
    fn node(&mut self, path: &Path, metadata: Metadata) -> io::Result<Option<NodeId>> {
        self.was_written |= metadata.is_file() && metadata.len() > 0;
        if let Some(&id) = self.by_inode.get(&inode(&metadata))
            && let Some(node) = self.nodes.get_mut(&id)
            && node.metadata.file_type() == metadata.file_type()
        {
            node.metadata = metadata;
            return Ok(Some(id));
        }
        let kind = match metadata.file_type() {
            kind if kind.is_file() => Kind::File(Content::default()),
            kind if kind.is_dir() => Kind::Directory { is_partial: false },
            kind if kind.is_symlink() => Kind::Symlink(fs::read_link(path)?),
            _ => return Ok(None),
        };
        let id = self.next_node;
        self.next_node += 1;
        self.by_inode.insert(inode(&metadata), id);
        self.nodes.insert(id, Node { metadata, kind });
        Ok(Some(id))
    }

    /// What a name is now.
    fn update(&mut self, name: Name, path: &Path) -> io::Result<Update> {
        let metadata = found(path.symlink_metadata())?;
        let node = metadata.map(|metadata| self.node(path, metadata)).transpose()?.flatten();
        Ok(Update { name, node, words: self.quoted(path) })
    }

    fn content(&mut self, node: NodeId) -> Option<&mut Content> {
        let Kind::File(content) = &mut self.nodes.get_mut(&node)?.kind else { return None };
        Some(content)
    }

    fn collect_garbage(&mut self) {
        let kept = self.names.collect_garbage();
        self.nodes.retain(|node, _| kept.contains(node));
        self.by_inode.retain(|_, node| kept.contains(node));
        self.garbage = 0;
    }

    fn quoted(&self, path: &Path) -> String {
        self.aliases.quoted(path.strip_prefix(&self.root).unwrap_or(path))
    }
}

fn inode(metadata: &Metadata) -> Inode {
    (metadata.ino(), metadata.created().ok())
}

/// A path that leads nowhere is no failure of the model: the user's call may name one, and another
/// program may delete a file at any time.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    use io::ErrorKind::{InvalidFilename, NotADirectory, NotFound};
    match result {
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | InvalidFilename) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
