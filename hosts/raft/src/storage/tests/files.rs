//! A directory of [`Disk`]s, whose names need an fsync of their own.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};

use lessor::backend::{BackendError, OpenFile, RedbBackend};
use redb::StorageBackend;
use test_support::directory::Entries;
use test_support::disk::{Disk, Power};

use crate::lock;
use crate::storage::files::FileSystem;

pub(super) const STORE: &str = "/store";
pub(super) const JOURNAL: &str = "/store.journal";
pub(super) const BLOCK_BYTES: usize = 4_096;

#[derive(Debug)]
pub(super) struct Files {
    pub(super) power: Power,
    pub(super) is_full: AtomicBool,
    entries: Arc<Mutex<Entries<Disk>>>,
    journal_blocks: usize,
}

/// An empty lease store. It is compacted, because each power loss copies it.
static EMPTY_STORE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let disk = Disk::default();
    let database = RedbBackend::with_storage(disk.clone()).unwrap().database();
    Arc::into_inner(database).unwrap().compact().unwrap();
    disk.bytes()
});

impl Files {
    /// A directory with an empty lease store.
    pub(super) fn new(journal_blocks: usize) -> Arc<Self> {
        Self::with(journal_blocks, [(STORE.into(), EMPTY_STORE.clone())])
    }

    fn with(journal_blocks: usize, all: impl IntoIterator<Item = (PathBuf, Vec<u8>)>) -> Arc<Self> {
        let power = Power::default();
        let mut entries = Entries::default();
        for (path, bytes) in all {
            entries.insert(path, Disk::new(bytes, &power));
        }
        entries.sync();
        Arc::new(Self {
            is_full: AtomicBool::new(false),
            entries: Arc::new(Mutex::new(entries)),
            journal_blocks,
            power,
        })
    }

    /// What a power loss leaves. `survives` decides on each name, length and sector that is not durable.
    pub(super) fn after_power_loss(&self, survives: &mut dyn FnMut() -> bool) -> Arc<Self> {
        let entries = lock(&self.entries).surviving(survives);
        let content = |(path, disk): (PathBuf, Disk)| (path, disk.surviving_bytes(survives));
        Self::with(self.journal_blocks, entries.into_iter().map(content))
    }

    pub(super) fn get(&self, path: impl AsRef<Path>) -> io::Result<Disk> {
        lock(&self.entries).get(path)
    }
}

impl FileSystem for Files {
    fn open_store(&self, path: &Path, _: usize) -> Result<RedbBackend, BackendError> {
        RedbBackend::with_storage(self.get(path).map_err(BackendError::other)?)
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn Read>> {
        Ok(Box::new(io::Cursor::new(self.get(path)?.bytes())))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>> {
        Ok(Box::new(self.get(path)?))
    }

    fn create(&self, path: &Path, _: Option<&Path>) -> io::Result<OpenFile> {
        self.power.operate()?;
        let disk = self.get(path).unwrap_or_else(|_| Disk::new(Vec::new(), &self.power));
        lock(&self.entries).insert(path, disk.clone());
        let content = Box::new(disk.clone());
        let entries = self.entries.clone();
        let is_at = move |path: &Path| Ok(lock(&entries).get(path)?.is(&disk));
        Ok(OpenFile { content, is_at: Box::new(is_at) })
    }

    fn create_temporary(&self, directory: &Path) -> io::Result<(PathBuf, Box<dyn StorageBackend>)> {
        let mut paths = (0..).map(|number| directory.join(format!(".tmp{number}")));
        let path = paths.find(|path| self.get(path).is_err()).unwrap();
        self.create(&path, None).map(|file| (path, file.content))
    }

    fn create_directory(&self, _: &Path) -> io::Result<()> {
        self.power.operate()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.get(path).is_ok())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let disk = self.get(from)?;
        self.remove(from)?;
        lock(&self.entries).insert(to, disk);
        Ok(())
    }

    fn persist(&self, temporary: &Path, to: &Path) -> io::Result<()> {
        if self.exists(to)? {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.rename(temporary, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.power.operate()?;
        self.get(path).map(|_| lock(&self.entries).remove(path))
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        self.power.operate()?;
        lock(&self.entries).sync();
        Ok(())
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    fn spool_directory<'a>(&self, _: &'a Path) -> Option<&'a Path> {
        None
    }

    fn free_bytes(&self, _: &Path) -> Option<u64> {
        self.is_full.load(Ordering::Relaxed).then_some(0)
    }

    fn journal_bytes(&self) -> u64 {
        (self.journal_blocks * BLOCK_BYTES) as u64
    }
}
