//! The faults that a member has met. A call or a stream may fail only for a fault within its own lifetime.

use std::fmt;
use std::time::Duration;

use lessor_etcd::Error;

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
pub(super) const APPLY_TIMEOUT: Duration = Duration::from_millis(100);

/// Totals over a span of time.
#[derive(Clone, Copy, Default)]
pub(super) struct Faults {
    pub(super) time: Duration,
    /// How long the member was behind the log.
    pub(super) lag: Duration,
    /// The requests that have found no leader, and those whose outcome is unknown.
    pub(super) refusals: u32,
    pub(super) timeouts: u32,
    pub(super) stops: u32,
}

impl Faults {
    pub(super) fn since(self, start: Self) -> Self {
        Self {
            time: self.time - start.time,
            lag: self.lag - start.lag,
            refusals: self.refusals - start.refusals,
            timeouts: self.timeouts - start.timeouts,
            stops: self.stops - start.stops,
        }
    }

    /// Whether these faults justify an error. Only an operation that may write gives up at its first timeout.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no fault causes the other errors")]
    pub(super) fn explain(self, error: Error, may_write: bool) -> bool {
        let has_waited = self.time >= REQUEST_TIMEOUT;
        match error {
            Error::NoLeader => self.refusals > 0 && has_waited,
            Error::Timeout => self.timeouts > 0 && (has_waited || may_write),
            Error::Lagging => self.lag >= REQUEST_TIMEOUT,
            Error::Stopped => self.stops > 0,
            _ => false,
        }
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, lag, refusals, timeouts, stops } = self;
        write!(f, "in its {time:?} the member lagged for {lag:?} and stopped {stops} times; ")?;
        write!(f, "{refusals} requests found no leader, and {timeouts} timed out")
    }
}
