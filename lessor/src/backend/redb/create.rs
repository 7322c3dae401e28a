//! Atomic creation of a store, safe against concurrent creators.
//!
//! Each attempt builds and locks a complete store under a temporary name, then links it to the
//! final path. Only one link succeeds; the losers remove their files.
//!
//! The winner also removes leftovers of interrupted attempts, but only those it can lock. A creator
//! whose file was removed before it took the lock detects that and retries.

use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::{Builder, Database};

use super::error::{io_error, redb_error};
use super::file::{StoreFile, lock_whole};
use super::files::{Files, TEMPORARY_SUFFIX, parent_of, temporary_path};
use super::tables::initialize;
use crate::backend::error::BackendError;

/// Creates the store. `None` if the path is taken by now.
pub(super) async fn create(
    files: &impl Files,
    path: &Path,
    draw: &mut impl FnMut() -> u64,
) -> Result<Option<(Database, StoreFile)>, BackendError> {
    let failed = |error| io_error(path, "create", error);
    if path.file_name().is_none() {
        return Err(failed(io::Error::new(io::ErrorKind::InvalidInput, "the path names no file")));
    }
    // A dangling symlink also counts as an existing path.
    if files.exists(path).await {
        return Ok(None);
    }
    let attempt = Attempt::make(files, path, draw).await?;
    // The attempt holds the file's lock from here until the backend is dropped.
    let named = publish(files, &attempt.name, path).await;
    if !matches!(named, Ok(true)) {
        // Remove the temporary file while it is locked. A cleanup error must not mask the original one.
        let _ = files.remove(&attempt.name).await;
    }
    if !named.map_err(failed)? {
        return Ok(None);
    }
    files.sync(parent_of(path)).await.map_err(failed)?;
    // The store is durable, so cleanup is best effort.
    let _ = remove_leftovers(files, path).await;
    Ok(Some((attempt.database, attempt.file)))
}

/// A complete, locked store under a temporary name.
struct Attempt {
    name: PathBuf,
    file: StoreFile,
    database: Database,
}

impl Attempt {
    async fn make(
        files: &impl Files,
        path: &Path,
        draw: &mut impl FnMut() -> u64,
    ) -> Result<Self, BackendError> {
        loop {
            let name = own_name(path);
            let file = match files.create(&name).await {
                Ok(file) => file,
                // A process with the same PID created this file, earlier or in another container.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    let directory = parent_of(path).display();
                    let text = format!("directory {directory} does not exist; create it first");
                    return Err(io_error(path, "create", io::Error::new(error.kind(), text)));
                }
                Err(error) => return Err(io_error(path, "create", error)),
            };
            let file =
                StoreFile::new(file, path).map_err(|error| io_error(path, "create", error))?;
            let database = Builder::new()
                .set_cache_size(files.cache_bytes())
                .create_with_backend(file.clone())
                .map_err(redb::Error::from)
                .and_then(|database| initialize(&database, Some(draw())).map(|()| database));
            match database {
                Ok(database) if file.is_at(&name) => return Ok(Self { name, file, database }),
                // Another creator mistook the file for a leftover before it was locked, so retry.
                Ok(_) | Err(redb::Error::DatabaseAlreadyOpen) => {}
                Err(error) => {
                    if file.is_at(&name) {
                        let _ = files.remove(&name).await;
                    }
                    return Err(redb_error(path, "create", error));
                }
            }
        }
    }
}

/// A temporary path next to the store, unique within this process.
#[expect(
    clippy::disallowed_methods,
    reason = "keeps the names of two processes apart; nothing shows it"
)]
fn own_name(path: &Path) -> PathBuf {
    static ATTEMPTS: AtomicU64 = AtomicU64::new(0);
    let attempt = ATTEMPTS.fetch_add(1, Ordering::Relaxed);
    temporary_path(path, &format!("{}.{attempt}", process::id()))
}

/// Renames `new` to `path` without overwriting. Returns false if `path` exists.
async fn publish(files: &impl Files, new: &Path, path: &Path) -> io::Result<bool> {
    match files.link(new, path).await {
        Ok(()) => files.remove(new).await.map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        // No hard links on this file system.
        Err(_) => files.rename_unless_taken(new, path).await,
    }
}

/// Removes the files of interrupted creations.
async fn remove_leftovers(files: &impl Files, path: &Path) -> io::Result<()> {
    for name in files.names(parent_of(path)).await? {
        if is_leftover(&name, path) {
            // One failure must not stop the cleanup.
            let _ = remove_if_unlocked(files, &path.with_file_name(name)).await;
        }
    }
    Ok(())
}

/// Matches `<store>.new.<process>.<number>`, and `<store>.new`, which older releases leave.
fn is_leftover(name: &OsStr, path: &Path) -> bool {
    let store = path.file_name().unwrap_or_default().as_encoded_bytes();
    let end = name.as_encoded_bytes().strip_prefix(store);
    let Some(end) = end.and_then(|end| end.strip_prefix(TEMPORARY_SUFFIX.as_bytes())) else {
        return false;
    };
    let number = |part: &[u8]| !part.is_empty() && part.iter().all(u8::is_ascii_digit);
    let mut parts = end.split(|byte| *byte == b'.');
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(b""), None, None, None) => true,
        (Some(b""), Some(process), Some(attempt), None) => number(process) && number(attempt),
        _ => false,
    }
}

async fn remove_if_unlocked(files: &impl Files, leftover: &Path) -> Result<(), redb::Error> {
    let file = StoreFile::new(files.open(leftover).await?, leftover)?;
    // Lock first: only the lock holder may remove the file, so the check stays true.
    if lock_whole(&file)? && file.is_at(leftover) {
        files.remove(leftover).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::system::{System, ready};
    use super::*;

    #[test]
    fn only_temporary_names_are_leftovers() {
        let path = Path::new("folder/leases.redb");
        for name in ["leases.redb.new", "leases.redb.new.1.0", "leases.redb.new.4711.12"] {
            assert!(is_leftover(OsStr::new(name), path), "{name}");
        }
        for name in [
            "leases.redb",
            "leases.redb.old",
            "leases.redb.new.old",
            "leases.redb.new.1",
            "leases.redb.new.1.",
            "leases.redb.new.1.x",
            "leases.redb.new.1.0.bak",
            "leases.redb.new.lock",
            "other.redb.new",
            "leases.redb.newer",
        ] {
            assert!(!is_leftover(OsStr::new(name), path), "{name}");
        }
    }

    #[test]
    fn locked_leftover_is_kept() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("leases.redb");
        let files = System::new();
        let attempt = ready(Attempt::make(&files, &path, &mut || 0)).unwrap();
        ready(remove_if_unlocked(&files, &attempt.name)).unwrap();
        assert!(attempt.file.is_at(&attempt.name));
        let Attempt { name, file, database } = attempt;
        drop((file, database));
        ready(remove_if_unlocked(&files, &name)).unwrap();
        assert!(!name.exists());
    }
}
