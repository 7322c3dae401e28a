//! Why a command, a renew or a snapshot is rejected. The four errors shared with etcd keep its texts.

use core::fmt;

use crate::LeaseId;

/// The reason why a lessor rejects an operation (etcd: `ErrNotPrimary`, `ErrLeaseNotFound`, `ErrLeaseExists`,
/// `ErrLeaseTTLTooLarge`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum Error {
    /// This member is not the primary. Only the primary renews, expires and knows remaining times.
    NotPrimary,
    /// No lease has this ID: it was never granted, or has been revoked.
    LeaseNotFound,
    /// A lease with this ID exists already.
    LeaseExists,
    /// The requested TTL is above [`Ttl::MAX`](crate::Ttl::MAX).
    TtlTooLarge,
    /// An item to claim is held by another lease. The ID names the holder of the first such item, in the order of the
    /// claim. (etcd has no claim; its users write a transaction instead.)
    ItemHeld(LeaseId),
    /// An item to attach or claim has an empty key. A [`Member`](crate::Member) rejects such a request. A lessor still
    /// applies such a command, because a log written by an earlier version may contain one.
    EmptyItem,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ItemHeld(holder) => return write!(f, "an item is held by lease {holder}"),
            Self::NotPrimary => "not a primary lessor",
            Self::LeaseNotFound => "lease not found",
            Self::LeaseExists => "lease already exists",
            Self::TtlTooLarge => "too large lease TTL",
            Self::EmptyItem => "an item's key is empty",
        })
    }
}

impl core::error::Error for Error {}

/// Why a lessor cannot recover a [`Snapshot`](crate::Snapshot).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum SnapshotError {
    /// Two records have the same ID.
    LeaseTwice(LeaseId),
    /// A TTL is above [`Ttl::MAX`](crate::Ttl::MAX), or the remaining time is above the TTL.
    TtlOutOfRange(LeaseId),
    /// An item is held by a lease that is missing.
    UnknownHolder(LeaseId),
    /// An item appears twice. The ID names its second holder.
    ItemTwice(LeaseId),
    /// The state of a [`Member`](crate::Member) [announces a recovery](crate::Snapshot::announce_recovery), whose wait
    /// must come first.
    Announced,
}

impl fmt::Display for SnapshotError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaseTwice(id) => write!(f, "duplicate lease {id}"),
            Self::TtlOutOfRange(id) => write!(f, "the TTL of lease {id} is out of range"),
            Self::UnknownHolder(id) => write!(f, "an item is held by lease {id}, which is missing"),
            Self::ItemTwice(id) => write!(f, "duplicate item in lease {id}"),
            Self::Announced => f.write_str("it announces a recovery, whose wait is not over"),
        }
    }
}

impl core::error::Error for SnapshotError {}
