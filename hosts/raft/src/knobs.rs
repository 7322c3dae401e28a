//! The [thresholds](lessor::internal::knobs) that a simulation lowers. Not a stable API.

lessor::define_knobs! {
    /// After so many inputs without an event, the driver gets a turn for its timers and callers.
    INPUTS_PER_TURN = 32, least 1;
    /// After this many ticks without a change, the lease store is made durable, so that a restart needs no leader to
    /// apply the log.
    IDLE_CHECKPOINT_TICKS = 30, least 1;
    /// A larger probe is sent without its entries, since it is repeated and often rejected.
    MAX_PROBE_BYTES = 4 << 10, least 1;
    /// The size limit of a row of entries: just under a power of two, to which redb rounds a row up. Compaction frees
    /// only whole rows.
    MAX_ROW_BYTES = (256 << 10) - 256, least 1;
    /// The journal writes each byte twice, and holds it in memory meanwhile, so larger batches bypass it.
    MAX_RECORD_BYTES = 128 << 10, least 1;
    /// The buffer size for reading and writing snapshots and backups.
    SPOOL_BUFFER_BYTES = 256 << 10, least 1;
    /// The size of a backup's chunks, each of which takes a round trip.
    BACKUP_CHUNK_BYTES = 1 << 20, least 5_000;
    /// Beyond this, a frame's memory grows with what arrives, not with what is announced.
    MAX_PREALLOCATION = 512 << 10, least 1;
    /// The total size of the proposals that a leader has not appended yet. It drops further ones.
    MAX_WAITING_BYTES = 128 << 20, least 64 << 10;
    /// Messages that wait for a peer's connection; further ones are dropped. Flow control bounds their bytes.
    UNSENT_MESSAGES = 4_096, least 16;
    /// Received messages that wait for the log.
    UNREAD_MESSAGES = 4_096, least 1;
    /// Calls or replies that wait for an RPC connection.
    UNSENT_CALLS = 4_096, least 1;
    /// A larger message takes the bulk connection, even through a wrapper that passes on only `send`.
    MAX_CONTROL_BYTES = 2 << 20, least 512;
    /// Refused handshakes that are not logged again.
    REMEMBERED_REFUSALS = 16, least 1;
    /// Clients in their handshake. Beyond this the oldest is closed, so that silent connections keep no client out.
    CLIENT_HANDSHAKES = 128, least 2;
    /// Frames that wait for a member's connection, beyond those that a burst of calls explains. A client closes a
    /// connection that exceeds it, because the member has stopped reading.
    UNSENT_FRAMES = 1 << 15, least 16;
    /// Replies and connection events that wait for a remote client to handle them.
    UNREAD_REPLIES = 1_024, least 1;
    /// Replies that wait for a client's connection.
    QUEUED_REPLIES = 64, least 1;
    /// Events of a client's watch that wait for its connection.
    UNSENT_EVENTS = 4_096, least 1;
    /// Renews in flight on a client's connection. They have their own limit, so that they wait for no write.
    CLIENT_RENEWS = 4_096, least 1;
    /// Other requests in flight on a client's connection.
    CLIENT_REQUESTS = 256, least 1;
    /// The total size of the requests other than renews that are in flight on a client's connection.
    CLIENT_BYTES = 4 << 20, least 1;
}

/// The limits beyond which a call is refused. Only a simulation whose clients expect that can lower them.
pub mod refusing {
    lessor::define_knobs! {
        /// The watches of a remote client. Client and member must agree on it.
        CLIENT_WATCHES = 4_096, least 1;
    }
}
