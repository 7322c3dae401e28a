//! A process's view of the disk: redb's storage interface, and named files.

use std::ffi::OsString;
use std::fmt;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::MutexGuard;
use std::task::{Context, Poll, Waker};

use lessor::backend::{Files, OpenFile};
use lessor_test::internal::survival::Operation;
use lessor_test::internal::{DiskOperation, Injected};
use redb::{BackendError, StorageBackend};

use super::content::{FileId, out_of_range};
use super::directory;
use super::handle::FaultyDisk;
use super::power::directory_seed;
use super::state::{DiskState, power_lost};

/// A process's access to a [`FaultyDisk`], for `redb::Builder::create_with_backend`.
///
/// Every method fails after a power cut or a kill. It supports only redb's exclusive whole-file
/// lock, which detects a second open. `close`, a power cut and a kill release the lock.
pub struct Mount {
    disk: FaultyDisk,
    epoch: u64,
    id: u64,
    file: FileId,
    cache_bytes: usize,
}

impl FaultyDisk {
    /// Gives a process access to the disk, until the next power cut or kill.
    ///
    /// A mount made while the power is off is never valid.
    #[must_use]
    pub fn mount(&self) -> Mount {
        let mut state = self.state();
        // An aborted engine leaves its process alive, so no kill has dropped the cache.
        state.drop_stale_cache();
        state.mounts += 1;
        Mount {
            disk: self.clone(),
            epoch: state.epoch,
            id: state.mounts,
            file: FileId::STORE,
            cache_bytes: usize::MAX,
        }
    }
}

impl Mount {
    /// The path of a member's store.
    pub(crate) const STORE: &str = directory::STORE;

    /// Opens another descriptor, with its own lock ownership.
    fn open_file(&self, mut state: MutexGuard<'_, DiskState>, file: FileId) -> OpenFile {
        state.mounts += 1;
        let disk = self.disk.clone();
        OpenFile {
            content: Box::new(Self { id: state.mounts, file, ..self.duplicate() }),
            is_at: Box::new(move |path| Ok(disk.state().directory.find(path)? == file)),
        }
    }

    /// Exposes an operation in a real directory to the faults of this disk.
    pub(crate) fn inject(&self, operation: DiskOperation) -> Option<Injected> {
        let Ok(mut state) = self.state() else { return Some(Injected::Refusal) };
        if let Some(fuse) = state.tick_fuse(operation == DiskOperation::Sync) {
            state.cut_power(fuse.unsynced, fuse.seed);
            return Some(Injected::PowerCut(directory_seed(fuse.unsynced, fuse.seed)));
        }
        match operation {
            DiskOperation::Append if state.media.full => {
                state.media.failures.refused += 1;
                Some(Injected::NoSpace)
            }
            DiskOperation::Append | DiskOperation::Change => None,
            DiskOperation::Sync => {
                let (unsynced, seed) = state.media.poll_fsync_failure()?;
                Some(Injected::FailedSync(directory_seed(unsynced, seed)))
            }
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.disk.state().media.full
    }

    /// Like [`state`](Self::state), for an operation before which a trap may end the process.
    pub(super) fn step(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let trap = self.state()?.poll_trap();
        if let Some(callback) = trap {
            callback();
        }
        self.io()
    }

    /// Like [`state`](Self::state), for an operation that an injected I/O error can fail.
    pub(super) fn io(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.state()?;
        state.media.poll_io_error().map(|()| state)
    }

    /// Sets how much redb may cache of a store that is opened by its name. With 0, it reads each page that it needs.
    pub(crate) fn with_cache(self, cache_bytes: usize) -> Self {
        Self { cache_bytes, ..self }
    }

    fn duplicate(&self) -> Self {
        Self { disk: self.disk.clone(), ..*self }
    }

    /// Locks the disk's state, if this mount is still valid.
    pub(super) fn state(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.disk.state();
        if state.off || state.machine.as_ref().is_some_and(FaultyDisk::power_is_off) {
            Err(power_lost())
        } else if state.epoch != self.epoch {
            Err(io::Error::other("the process that mounted this disk is dead"))
        } else {
            Ok(state)
        }
    }
}

impl StorageBackend for Mount {
    fn len(&self) -> io::Result<u64> {
        Ok(self.io()?.file(self.file).cache.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let mut state = self.io()?;
        let file = state.file(self.file);
        let range = file.range(offset, out.len()).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(&file.cache[range]);
        state.counters.reads += 1;
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(|_| out_of_range())?;
        self.step()?.submit(self.file, Operation::SetLen(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.step()?.fsync(self.file)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut state = self.io()?;
        let end = usize::try_from(offset).map_err(|_| out_of_range())?.saturating_add(data.len());
        if self.file != FileId::STORE && end > state.file(self.file).cache.len() {
            state.submit(self.file, Operation::SetLen(end))?;
        }
        let start = state.file(self.file).range(offset, data.len())?.start;
        state.submit(self.file, Operation::Write(start, data.to_vec()))
    }

    fn close(&self) -> io::Result<()> {
        self.state()?.locks.retain(|_, id| *id != self.id);
        Ok(())
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        require_whole_file(start, end)?;
        let contender = self.state()?.poll_contender();
        if let Some(contender) = contender {
            contender();
        }
        Ok(*self.state()?.locks.entry(self.file).or_insert(self.id) == self.id)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        require_whole_file(start, end)?;
        Ok(self.close()?)
    }
}

impl Files for Mount {
    fn cache_bytes(&self) -> usize {
        self.cache_bytes.min(lessor::internal::knobs::CACHE_BYTES.get())
    }

    async fn open(&self, path: &Path) -> io::Result<OpenFile> {
        let state = self.io()?;
        let file = state.directory.find(path)?;
        Ok(self.open_file(state, file))
    }

    /// Creates a file. A disk that is not a volume holds only one store, so it first discards any unfinished one.
    async fn create(&self, path: &Path) -> io::Result<OpenFile> {
        let mut state = self.step()?;
        if !state.is_volume {
            state.erase();
            state.directory.link(path, FileId::STORE);
            return Ok(self.open_file(state, FileId::STORE));
        }
        state.directory.require_free(path)?;
        let file = state.find_or_create(path);
        Ok(self.open_file(state, file))
    }

    async fn exists(&self, path: &Path) -> bool {
        self.state().is_ok_and(|state| state.directory.find(path).is_ok())
    }

    async fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let directory = &mut self.step()?.directory;
        let file = directory.find(from)?;
        directory.require_free(to).map(|()| directory.link(to, file))
    }

    async fn rename_unless_taken(&self, from: &Path, to: &Path) -> io::Result<bool> {
        let directory = &mut self.step()?.directory;
        if directory.find(to).is_ok() {
            return Ok(false);
        }
        directory.rename(from, to).map(|()| true)
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.step()?.directory.unlink(path).map(drop)
    }

    async fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        let state = self.io()?;
        let is_listed = |path: &&Path| !state.is_volume || path.parent() == Some(directory);
        let paths = state.directory.paths().into_iter().filter(is_listed);
        Ok(paths.filter_map(Path::file_name).map(Into::into).collect())
    }

    async fn sync(&self, _directory: &Path) -> io::Result<()> {
        let mut state = self.step()?;
        // Fuses and failing fsyncs hit the directory too, if it has something to write.
        if state.directory.is_dirty() {
            state.fsync(FileId::DIRECTORY)?;
        }
        state.directory.fsync();
        Ok(())
    }
}

impl fmt::Debug for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mount").field("epoch", &self.epoch).field("id", &self.id).finish()
    }
}

/// Runs a future that waits for nothing outside itself, as those of [`Files`] do.
pub(crate) fn finish<T>(future: impl Future<Output = T>) -> T {
    let mut future = Box::pin(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return result;
        }
    }
}

fn require_whole_file(start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
    match (start, end) {
        (Bound::Unbounded | Bound::Included(0), Bound::Unbounded) => Ok(()),
        (Bound::Unbounded | Bound::Included(_) | Bound::Excluded(_), _) => {
            Err(BackendError::Unsupported)
        }
    }
}
