//! The limits of a node that the server's flags set, and its timeouts. docs/reference/limits.md lists those that clients meet.

use std::time::Duration;

/// The limits of a [`Node`](crate::Node). Not part of the stable API.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NodeLimits {
    /// The largest write, in encoded bytes.
    pub request_bytes: usize,
    /// The longest list of a transaction. A nested one has what its parent's longest list leaves.
    pub operations: usize,
    /// Operations and comparisons over all levels and branches.
    pub nested_operations: usize,
    /// How long a request waits for a leader, and for this member to catch up.
    pub request_timeout: Duration,
    /// A member that has not applied a committed entry after this time leaves the request to the leader.
    pub apply_timeout: Duration,
    /// Of the lease that a lock or campaign without one gets, in seconds.
    pub lock_ttl: i64,
    /// A keep-alive reports the whole TTL only if it was renewed within this time.
    pub renew_age: Duration,
}

pub(crate) const MAX_NESTED_OPERATIONS: usize = 1_024;

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            request_bytes: crate::Node::MAX_REQUEST_BYTES,
            operations: 128,
            nested_operations: MAX_NESTED_OPERATIONS,
            request_timeout: Duration::from_secs(7),
            apply_timeout: Duration::from_secs(1),
            lock_ttl: 60,
            renew_age: Duration::from_millis(250),
        }
    }
}
