//! Errors, with the codes and texts that etcd's clients match.

use lessor::RequestError;
use lessor::driver::{CallError, RejectionKind};

use crate::knobs::refusing::{READ_BYTES, TXN_DEPTH, WRITE_BYTES};
use crate::limits::MAX_NESTED_OPERATIONS;
use crate::proto::store::reply::Refusal;

/// Why a request failed. Only after [`Timeout`](Self::Timeout) and [`Stopped`](Self::Stopped) may a write have been
/// applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the texts say it")]
pub enum Error {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOperations,
    #[error(
        "etcdserver: txn request has over {} levels or {MAX_NESTED_OPERATIONS} operations in all; split it",
        TXN_DEPTH.default
    )]
    TooComplex,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: invalid sort option")]
    InvalidSort,
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error(
        "etcdserver: request reads over {} MiB ({} MiB if it writes), or visits too many keys; set a limit or split it",
        READ_BYTES.default >> 20,
        WRITE_BYTES.default >> 20
    )]
    TooExpensive,
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    TtlTooLarge,
    #[error("etcdserver: no leader")]
    NoLeader,
    #[error("etcdserver: request timed out")]
    Timeout,
    #[error("etcdserver: request timed out, waiting for the applied index took too long")]
    Lagging,
    #[error("etcdserver: server stopped")]
    Stopped,
    #[error("mutex: session is expired")]
    SessionExpired,
    #[error("election: not leader")]
    NotElected,
    #[error("election: no leader")]
    NoneElected,
    #[error("\"leader\" field must be provided")]
    MissingLeaderKey,
    #[error("etcdserver: this member does not vote yet")]
    Learner,
}

impl Error {
    /// The gRPC status code.
    #[must_use]
    pub fn code(self) -> i32 {
        match self {
            Self::SessionExpired
            | Self::NotElected
            | Self::NoneElected
            | Self::MissingLeaderKey => 2,
            Self::EmptyKey
            | Self::KeyNotFound
            | Self::ValueProvided
            | Self::LeaseProvided
            | Self::TooManyOperations
            | Self::TooComplex
            | Self::DuplicateKey
            | Self::InvalidSort
            | Self::RequestTooLarge => 3,
            Self::LeaseNotFound => 5,
            Self::NoSpace | Self::TooExpensive | Self::TooManyRequests => 8,
            Self::LeaseExists => 9,
            Self::Compacted | Self::FutureRevision | Self::TtlTooLarge => 11,
            Self::NoLeader | Self::Timeout | Self::Lagging | Self::Stopped | Self::Learner => 14,
        }
    }

    pub(crate) fn check(refusal: Refusal) -> Result<(), Self> {
        Err(match refusal {
            Refusal::None => return Ok(()),
            Refusal::KeyNotFound => Self::KeyNotFound,
            Refusal::LeaseNotFound => Self::LeaseNotFound,
            Refusal::Compacted => Self::Compacted,
            Refusal::FutureRevision => Self::FutureRevision,
            Refusal::NoSpace => Self::NoSpace,
            Refusal::TooExpensive => Self::TooExpensive,
        })
    }

    pub(crate) fn of_refusal(refusal: Refusal) -> Self {
        Self::check(refusal).expect_err("an error is a refusal")
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the enums are non-exhaustive")]
    pub(crate) fn of_call(error: &CallError) -> Self {
        use lessor::Error::{EmptyItem, LeaseExists, LeaseNotFound, NotPrimary, TtlTooLarge};
        match error {
            CallError::Request(RequestError::Refused(LeaseNotFound)) => Self::LeaseNotFound,
            CallError::Request(RequestError::Refused(LeaseExists)) => Self::LeaseExists,
            CallError::Request(RequestError::Refused(TtlTooLarge)) => Self::TtlTooLarge,
            CallError::Request(RequestError::Refused(EmptyItem)) => Self::EmptyKey,
            CallError::Rejected(why) => match why.kind() {
                RejectionKind::TooLarge => Self::RequestTooLarge,
                RejectionKind::Quota => Self::NoSpace,
                RejectionKind::Limit => Self::TooManyRequests,
                _ => Self::NoLeader,
            },
            CallError::Request(
                RequestError::Refused(NotPrimary) | RequestError::NotPrimary { .. },
            ) => Self::NoLeader,
            CallError::Request(RequestError::Unknown) => Self::Timeout,
            _ => Self::Stopped,
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::driver::Rejection;

    use super::*;

    #[test]
    fn kind_of_a_rejection_decides() {
        for (kind, expected) in [
            (RejectionKind::TooLarge, Error::RequestTooLarge),
            (RejectionKind::Quota, Error::NoSpace),
            (RejectionKind::Limit, Error::TooManyRequests),
            (RejectionKind::Certificate, Error::NoLeader),
        ] {
            assert_eq!(Error::of_call(&Rejection::new(kind, "").into()), expected);
        }
    }
}
