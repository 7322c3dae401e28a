//! The limits beyond which a member refuses a request or a connection. Those that a simulation lowers are in `knobs`, and
//! docs/reference/limits.md lists them all.

/// The size limit of the first frame from a peer or a remote client, which arrives before the sender is known.
pub(crate) const MAX_HANDSHAKE_BYTES: u32 = 1_024;
/// Incoming connections of one class at the peer port.
pub(crate) const MAX_CONNECTIONS_PER_CLASS: usize = 128;
/// Handshakes cannot make a member dial more peers than this.
pub(crate) const MAX_PEERS: usize = 64;

/// The size limit of a remote client's request: its keys and payload, as a handle counts them.
pub(crate) const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The size limit of a request's frame, which also holds the lengths of the keys.
pub(crate) const MAX_CALL_BYTES: u32 = (1 << 20) + (32 << 10);
/// The size limit of a key or prefix that a remote client watches.
pub(crate) const MAX_WATCH_KEY_BYTES: usize = 4 << 10;

/// The limits of the log and its replication, in bytes. All follow from one setting, so that a test can scale them down together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogLimits {
    /// The size of the applied entries that are kept.
    pub(crate) log: u64,
}

impl LogLimits {
    pub(crate) const DEFAULT: Self = Self { log: 32 << 20 };

    /// The size of the applied entries that are kept for a follower that is catching up.
    pub(crate) fn pinned_log(self) -> u64 {
        self.log.saturating_mul(2)
    }

    /// The size of the entries that the leader may have appended but not applied. Further proposals wait.
    pub(crate) fn unapplied(self) -> u64 {
        self.window() * 2
    }

    /// The size of one snapshot chunk, or of the entries in one message unless a single entry is larger.
    pub(crate) fn message(self) -> u64 {
        (self.log / 128).clamp(16, 256 << 10)
    }

    /// The size of the entries or chunks that may be in flight to one follower.
    pub(crate) fn window(self) -> u64 {
        self.message() * 16
    }
}

/// The name look-ups in flight for one address. Each takes a blocking thread, which the store needs too.
pub(crate) const MAX_LOOK_UPS_PER_NAME: usize = 8;
/// How many results of name look-ups are kept. Any process can advertise a name.
pub(crate) const MAX_REMEMBERED_NAMES: usize = 256;
