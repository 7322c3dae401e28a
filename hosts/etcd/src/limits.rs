//! Thresholds that only tests change, so that small runs cross them. docs/SERVER.md lists those that clients meet.

use std::time::Duration;

pub(crate) const MAX_DEPTH: usize = 16;
pub(crate) const MAX_NESTED_OPERATIONS: usize = 1_024;
pub(crate) const MAX_READ_BYTES: usize = 64 << 20;
pub(crate) const MAX_WRITE_BYTES: usize = 8 << 20;

/// The thresholds of a [`Node`](crate::Node). Not part of the stable API.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NodeLimits {
    /// The largest write, in encoded bytes.
    pub request_bytes: usize,
    /// The longest list of a transaction. A nested one has what its parent's longest list leaves.
    pub operations: usize,
    /// The levels of a transaction.
    pub depth: usize,
    /// Operations and comparisons over all levels and branches.
    pub nested_operations: usize,
    /// What a read may return or compare.
    pub read_bytes: usize,
    /// How many keys a read may visit on an async thread.
    pub small_read_keys: usize,
    /// What a read may return or compare on an async thread.
    pub small_read_bytes: usize,
    /// For the watches of one stream: each counts its keys and a fixed overhead.
    pub stream_bytes: usize,
    /// A poll of a watch stream passes over about so many changes. At least 1.
    pub changes_per_poll: usize,
    /// How long a request waits for a leader, and for this member to catch up.
    pub request_timeout: Duration,
    /// A member that has not applied a committed entry after this time leaves the request to the leader.
    pub apply_timeout: Duration,
    /// Of the lease that a lock or campaign without one gets, in seconds.
    pub lock_ttl: i64,
    /// A keep-alive reports the whole TTL only if it was renewed within this time.
    pub renew_age: Duration,
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            request_bytes: crate::Node::MAX_REQUEST_BYTES,
            operations: 128,
            depth: MAX_DEPTH,
            nested_operations: MAX_NESTED_OPERATIONS,
            read_bytes: MAX_READ_BYTES,
            small_read_keys: 2_000,
            small_read_bytes: 2 << 20,
            stream_bytes: 64 << 20,
            changes_per_poll: 10_000,
            request_timeout: Duration::from_secs(7),
            apply_timeout: Duration::from_secs(1),
            lock_ttl: 60,
            renew_age: Duration::from_millis(250),
        }
    }
}

/// The thresholds of a [`Replica`](crate::Replica). Not part of the stable API.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StoreLimits {
    /// What a write may return or compare. Every member builds the response, and keeps it until its commit ends.
    /// Members must agree on it.
    pub write_bytes: usize,
    /// A request may visit every key four times, plus so many. Members must agree on it.
    pub spare_visits: usize,
    /// How far back from the last change events outlast their compaction.
    pub recent_changes: usize,
    /// How many bytes of events outlast their compaction.
    pub recent_bytes: usize,
    /// For how many ended leases the revision is remembered. At least 1.
    pub ended_leases: usize,
    /// How many compacted rows a commit removes, besides two for each of its changes.
    pub removed_rows: usize,
    /// What a deferred commit may touch, and how many bytes of rows may wait for a flush.
    pub deferred_bytes: usize,
}

impl Default for StoreLimits {
    fn default() -> Self {
        Self {
            write_bytes: MAX_WRITE_BYTES,
            spare_visits: 1_000_000,
            recent_changes: 4_096,
            recent_bytes: 4 << 20,
            ended_leases: 4_096,
            removed_rows: 1_024,
            deferred_bytes: 512 << 10,
        }
    }
}
