//! Conversion of redb and I/O errors to [`BackendError`].

use std::any::Any;
use std::io;
use std::path::Path;

use crate::backend::error::BackendError;

pub(super) fn redb_error(
    path: &Path,
    doing: &'static str,
    error: impl Into<redb::Error>,
) -> BackendError {
    use redb::Error;
    let error = error.into();
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "redb has many errors that only a bug leads to, and gets more"
    )]
    match error {
        Error::DatabaseAlreadyOpen | Error::LockProtocolMismatch => {
            BackendError::Locked { path: path.into() }
        }
        Error::Corrupted(what) => corrupt(path, format!("redb: {what}")),
        Error::UpgradeRequired(found) => {
            foreign(path, format!("a redb file of the old format {found}"))
        }
        Error::TableTypeMismatch { .. }
        | Error::TableIsMultimap(_)
        | Error::TypeDefinitionChanged { .. }
        | Error::TableDoesNotExist(_) => corrupt(path, format!("redb: {error}")),
        Error::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
            corrupt(path, "the file is truncated")
        }
        Error::Io(error) => io_error(path, doing, error),
        error => io_error(path, doing, io::Error::other(error)),
    }
}

/// As [`redb_error`], for a file that may not be a database at all.
pub(super) fn open_error(path: &Path, error: impl Into<redb::Error>) -> BackendError {
    let error = error.into();
    // This is how redb reports a wrong magic number.
    if matches!(&error, redb::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData) {
        return foreign(path, "not a redb file");
    }
    redb_error(path, "open", error)
}

/// The file format of redb 4 (redb: `FILE_FORMAT_VERSION3`).
pub(super) const REDB_FORMAT: u8 = 3;

pub(super) fn io_error(path: &Path, doing: &'static str, error: io::Error) -> BackendError {
    BackendError::Io { path: path.into(), doing, error }
}

pub(super) fn foreign(path: &Path, found: impl Into<String>) -> BackendError {
    BackendError::Foreign { path: path.into(), found: found.into() }
}

pub(super) fn replaced(path: &Path, what: impl Into<String>) -> BackendError {
    BackendError::Replaced { path: path.into(), what: what.into() }
}

pub(super) fn corrupt(path: &Path, what: impl Into<String>) -> BackendError {
    BackendError::Damaged { path: path.into(), what: what.into() }
}

pub(super) fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<&str>()
        .copied()
        .or_else(|| panic.downcast_ref::<String>().map(String::as_str))
        .unwrap_or("it panicked")
}
