//! The order of a listing.

use crate::Instant;

/// The order of a listing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum LeaseOrder {
    /// By ID.
    #[default]
    Id,
    /// By expiry, then by ID (etcd: `Leases`); by ID on a member that is not primary.
    ///
    /// Each renew moves its lease to a later position, so paging may never end while leases are being renewed. Paging
    /// with [`ExpiryUntil`](Self::ExpiryUntil) always ends.
    Expiry,
    /// As `Expiry`, but only the leases that expire at or before this instant. Empty on a member that is not primary.
    ///
    /// Paging ends, because sooner or later each renewed lease expires after the instant. To see all leases, start with
    /// the expiry of the first one plus the longest TTL. A lease that is renewed meanwhile is shown again if it still
    /// expires by the instant. If it was not shown before, and now expires later, it is not shown at all.
    ExpiryUntil(Instant),
}
