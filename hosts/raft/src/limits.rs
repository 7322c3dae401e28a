//! The limits beyond which a member refuses a request or a connection. Those that a simulation lowers are in `knobs`, and
//! docs/reference/limits.md lists them all.

/// The first frame of a peer or a remote client, which arrives before the sender is known.
pub(crate) const MAX_HANDSHAKE_BYTES: u32 = 1_024;
/// Incoming connections of one class at the peer port.
pub(crate) const MAX_CONNECTIONS_PER_CLASS: usize = 128;
/// Handshakes cannot make a member dial more peers than this.
pub(crate) const MAX_PEERS: usize = 64;

/// The keys and the payload of a remote client's request, as a handle counts them.
pub(crate) const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The frame of such a request, which also holds the lengths of the keys.
pub(crate) const MAX_CALL_BYTES: u32 = (1 << 20) + (32 << 10);
/// The key or prefix that a remote client watches.
pub(crate) const MAX_WATCH_KEY_BYTES: usize = 4 << 10;

/// The limits of the log and its replication, in bytes. All follow from one setting, so that a test can scale them down together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogLimits {
    /// Applied entries that are kept.
    pub(crate) log: u64,
}

impl LogLimits {
    pub(crate) const DEFAULT: Self = Self { log: 32 << 20 };

    /// Applied entries that are kept for a follower that is catching up.
    pub(crate) fn pinned_log(self) -> u64 {
        self.log.saturating_mul(2)
    }

    /// Entries that the leader has appended and not applied. Further proposals wait.
    pub(crate) fn unapplied(self) -> u64 {
        self.window() * 2
    }

    /// One snapshot chunk, or the entries of one message unless a single one is larger.
    pub(crate) fn message(self) -> u64 {
        (self.log / 128).clamp(16, 256 << 10)
    }

    /// Unacknowledged entries or chunks, per follower.
    pub(crate) fn window(self) -> u64 {
        self.message() * 16
    }
}
