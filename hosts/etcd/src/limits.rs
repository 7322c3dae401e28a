//! A node's timeouts, and the limits that the server's flags set. docs/reference/limits.md lists those that affect
//! clients.

use std::time::Duration;

/// The limits of a [`Node`](crate::Node). Not part of the stable API.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NodeLimits {
    /// The largest write, in encoded bytes.
    pub request_bytes: usize,
    /// The maximum length of each list in a transaction. A nested transaction's limit is its parent's, minus the length
    /// of the parent's longest list.
    pub operations: usize,
    /// The maximum number of operations and comparisons in a transaction, over all levels and branches.
    pub nested_operations: usize,
    /// How long a request waits for a leader, and for this member to catch up.
    pub request_timeout: Duration,
    /// How long a member waits to apply a committed entry. After that it sends a read through the leader's log, and
    /// responds to a write without having applied it.
    pub apply_timeout: Duration,
    /// The TTL, in seconds, of the lease that is granted for a lock or campaign request without one.
    pub lock_ttl: i64,
    /// A keep-alive reports the whole TTL only if its renew took no longer than this.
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
