//! A disk as the file system of a whole program, with any number of files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lessor::backend::{BackendError, Files, OpenFile, RedbBackend};
use lessor_raft::internal::{BesideStore, FileSystem};
use redb::StorageBackend;

use super::handle::FaultyDisk;
use super::mount::{Mount, finish};
use crate::scenario::Unsynced;

/// A disk with named files, as an operator sees it. Directories are only parts of names.
#[derive(Debug)]
pub struct Volume(pub(crate) FaultyDisk);

/// A process's access to the files of a disk.
pub(crate) struct DiskFiles {
    pub(crate) mount: Mount,
    /// Draws the salt of a new store.
    pub(crate) random: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The size of a new journal, in blocks of 4 KiB. A small one fills up.
    pub(crate) journal_blocks: u64,
}

impl FaultyDisk {
    /// Returns the disk's file system, for a process that does not open its store through it.
    pub(crate) fn files(&self, journal_blocks: u64) -> Arc<dyn FileSystem> {
        let random = Box::new(|| unreachable!("the process does not open a store by its path"));
        Arc::new(DiskFiles { mount: self.mount(), random, journal_blocks })
    }

    /// Returns the Raft journal beside the member's store. A new journal has `blocks` blocks.
    pub(crate) fn journal(&self, blocks: u64) -> BesideStore {
        BesideStore::new(self.files(blocks), Mount::STORE.as_ref(), Some(|storage| storage))
    }
}

impl Default for Volume {
    fn default() -> Self {
        let disk = FaultyDisk::new();
        disk.state().is_volume = true;
        disk.keep_failed_writes_cached();
        Self(disk)
    }
}

impl Volume {
    /// The content of a file, as a process would read it.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<Vec<u8>> {
        self.0.state().get(path.as_ref())
    }

    /// Overwrites a file in place, or unlinks it, durably.
    pub fn put(&self, path: &str, content: Option<&[u8]>) {
        self.0.state().put(path.as_ref(), content);
    }

    /// Deletes all files.
    pub fn clear(&self) {
        self.0.state().erase();
    }

    /// Returns a new volume with what a power cut could leave of this one.
    #[must_use]
    pub fn snapshot(&self, seed: u64) -> Self {
        let copy = Self::default();
        self.0.state().copy_files_to(&copy.0);
        copy.0.cut_power(Unsynced::Tear, seed);
        copy.0.power_on();
        copy
    }
}

impl FileSystem for DiskFiles {
    fn open_store(&self, path: &Path, _: usize) -> Result<RedbBackend, BackendError> {
        finish(RedbBackend::open_in(&self.mount, path, &self.random))
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn io::Read>> {
        let content = self.mount.io()?.get(path).ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(io::Cursor::new(content)))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>> {
        Ok(finish(self.mount.open(path))?.content)
    }

    fn create(&self, path: &Path, _: Option<&Path>) -> io::Result<OpenFile> {
        self.mount.step()?.find_or_create(path);
        finish(self.mount.open(path))
    }

    fn create_temporary(&self, directory: &Path) -> io::Result<(PathBuf, Box<dyn StorageBackend>)> {
        let path = directory.join(format!(".tmp{}", self.mount.state()?.files.len()));
        self.create(&path, None).map(|file| (path, file.content))
    }

    fn create_directory(&self, _: &Path) -> io::Result<()> {
        self.mount.step().map(drop)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.mount.io()?.directory.find(path).is_ok())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.mount.step()?.directory.rename(from, to)
    }

    fn persist(&self, temporary: &Path, to: &Path) -> io::Result<()> {
        let is_renamed = finish(self.mount.rename_unless_taken(temporary, to))?;
        if is_renamed { Ok(()) } else { Err(io::ErrorKind::AlreadyExists.into()) }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        finish(self.mount.remove(path))
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        finish(self.mount.sync(path))
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    fn spool_directory<'a>(&self, _: &'a Path) -> Option<&'a Path> {
        None
    }

    fn free_bytes(&self, _: &Path) -> Option<u64> {
        self.mount.is_full().then_some(0)
    }

    fn journal_bytes(&self) -> u64 {
        self.journal_blocks << 12
    }
}

impl std::fmt::Debug for DiskFiles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.mount.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(volume: &Volume) -> Arc<dyn FileSystem> {
        volume.0.files(0)
    }

    #[test]
    fn failed_write_stays_cached_until_its_page_is_written_again() {
        let volume = Volume::default();
        volume.put("/file", Some(b"old."));
        let file = mount(&volume).open("/file".as_ref()).unwrap();
        file.write(0, b"new").unwrap();
        volume.0.fail_syncs(1, Unsynced::Drop, 0);
        file.sync_data().unwrap_err();
        volume.0.kill_process();
        let file = mount(&volume).open("/file".as_ref()).unwrap();
        file.sync_data().unwrap();
        assert_eq!(volume.get("/file").unwrap(), b"new.");
        assert_eq!(volume.snapshot(0).get("/file").unwrap(), b"old.");
        file.write(3, b"!").unwrap();
        file.sync_data().unwrap();
        assert_eq!(volume.snapshot(0).get("/file").unwrap(), b"new!");
    }

    #[test]
    fn names_need_a_directory_fsync() {
        let volume = Volume::default();
        let files = mount(&volume);
        files.create("/a".as_ref(), None).unwrap();
        files.rename("/a".as_ref(), "/b".as_ref()).unwrap();
        let names = |seed| ["/a", "/b"].map(|name| volume.snapshot(seed).get(name).is_some());
        let outcomes = std::collections::BTreeSet::from_iter((0..8).map(names));
        assert_eq!(outcomes.len(), 4, "each name persists or not, whatever the other does");
        files.sync_directory("/".as_ref()).unwrap();
        assert!((0..8).map(names).all(|names| names == [false, true]));
    }
}
