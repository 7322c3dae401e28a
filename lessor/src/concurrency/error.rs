//! Why a session, lock or election failed.

use crate::driver::{CallError, may_succeed_later};

/// Why a session, lock or election failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A lock or election has no name.
    #[error("the name of a lock or election is empty; use at least one byte")]
    EmptyName,
    /// A name is over its limit.
    #[error("the name has {length} bytes, but the limit is {limit}; shorten or hash it")]
    #[non_exhaustive]
    NameTooLong {
        /// The length of the name, in bytes.
        length: usize,
        /// The maximum length, in bytes.
        limit: usize,
    },
    /// A candidate's value is over its limit.
    #[error(
        "the value has {length} bytes, but the limit is {limit}; campaign with a reference to it"
    )]
    #[non_exhaustive]
    ValueTooLong {
        /// The length of the value, in bytes.
        length: usize,
        /// The maximum length, in bytes.
        limit: usize,
    },
    /// The lease was revoked or not renewed in time, or the engine has ended.
    #[error("the session is lost ({}); open a new one", cause(.0))]
    SessionLost(CallError),
    /// [`Session::close`](super::Session::close) was called.
    #[error("the session is closed; open a new one")]
    SessionClosed,
    /// Another caller removed the item that held the lock or the place in its queue.
    #[error("the lock's item was removed; lock again")]
    LockLost,
    /// No leader responded in time, with the last error.
    #[error(
        "no leader responded in time ({0}); check that there is a quorum and that this member forwards"
    )]
    Unavailable(CallError),
    /// The engine rejected a request or has ended.
    #[error(transparent)]
    Call(#[from] CallError),
}

fn cause(error: &CallError) -> String {
    if matches!(error, CallError::Request(_)) && may_succeed_later(error) {
        "no renew succeeded within the TTL".to_owned()
    } else {
        error.to_string()
    }
}
