//! Why a driver or a call failed.

use std::sync::Arc;

use super::log::LogError;
use super::rejection::{Rejection, RejectionKind};
use crate::backend::BackendError;
use crate::{ConfigError, Digest, Error, ReplicaError, RequestError, SnapshotError};

/// Why a driver could not start, or has ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DriverError {
    /// The settings are invalid. Nothing was opened.
    #[error("the lease engine cannot be opened: {0}")]
    Config(#[from] ConfigError),
    /// The backend failed. Changes that were not durable yet may or may not be stored, and were not
    /// acknowledged.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The stored state, or a snapshot from the log, is inconsistent.
    #[error("{}; restore the store from a backup", self.condition())]
    State(#[from] SnapshotError),
    /// The stored state is consistent, but does not match the stored digest.
    #[error("{}; restore the store from a backup", self.condition())]
    Digest {
        /// The stored digest.
        stored: Digest,
        /// The digest of the state.
        found: Digest,
    },
    /// The log cannot start, or it has ended.
    #[error("the lease engine's log failed: {0}")]
    Log(LogError),
    /// The engine was ended by [`Handle::abort`](super::Handle::abort), or its task is gone: it was aborted, it
    /// panicked, or its runtime was shut down. A commit in flight may still reach the store. Until then the store stays
    /// locked.
    #[error("{}; reopen it", self.condition())]
    Aborted,
}

impl DriverError {
    /// What is wrong, without the advice, for a host that gives its own. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn condition(&self) -> String {
        match self {
            Self::Backend(error) => error.condition(),
            Self::State(error) => format!("the lease state is inconsistent: {error}"),
            Self::Digest { stored, found } => {
                format!("lease state digest mismatch: computed {found}, stored {stored}")
            }
            Self::Aborted => "the lease engine was aborted, or its task was dropped".to_owned(),
            Self::Config(_) | Self::Log(_) => self.to_string(),
        }
    }

    pub(super) fn of_replica(error: ReplicaError) -> Self {
        match error {
            ReplicaError::Config(error) => Self::Config(error),
            ReplicaError::State(error) => Self::State(error),
            ReplicaError::Digest { stored, found } => Self::Digest { stored, found },
            ReplicaError::Announced => Self::State(SnapshotError::Announced),
            ReplicaError::Log(violation) => Self::Log(violation.into()),
        }
    }
}

/// Why a call through a [`Handle`](super::Handle) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The engine answered with an error.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// A limit, a quota, a permission or a failed handshake has kept the call from the engine. Nothing was done.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The engine has ended with this error. The request may or may not have been executed.
    #[error("the lease engine has failed: {0}")]
    Failed(Arc<DriverError>),
    /// The task that renews the lease of a [`KeepAlive`](super::KeepAlive) was dropped, for instance because its
    /// runtime shut down.
    #[error("the lease is no longer renewed: its keep-alive task ended; call `keep_alive` again")]
    Unattended,
}

/// Request errors and rejections compare by value. Engine failures compare by identity, because I/O errors are not comparable.
impl PartialEq for CallError {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Request(one), Self::Request(other)) => one == other,
            (Self::Rejected(one), Self::Rejected(other)) => one == other,
            (Self::Failed(one), Self::Failed(other)) => Arc::ptr_eq(one, other),
            (Self::Unattended, Self::Unattended) => true,
            (Self::Request(_) | Self::Rejected(_) | Self::Failed(_) | Self::Unattended, _) => false,
        }
    }
}

impl Eq for CallError {}

impl CallError {
    /// The lessor's own error, if that is the reason.
    #[must_use]
    pub fn refusal(&self) -> Option<Error> {
        match self {
            Self::Request(RequestError::Refused(error)) => Some(*error),
            Self::Request(RequestError::NotPrimary { .. }) => Some(Error::NotPrimary),
            Self::Request(RequestError::Unknown | RequestError::Stopped)
            | Self::Rejected(_)
            | Self::Failed(_)
            | Self::Unattended => None,
        }
    }
}

/// The error returned to a member that [forwarded](super::Forward) the request to this engine.
impl From<CallError> for RequestError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Request(error) => error,
            // Peers cannot decode a further variant. The forwarding handle restores the cause.
            CallError::Rejected(why) if why.kind() == RejectionKind::TooLarge => {
                Self::Refused(Error::EmptyItem)
            }
            CallError::Rejected(_) => Self::NotPrimary { leader: None },
            CallError::Failed(_) | CallError::Unattended => Self::Unknown,
        }
    }
}
