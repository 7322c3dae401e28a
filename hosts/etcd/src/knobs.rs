//! The [thresholds](lessor::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// Consecutive deletions share a row of about this size. A row for each would make a large revoke take seconds.
    PACKED_BYTES = 60 << 10, least 1;
    /// Beyond so many spans of erased keys, neighbours are merged. That can only make a watch look as if it had missed a change.
    ERASED_SPANS = 1_024, least 2;
    /// Erased keys that begin with the same so many bytes count as one.
    ERASED_KEY_BYTES = 128, least 1;
    /// How many keys a read may visit on an async thread.
    SMALL_READ_KEYS = 2_000, least 1;
    /// What a read may return or compare on an async thread.
    SMALL_READ_BYTES = 2 << 20, least 1;
    /// A poll of a watch stream passes over about so many changes.
    CHANGES_PER_POLL = 10_000, least 1;
    /// How far back from the last change events outlast their compaction.
    RECENT_CHANGES = 4_096, least 1;
    /// How many bytes of events outlast their compaction.
    RECENT_BYTES = 4 << 20, least 1;
    /// For how many ended leases the revision is remembered.
    ENDED_LEASES = 4_096, least 1;
    /// How many compacted rows a commit removes, besides two for each of its changes.
    REMOVED_ROWS = 1_024, least 1;
    /// What a deferred commit may touch, and how many bytes of rows may wait for a flush.
    DEFERRED_BYTES = 512 << 10, least 1;
}

/// The limits beyond which a request is refused. Only a simulation whose clients expect that can lower them.
pub mod refusing {
    lessor::define_knobs! {
        /// The levels of a transaction.
        TXN_DEPTH = 16, least 1;
        /// What a read may return or compare.
        READ_BYTES = 64 << 20, least 600;
        /// What a write may return or compare. Every member builds the response, and keeps it until its commit ends.
        /// Members must agree on it.
        WRITE_BYTES = 8 << 20, least 500;
        /// A request may visit every key four times, plus so many. Members must agree on it.
        SPARE_VISITS = 1_000_000, least 6;
        /// For the watches of one stream: each counts its keys and a fixed overhead.
        STREAM_BYTES = 64 << 20, least 774;
    }
}
