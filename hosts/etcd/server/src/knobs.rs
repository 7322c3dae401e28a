//! The [thresholds](lessor::internal::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// The maximum number of renews in flight on one stream. They share a ReadIndex round.
    PIPELINED_RENEWS = 4_096, least 1;
    /// How many writes that return keys one connection may have in flight. Their responses cannot be refused, so this
    /// bounds the excess over the budget.
    MAX_READING_WRITES = 128, least 1;
    /// The maximum number of calls in flight in each class of short calls. One connection can take half of them.
    MAX_CALLS = 8_192, least 2;
    /// The maximum bytes of request bodies in flight in each class. One connection can take half of them.
    MAX_RECEIVED_BYTES = 256 << 20, least 1_024;
    /// The maximum number of calls in flight in the admin class, which works during a defragmentation.
    MAX_ADMIN_CALLS = 64, least 1;
    /// The maximum bytes of responses that one connection's client has not read yet.
    MAX_UNSENT_BYTES = 128 << 20, least 32;
    /// Beyond this many unsent bytes over all connections, only connections without a backlog get large responses.
    MAX_TOTAL_UNSENT_BYTES = 512 << 20, least 32;
    /// The size from which a response is large. A smaller one is never refused, and a connection with fewer unsent
    /// bytes has no backlog.
    LARGE_BYTES = 64 << 10, least 32;
    /// A connection is closed if it has no room for this long, and its client reads less than one large response
    /// meanwhile.
    STALL_MILLIS = 10_000, least 200;
    /// A message may exceed the limit for writes by this many bytes, as in etcd, so that a write that is too large gets
    /// the error that clients know.
    MESSAGE_OVERHEAD_BYTES = 512 << 10, least 256;
    /// The maximum size of each message of a request stream. The limit on bytes in flight does not count these
    /// messages.
    MAX_STREAMED_BYTES = 64 << 10, least 512;
    /// Larger messages are translated from and to JSON off the async threads.
    INLINE_JSON_BYTES = 32 << 10, least 1;
    /// How many of those translations run at a time.
    JSON_THREADS = 2, least 1;
    /// The bytes of the backup in each message of a snapshot stream.
    SNAPSHOT_CHUNK_BYTES = 256 << 10, least 16 << 10;
    /// The page size with which leases and their TTLs are listed for a defragmentation.
    LISTED_LEASES = 4_096, least 1;
    /// The time between two automatic compactions in revision mode. The default is etcd's.
    COMPACTION_MILLIS = 300_000, least 200;
}
