//! The index at which an engine goes on, so that its fencing tokens keep rising.

use crate::LogIndex;

/// How many microseconds the clocks of two hosts may differ by, without a recovery being refused.
pub const MAX_CLOCK_SKEW_MICROS: u64 = 60_000_000;

/// The index at which an engine without a log of its own starts. The clock covers the tokens that
/// an older copy of its store lacks.
pub(crate) fn index_at_start(stored: LogIndex, unix_micros: u64) -> LogIndex {
    stored.next().max(LogIndex(unix_micros))
}

/// The index at which a store with the index `stored` goes on, or `None` if fencing tokens would
/// repeat. Not a stable API.
///
/// `min_index` is usually the clock. If the store has reached it, another host's clock was faster,
/// and the old engine may have got as far as that clock.
#[must_use]
pub fn index_after_recovery(stored: LogIndex, min_index: LogIndex) -> Option<LogIndex> {
    if min_index == LogIndex(0) {
        return Some(stored);
    }
    let fastest_clock = LogIndex(min_index.0.saturating_add(MAX_CLOCK_SKEW_MICROS));
    [min_index, fastest_clock].into_iter().find(|index| *index > stored)
}
