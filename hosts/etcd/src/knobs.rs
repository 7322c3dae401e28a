//! The [thresholds](lessor::internal::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// Consecutive deletions share a row of about this size. A row for each would make a large revoke take seconds.
    PACKED_BYTES = 60 << 10, least 1;
    /// The maximum number of spans of erased keys, beyond which neighbours are merged. At worst, merging makes a watch
    /// look as if it had missed a change.
    ERASED_SPANS = 1_024, least 2;
    /// Erased keys that share a prefix of this many bytes count as one.
    ERASED_KEY_BYTES = 128, least 1;
    /// How many keys a read may visit on an async thread.
    SMALL_READ_KEYS = 2_000, least 1;
    /// How many bytes a read may return or compare on an async thread.
    SMALL_READ_BYTES = 2 << 20, least 1;
    /// Roughly how many changes one poll of a watch stream scans.
    CHANGES_PER_POLL = 10_000, least 1;
    /// Events outlast their compaction only if they are among this many latest changes.
    RECENT_CHANGES = 4_096, least 1;
    /// How many bytes of events outlast their compaction.
    RECENT_BYTES = 4 << 20, least 1;
    /// How many ended leases the replica remembers, each with the revision at which it ended.
    ENDED_LEASES = 4_096, least 1;
    /// How many compacted rows a commit removes, besides two for each of its changes.
    REMOVED_ROWS = 1_024, least 1;
    /// How many bytes a deferred commit may touch, and how many bytes of rows may wait for a flush.
    DEFERRED_BYTES = 512 << 10, least 1;
    /// How many successful Lock and Campaign calls a node remembers, so that a repeat of one writes nothing.
    RETURNED_LOCKS = 4_096, least 1;
}

/// The limits beyond which a request is refused. Only a simulation whose clients expect that can lower them.
pub mod refusing {
    lessor::define_knobs! {
        /// The maximum nesting depth of a transaction.
        TXN_DEPTH = 16, least 1;
        /// How many bytes a read may return or compare.
        READ_BYTES = 64 << 20, least 600;
        /// How many bytes a write may return or compare. Every member builds the response, and keeps it until its
        /// commit ends. Members must agree on this limit.
        WRITE_BYTES = 8 << 20, least 500;
        /// A request may visit every key four times, plus this many keys. Members must agree on this limit.
        SPARE_VISITS = 1_000_000, least 6;
        /// How many bytes the watches of one stream may take. Each watch counts its keys and a fixed overhead.
        STREAM_BYTES = 64 << 20, least 774;
    }
}
