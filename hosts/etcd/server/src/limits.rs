//! The fixed limits beyond which the server refuses a call or a connection. Those that a simulation lowers are in `knobs`, and
//! docs/reference/limits.md lists them all.

/// The default of `--max-streams`, which counts the streams of all connections.
pub(crate) const DEFAULT_MAX_STREAMS: u32 = 16_384;
/// The highest value of `--max-concurrent-streams`.
pub(crate) const MAX_STREAMS_PER_CONNECTION: u32 = 4_096;
/// The highest value of `--max-request-bytes`. The log keeps 32 MiB, and every member holds a write in memory several times.
pub(crate) const MAX_REQUEST_BYTES: usize = 32 << 20;
/// File descriptors that clients cannot take, because the store, the peers and the metrics listeners need them.
pub(crate) const RESERVED_FILES: u64 = 256;
/// The maximum number of connections to all metrics listeners together.
pub(crate) const MAX_METRICS_CONNECTIONS: usize = 64;
