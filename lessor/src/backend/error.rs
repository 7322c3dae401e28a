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
    #[error("{}; use a different path, or move this one away", self.condition())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The kind of file that was found.
        found: String,
    },
    /// The store was written by a newer version of this crate.
    #[error("{}; use a newer lessor", self.condition())]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        found: u64,
        /// The newest format that this version reads.
        supported: u64,
    },
    /// The file is a lease store, but corrupt.
    #[error("{}; restore it from a backup, nothing was changed", self.condition())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is corrupt.
        what: String,
    },
    /// The file was removed, renamed, overwritten or restored from a backup while the store was
    /// open, so further commits would be lost. Earlier commits may be gone with the file.
    #[error("{}; find the cause, then reopen it", self.condition())]
    Replaced {
        /// The file.
        path: PathBuf,
        /// What happened to it.
        what: String,
    },
    /// The store belongs to a cluster member: its log is [in the same
    /// file](super::RedbBackend::LOG), but this engine would use a different log.
    #[error("{}; open it as one, or take it out of the group first", self.condition())]
    OfGroup {
        /// The file.
        path: PathBuf,
    },
    /// The store is already open, in this process or another.
    #[error("{}; stop the other process first", self.condition())]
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
    /// A recovery was [announced](super::announce_recovery) on a store that no engine has written.
    #[error(
        "{}; check its path. If the copy is that old, call `announce_recovery_at`",
        self.condition()
    )]
    Unused,
    /// A recovery cannot keep fencing tokens rising, because the store's index is far above the
    /// clock, or above the index that was given in its place. Nothing was changed.
    #[error(
        "{}; correct this host's clock, or call `announce_recovery_at` with {}",
        self.condition(),
        Self::unreached_index(*stored)
    )]
    AheadOfClock {
        /// The store's applied index.
        stored: LogIndex,
        /// The microseconds since 1970, or the index that was given.
        min_index: LogIndex,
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

    /// What is wrong, without the advice, for a host that gives its own. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn condition(&self) -> String {
        match self {
            Self::Foreign { path, found } => {
                format!("{}: not a lease store ({found})", path.display())
            }
            Self::Newer { path, found, supported } => format!(
                "{}: lease store of format {found}, but this version reads up to format {supported}",
                path.display()
            ),
            Self::Damaged { path, what } => {
                format!("{}: corrupt lease store ({what})", path.display())
            }
            Self::Replaced { path, what } => format!(
                "{}: the lease store was removed or modified while open ({what})",
                path.display()
            ),
            Self::OfGroup { path } => {
                format!("{}: the lease store belongs to a member of a group", path.display())
            }
            Self::Locked { path } => {
                format!("{}: the lease store is open elsewhere", path.display())
            }
            Self::Unused => "the lease store is new, so it is no copy that was put back".into(),
            Self::AheadOfClock { stored, min_index } => format!(
                "fencing tokens would repeat, because the store's log index {} is ahead of {}, which is the clock in microseconds or the given index",
                stored.0, min_index.0
            ),
            Self::Io { .. } | Self::OutOfOrder { .. } | Self::Other(_) => self.to_string(),
        }
    }

    /// Describes the index to give after [`AheadOfClock`](Self::AheadOfClock). Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn unreached_index(stored: LogIndex) -> String {
        let index = stored.0.saturating_add(10_000_000_000);
        format!(
            "an index that was never reached, such as {index} at the first recovery of this copy"
        )
    }
}
