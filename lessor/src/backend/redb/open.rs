//! Opening an existing store. Nothing is written before all of it is validated.

use std::io;
use std::io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
use std::ops::Bound;
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use redb::{Builder, Database, ReadableDatabase, StorageBackend};

use super::error::{REDB_FORMAT, corrupt, foreign, io_error, open_error, panic_message};
use super::file::{StoreFile, lock_whole};
use super::files::{Files, parent_of};
use super::overlay::{BLOCK, Overlay};
use super::read::read;
use crate::backend::error::BackendError;
use crate::backend::store::Stored;

/// Opens the store at `path`. `None` if there is none, or if it was replaced meanwhile.
pub(super) async fn open_file(
    files: &impl Files,
    path: &Path,
) -> Result<Option<(Database, StoreFile, Stored)>, BackendError> {
    let failed = |error| io_error(path, "open", error);
    let file = match files.open(path).await {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => {
            let text = "it is a directory; name a file in it";
            return Err(failed(io::Error::new(error.kind(), text)));
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            return Err(foreign(path, "not a regular file"));
        }
        Err(error) => return Err(failed(error)),
    };
    let file = StoreFile::new(file, path).map_err(failed)?;
    let stored = probe(&file, path)?;
    // The file may have been renamed before `probe` locked it.
    if file.renamed().is_some() {
        return Ok(None);
    }
    // A process that was killed while it created the store may not have fsynced the directory. Only the store's file
    // needs to be accessible, and some file systems cannot fsync a directory: those fail with EINVAL.
    if let Err(error) = files.sync(parent_of(path)).await
        && !matches!(error.kind(), PermissionDenied | Unsupported | InvalidInput)
    {
        return Err(io_error(path, "fsync the directory of", error));
    }
    let database = Builder::new()
        .set_cache_size(files.cache_bytes())
        .create_with_backend(file.clone())
        .map_err(|error| open_error(path, error))?;
    Ok(Some((database, file, stored)))
}

/// Reads and validates everything in this file, and writes nothing.
pub(super) fn probe(file: &StoreFile, path: &Path) -> Result<Stored, BackendError> {
    reject_newer(file, path)?;
    let verdict = panic::catch_unwind(AssertUnwindSafe(|| {
        // Verify every page first, so that no corruption shows up later. An ordinary open takes a
        // different path through redb, so rehearse that too, on the same bytes.
        drop(open_in_memory(file, path, true)?);
        if file.len().map_err(|error| io_error(path, "read", error))? == 0 {
            return Err(foreign(path, "an empty file"));
        }
        read(&open_in_memory(file, path, false)?, path)
    }));
    match verdict {
        Ok(stored) => stored,
        Err(panic) => {
            Err(corrupt(path, format!("redb cannot read it: {}", panic_message(&*panic))))
        }
    }
}

/// Rejects a newer redb format, which redb itself would report as corruption. Both commit slots
/// must agree, so that a bit flip does not pass for a newer format.
pub(super) fn reject_newer(storage: &impl StorageBackend, path: &Path) -> Result<(), BackendError> {
    let failed = |error| io_error(path, "read", error);
    let mut header = [0; 193];
    if storage.len().map_err(failed)? < header.len() as u64 {
        return Ok(());
    }
    storage.read(0, &mut header).map_err(failed)?;
    let first = header[64];
    let second = header[192];
    if header.starts_with(b"redb") && first == second && first > REDB_FORMAT {
        let found = first.into();
        let supported = REDB_FORMAT.into();
        return Err(BackendError::Newer { path: path.into(), found, supported });
    }
    Ok(())
}

/// Opens the database with all of redb's writes kept in memory.
pub(super) fn open_in_memory(
    file: &StoreFile,
    path: &Path,
    verify: bool,
) -> Result<Database, BackendError> {
    Builder::new()
        // A scan gains little from a cache.
        .set_cache_size(8 << 20)
        .set_check_integrity_on_open(verify)
        .create_with_backend(Overlay::new(file.clone()))
        .map_err(|error| open_error(path, error))
}

/// Truncates storage whose creation was interrupted by a power loss.
///
/// redb writes its magic number last, and a database without it was never committed to.
pub(super) fn discard_half_created(
    storage: &impl StorageBackend,
    path: &Path,
) -> Result<(), BackendError> {
    let failed = |error| io_error(path, "open", error);
    let unlocked = match lock_whole(storage) {
        Ok(true) => false,
        Ok(false) => return Err(BackendError::Locked { path: path.into() }),
        Err(redb::Error::Unsupported) => true,
        Err(error) => return Err(open_error(path, error)),
    };
    if is_half_created(storage).map_err(failed)? {
        storage.set_len(0).map_err(failed)?;
    }
    if unlocked {
        return Ok(());
    }
    storage
        .unlock_range(Bound::Unbounded, Bound::Unbounded)
        .map_err(|error| open_error(path, redb::StorageError::from(error)))
}

/// Whether the storage holds at most a header, without the magic number.
pub(super) fn is_half_created(storage: &impl StorageBackend) -> io::Result<bool> {
    let len = storage.len()?;
    let mut bytes = [0; BLOCK];
    for block in (0..len).step_by(BLOCK) {
        let part = usize::try_from(len - block).unwrap_or(BLOCK).min(BLOCK);
        let part = &mut bytes[..part];
        storage.read(block, part)?;
        let end = if block == 0 { part.len().min(MAGIC_LEN) } else { part.len() };
        if part[..end].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The length of the magic number that a redb file begins with.
pub(super) const MAGIC_LEN: usize = 9;

pub(super) fn has_no_tables(database: &Database) -> Result<bool, redb::Error> {
    let read = database.begin_read()?;
    Ok(read.list_tables()?.next().is_none() && read.list_multimap_tables()?.next().is_none())
}
