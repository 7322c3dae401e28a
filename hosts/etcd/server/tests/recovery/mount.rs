//! A process's access to its machine's disk. A machine runs one process at a time, so locks always succeed.

use std::ffi::OsString;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};

use futures_util::FutureExt as _;
use lessor::backend::{BackendError, Files, OpenFile, RedbBackend};
use lessor_raft::redb::{self, StorageBackend};
use lessor_raft::simulation::FileSystem;

use crate::disk::PAGE;
use crate::machine::Process;

#[derive(Debug)]
struct Descriptor(Process, usize);

impl Process {
    fn open_inode(&self, inode: usize) -> OpenFile {
        let process = self.clone();
        OpenFile {
            content: Box::new(Descriptor(self.clone(), inode)),
            is_at: Box::new(move |path| Ok(process.disk()?.find(path)? == inode)),
        }
    }

    fn require_free(&self, path: &Path) -> io::Result<()> {
        self.disk()?.find(path).map_or(Ok(()), |_| Err(io::ErrorKind::AlreadyExists.into()))
    }
}

impl StorageBackend for Descriptor {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.disk()?.inodes[self.1].cache.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (disk, start) = (self.0.disk()?, usize::try_from(offset).unwrap());
        let bytes = disk.inodes[self.1].cache.get(start..start + out.len());
        out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.step()?.inodes[self.1].set_len(len.try_into().unwrap());
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let inode = &mut self.0.step()?.inodes[self.1];
        if self.0.fsync_fails() {
            inode.fail_fsync(self.0.world());
            return Err(io::Error::other("input/output error"));
        }
        inode.fsync();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.disk()?.inodes[self.1].write(offset.try_into().unwrap(), data);
        Ok(())
    }

    fn try_lock_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, redb::BackendError> {
        self.unlock_range(start, end).map(|()| true)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), redb::BackendError> {
        let is_whole =
            matches!((start, end), (Bound::Unbounded | Bound::Included(0), Bound::Unbounded));
        if is_whole { Ok(()) } else { Err(redb::BackendError::Unsupported) }
    }
}

impl FileSystem for Process {
    fn open_store(&self, path: &Path, _: usize) -> Result<RedbBackend, BackendError> {
        RedbBackend::open_in(&StoreFiles(self), path, || self.world().random())
            .now_or_never()
            .unwrap()
    }

    fn read(&self, path: &Path) -> io::Result<Box<dyn io::Read>> {
        let disk = self.disk()?;
        Ok(Box::new(io::Cursor::new(disk.inodes[disk.find(path)?].cache.clone())))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn StorageBackend>> {
        Ok(self.open_inode(self.disk()?.find(path)?).content)
    }

    fn create(&self, path: &Path, _: Option<&Path>) -> io::Result<OpenFile> {
        Ok(self.open_inode(self.step()?.find_or_create(path)))
    }

    fn create_temporary(&self, directory: &Path) -> io::Result<(PathBuf, Box<dyn StorageBackend>)> {
        let path = directory.join(format!(".tmp{}", self.disk()?.inodes.len()));
        self.create(&path, None).map(|file| (path, file.content))
    }

    /// Directories are only parts of names.
    fn create_directory(&self, _: &Path) -> io::Result<()> {
        self.step().map(drop)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.disk()?.find(path).is_ok())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut disk = self.step()?;
        let (inode, names) = (disk.find(from)?, disk.change_names());
        names.remove(from);
        names.insert(to.to_owned(), inode);
        Ok(())
    }

    fn persist(&self, temporary: &Path, to: &Path) -> io::Result<()> {
        self.require_free(to).and_then(|()| self.rename(temporary, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.step()?.change_names().remove(path).map(drop).ok_or(io::ErrorKind::NotFound.into())
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        self.step().map(|mut disk| disk.sync_names())
    }

    fn resolve(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    fn spool_directory<'a>(&self, _: &'a Path) -> Option<&'a Path> {
        None
    }

    fn free_bytes(&self, _: &Path) -> Option<u64> {
        None
    }

    fn journal_bytes(&self) -> u64 {
        (self.world().pick(&[2, 16, 64, 128]) * PAGE) as u64
    }
}

struct StoreFiles<'a>(&'a Process);

impl Files for StoreFiles<'_> {
    async fn open(&self, path: &Path) -> io::Result<OpenFile> {
        Ok(self.0.open_inode(self.0.disk()?.find(path)?))
    }

    async fn create(&self, path: &Path) -> io::Result<OpenFile> {
        self.0.require_free(path).and_then(|()| self.0.create(path, None))
    }

    async fn exists(&self, path: &Path) -> bool {
        self.0.exists(path).unwrap_or(false)
    }

    async fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.require_free(to)?;
        let mut disk = self.0.step()?;
        let inode = disk.find(from)?;
        disk.change_names().insert(to.to_owned(), inode);
        Ok(())
    }

    async fn rename_unless_taken(&self, from: &Path, to: &Path) -> io::Result<bool> {
        self.0.persist(from, to).map(|()| true)
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    /// By inode, because temporary names contain the ID of the real process.
    async fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let mut names = Vec::from_iter(self.0.disk()?.names.clone());
        names.sort_by_key(|(_, inode)| *inode);
        Ok(names
            .iter()
            .filter_map(|(path, _)| Some(path.strip_prefix(directory).ok()?.into()))
            .collect())
    }

    async fn sync(&self, directory: &Path) -> io::Result<()> {
        self.0.sync_directory(directory)
    }
}
