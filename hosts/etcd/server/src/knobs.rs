//! The [thresholds](lessor::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// Renews of one stream that are in flight together. They share a ReadIndex round.
    PIPELINED_RENEWS = 4_096, least 1;
    /// Writes in flight that return keys. Their responses cannot be refused, so this bounds the excess over the budget.
    MAX_READING_WRITES = 128, least 1;
    /// Calls in flight in each class of short calls. One connection can take half of them.
    MAX_CALLS = 8_192, least 2;
    /// Bytes of request bodies in each class. One connection can take half of them.
    MAX_RECEIVED_BYTES = 256 << 20, least 1_024;
    /// Calls in flight that work during a defragmentation.
    MAX_ADMIN_CALLS = 64, least 1;
    /// What one connection may hold in responses that it has not read.
    MAX_UNSENT_BYTES = 128 << 20, least 32;
    /// Beyond this much in all connections, only those that have no backlog get large responses.
    MAX_TOTAL_UNSENT_BYTES = 512 << 20, least 32;
    /// A smaller response is never refused, and a connection with fewer unsent bytes has no backlog.
    LARGE_BYTES = 64 << 10, least 32;
    /// A connection that has no room for so long, and takes less than one large response, is closed.
    STALL_MILLIS = 10_000, least 200;
    /// A message may exceed the limit for writes by this, as in etcd, so that it gets the error that clients know.
    MESSAGE_OVERHEAD_BYTES = 512 << 10, least 256;
    /// For each message of a request stream, which the limit on bytes in flight does not count.
    MAX_STREAMED_BYTES = 64 << 10, least 512;
    /// Larger messages are translated from and to JSON off the async threads.
    INLINE_JSON_BYTES = 32 << 10, least 1;
    /// How many of those translations run at a time.
    JSON_THREADS = 2, least 1;
    /// In each message of a snapshot.
    SNAPSHOT_CHUNK_BYTES = 256 << 10, least 16 << 10;
    /// Leases per request, when their TTLs are listed for a defragmentation.
    LISTED_LEASES = 4_096, least 1;
    /// Between two compactions that keep a number of revisions. It is etcd's.
    COMPACTION_MILLIS = 300_000, least 200;
}
