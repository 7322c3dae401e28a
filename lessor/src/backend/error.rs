//! Storage errors.

use std::error::Error;
use std::io;
use std::path::PathBuf;

use crate::LogIndex;

/// Why a store cannot be used.
///
/// Each message is one sentence: what is wrong, where, and what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackendError {
    /// The file is not a lease store.
    #[error("{}: not a lease store ({found}); use a different path, or move this one away", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The kind of file that was found.
        found: String,
    },
    /// The store was written by a newer version of this crate.
    #[error(
        "{}: lease store of format {found}, but this version reads up to format {supported}; use a newer lessor",
        path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
        /// The newest format that this version reads.
        supported: u64,
    },
    /// The file is a lease store, but corrupt.
    #[error("{}: corrupt lease store ({what}); restore it from a backup, nothing was changed", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is corrupt.
        what: String,
    },
    /// The file was removed, renamed, overwritten or restored from a backup while the store was
    /// open, so further commits would be lost. Earlier commits may be gone with the file.
    #[error(
        "{}: the lease store was removed or modified while open ({what}); find the cause, then reopen it",
        path.display()
    )]
    Replaced {
        /// The file.
        path: PathBuf,
        /// What happened to it.
        what: String,
    },
    /// The store belongs to a cluster member: its log is [in the same
    /// file](super::RedbBackend::LOG), but this engine would use a different log.
    #[error(
        "{}: the lease store belongs to a member of a group; open it as one, or take it out of the group first",
        path.display()
    )]
    OfGroup {
        /// The file.
        path: PathBuf,
    },
    /// The store is already open, in this process or another.
    #[error("{}: the lease store is open elsewhere; stop the other process first", path.display())]
    Locked {
        /// The file.
        path: PathBuf,
    },
    /// An I/O operation failed.
    #[error("{}: cannot {doing} the lease store: {error}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The operation that failed, such as open, create, read or write.
        doing: &'static str,
        /// The underlying error.
        #[source]
        error: io::Error,
    },
    /// The transaction does not follow the last one, which is a bug of the caller.
    #[error("transaction after {after} rejected: the lease store's applied index is {stored}")]
    OutOfOrder {
        /// The index that the transaction starts at.
        after: LogIndex,
        /// The store's applied index.
        stored: LogIndex,
    },
    /// An error of a host's own backend, made by [`BackendError::other`].
    #[error(transparent)]
    Other(Box<dyn Error + Send + Sync>),
}

impl BackendError {
    /// Wraps an error or a message from a custom backend.
    ///
    /// ```
    /// use lessor::backend::BackendError;
    ///
    /// let error = BackendError::other("node 3 has no quorum; start another one");
    /// assert_eq!(error.to_string(), "node 3 has no quorum; start another one");
    /// ```
    pub fn other(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Other(error.into())
    }
}
