//! The [thresholds](lessor::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// After so many inputs without an event, the driver gets a turn for its timers and callers.
    INPUTS_PER_TURN = 32, least 1;
    /// After so long without a change, the lease store is made durable, and a restart needs no leader to apply the log.
    IDLE_CHECKPOINT_TICKS = 30, least 1;
    /// A larger probe is sent without its entries, since it is repeated and often rejected.
    MAX_PROBE_BYTES = 4 << 10, least 1;
    /// Just under a power of two, to which redb rounds a row up. Compaction frees only whole rows.
    MAX_ROW_BYTES = (256 << 10) - 256, least 1;
    /// The journal writes each byte twice, and holds it in memory meanwhile, so larger batches bypass it.
    MAX_RECORD_BYTES = 128 << 10, least 1;
    /// For reading and writing snapshots and backups.
    SPOOL_BUFFER_BYTES = 256 << 10, least 1;
    /// Each chunk of a backup takes a round trip.
    BACKUP_CHUNK_BYTES = 1 << 20, least 5_000;
    /// Beyond this, a frame's memory grows with what arrives, not with what is announced.
    MAX_PREALLOCATION = 512 << 10, least 1;
    /// Refused handshakes that are not logged again.
    REMEMBERED_REFUSALS = 16, least 1;
    /// Replies that wait for a client's connection.
    QUEUED_REPLIES = 64, least 1;
    /// Events of a client's watch that wait for its connection.
    UNSENT_EVENTS = 4_096, least 1;
    /// Renews in flight on a client's connection. They have their own limit, so that they wait for no write.
    CLIENT_RENEWS = 4_096, least 1;
    /// Other requests in flight on a client's connection.
    CLIENT_REQUESTS = 256, least 1;
    /// The size of those requests.
    CLIENT_BYTES = 4 << 20, least 1;
}
