//! The store's file: locked throughout an open, and checked for outside changes afterwards.

use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::StorageBackend;

use super::files::OpenFile;

/// The file of a store; clones share its locks.
///
/// Validation makes redb open the file several times. If the lock were released in between, two
/// concurrent opens could lock each other out.
#[derive(Clone, Debug)]
pub(super) struct StoreFile(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    file: OpenFile,
    /// Absolute, because the working directory may change.
    path: PathBuf,
    /// The byte ranges that are locked. Tracking them makes locking idempotent.
    locks: Mutex<Vec<Range>>,
    /// The expected header, once `watch` was called.
    header: Mutex<Option<[u8; HEADER_LEN]>>,
    /// The header as of the last successful fsync, once `watch` was called.
    synced_header: Mutex<Option<[u8; HEADER_LEN]>>,
    /// The last I/O error. After a fatal one, redb reports only that an earlier operation failed.
    failure: Mutex<Option<io::Error>>,
}

/// Closing the descriptor would not end its lock while a child process has a copy, as each has
/// until its `exec`. So a refused file is unlocked here; redb unlocks one that it has opened.
impl Drop for Inner {
    fn drop(&mut self) {
        if !self.locks.get_mut().unwrap_or_else(PoisonError::into_inner).is_empty() {
            let _ = self.file.content.close();
        }
    }
}

type Range = (Bound<u64>, Bound<u64>);

/// redb's header holds the IDs and checksums of the last two transactions, so it is unique to each
/// commit.
const HEADER_LEN: usize = 320;
/// The offset of the header's flags byte, and the flag that marks the last commit as a two-phase commit.
const FLAGS: usize = 9;
const TWO_PHASE_COMMIT: u8 = 4;

impl StoreFile {
    pub(super) fn new(file: OpenFile, path: &Path) -> io::Result<Self> {
        Ok(Self(Arc::new(Inner {
            file,
            path: std::path::absolute(path)?,
            locks: Mutex::default(),
            header: Mutex::default(),
            synced_header: Mutex::default(),
            failure: Mutex::default(),
        })))
    }

    /// Starts detecting writes from outside.
    pub(super) fn watch(&self) -> io::Result<()> {
        let mut header = [0; HEADER_LEN];
        self.0.file.content.read(0, &mut header)?;
        *self.header() = Some(header);
        *self.synced_header() = Some(header);
        Ok(())
    }

    /// Describes the change, if the file was written to from outside.
    pub(super) fn overwritten(&self) -> io::Result<Option<&'static str>> {
        self.differs_from(self.header().as_ref())
    }

    /// The last I/O error, if any.
    pub(super) fn failure(&self) -> Option<io::Error> {
        self.0.failure.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(copy)
    }

    fn record_error<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| {
            *self.0.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(copy(error));
        })
    }

    /// Describes the change, if the path is known to no longer refer to this file.
    pub(super) fn renamed(&self) -> Option<&'static str> {
        match (self.0.file.is_at)(&self.0.path) {
            Ok(true) => None,
            Ok(false) => Some("its file was replaced"),
            Err(error) if is_missing(&error) => Some("its file was removed or renamed"),
            // For example, the process has dropped its permission to search the directory.
            Err(_) => None,
        }
    }

    /// Whether this path names this file.
    pub(super) fn is_at(&self, path: &Path) -> bool {
        (self.0.file.is_at)(path).is_ok_and(|is_at| is_at)
    }

    fn differs_from(&self, header: Option<&[u8; HEADER_LEN]>) -> io::Result<Option<&'static str>> {
        let Some(header) = header else { return Ok(None) };
        let mut found = [0; HEADER_LEN];
        match self.0.file.content.read(0, &mut found) {
            Ok(()) if found == *header => Ok(None),
            Ok(()) => Ok(Some(OVERWRITTEN)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(Some(OVERWRITTEN)),
            Err(error) => Err(error),
        }
    }

    fn header(&self) -> MutexGuard<'_, Option<[u8; HEADER_LEN]>> {
        self.0.header.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn synced_header(&self) -> MutexGuard<'_, Option<[u8; HEADER_LEN]>> {
        self.0.synced_header.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Restores the last fsynced header. After a failed fsync, Linux keeps the pages in its cache but never writes
    /// them. Unless the last commit had two phases, the next open adopts the newest commit that it can read, and a
    /// later power loss would corrupt the store. redb uses one-phase commits when it compacts.
    fn roll_back_header(&self) {
        let written = *self.header();
        let synced = *self.synced_header();
        if let Some((written, synced)) = written.zip(synced)
            && written[FLAGS] & TWO_PHASE_COMMIT == 0
        {
            // The caller gets the error of the fsync.
            let _ = self.write(0, &synced);
        }
    }

    fn locks(&self) -> MutexGuard<'_, Vec<Range>> {
        self.0.locks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const OVERWRITTEN: &str = "its file was overwritten";

impl StorageBackend for StoreFile {
    fn len(&self) -> io::Result<u64> {
        self.record_error(self.0.file.content.len())
    }

    /// Fails if the file was overwritten. redb trusts every page that it reads after the open, even while it closes,
    /// and would panic on the pages of a different database state.
    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if self.overwritten()?.is_some() {
            return Err(io::Error::other(OVERWRITTEN));
        }
        self.record_error(self.0.file.content.read(offset, out))
    }

    /// Fails if the file was overwritten. That file may be longer, so even growth could truncate it.
    fn set_len(&self, len: u64) -> io::Result<()> {
        if self.overwritten()?.is_some() {
            return Err(io::Error::other(OVERWRITTEN));
        }
        self.record_error(self.0.file.content.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        let header = *self.header();
        let result = self.0.file.content.sync_data();
        match result {
            Ok(()) => *self.synced_header() = header,
            Err(_) => self.roll_back_header(),
        }
        self.record_error(result)
    }

    /// Fails if the file was overwritten. redb may write evicted pages at any time, which would corrupt that file.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut header = self.header();
        let within = usize::try_from(offset).unwrap_or(HEADER_LEN).min(HEADER_LEN);
        let part = data.len().min(HEADER_LEN - within);
        if self.differs_from(header.as_ref())?.is_some() {
            return Err(io::Error::other(OVERWRITTEN));
        }
        self.record_error(self.0.file.content.write(offset, data))?;
        if let Some(header) = &mut *header {
            header[within..within + part].copy_from_slice(&data[..part]);
        }
        Ok(())
    }

    fn close(&self) -> io::Result<()> {
        self.locks().clear();
        self.0.file.content.close()
    }

    fn try_lock_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, redb::BackendError> {
        let mut locks = self.locks();
        if locks.contains(&(start, end)) {
            return Ok(true);
        }
        let locked = self.0.file.content.try_lock_range(start, end)?;
        if locked {
            locks.push((start, end));
        }
        Ok(locked)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), redb::BackendError> {
        self.locks().retain(|range| *range != (start, end));
        self.0.file.content.unlock_range(start, end)
    }
}

/// Tries to take redb's whole-file lock. Returns false if it is held elsewhere.
pub(super) fn lock_whole(storage: &impl StorageBackend) -> Result<bool, redb::Error> {
    storage
        .try_lock_range(Bound::Unbounded, Bound::Unbounded)
        .map_err(|error| redb::StorageError::from(error).into())
}

fn copy(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
