//! The socket options that decide how a connection ends.

use std::time::Duration;

use libc::{
    IPPROTO_TCP, SO_KEEPALIVE, SOL_SOCKET, TCP_KEEPCNT, TCP_KEEPIDLE, TCP_KEEPINTVL, TCP_NODELAY,
    TCP_USER_TIMEOUT, c_int,
};

/// The timeouts that a process has set on a connection.
#[derive(Clone, Copy, Default)]
pub struct Timeouts {
    /// The keep-alive settings, if `SO_KEEPALIVE` is on.
    pub keep_alive: Option<KeepAlive>,
    /// `TCP_USER_TIMEOUT`: how long data may stay unacknowledged.
    pub user: Option<Duration>,
}

/// The TCP keep-alive settings of a connection.
#[derive(Clone, Copy)]
pub struct KeepAlive {
    /// The idle time before the first probe.
    pub idle: Duration,
    /// The time between two probes.
    pub interval: Duration,
    /// How many probes may go unanswered.
    pub count: u32,
}

/// A socket's option values, in the units of `setsockopt`.
#[derive(Clone, Copy)]
pub(crate) struct TcpOptions {
    /// `TCP_NODELAY` has no effect, since each write is a segment.
    has_no_delay: c_int,
    is_kept_alive: c_int,
    idle_seconds: c_int,
    interval_seconds: c_int,
    count: c_int,
    user_timeout_millis: c_int,
    /// Whether `SO_LINGER` is on, with a time of zero.
    pub(crate) resets_on_close: bool,
}

/// The defaults of Linux.
impl Default for TcpOptions {
    fn default() -> Self {
        Self {
            has_no_delay: 0,
            is_kept_alive: 0,
            idle_seconds: 7_200,
            interval_seconds: 75,
            count: 9,
            user_timeout_millis: 0,
            resets_on_close: false,
        }
    }
}

impl TcpOptions {
    /// Returns an option's value, or `None` if the simulator ignores that option.
    pub(crate) fn value_mut(&mut self, level: c_int, name: c_int) -> Option<&mut c_int> {
        Some(match (level, name) {
            (SOL_SOCKET, SO_KEEPALIVE) => &mut self.is_kept_alive,
            (IPPROTO_TCP, TCP_NODELAY) => &mut self.has_no_delay,
            (IPPROTO_TCP, TCP_KEEPIDLE) => &mut self.idle_seconds,
            (IPPROTO_TCP, TCP_KEEPINTVL) => &mut self.interval_seconds,
            (IPPROTO_TCP, TCP_KEEPCNT) => &mut self.count,
            (IPPROTO_TCP, TCP_USER_TIMEOUT) => &mut self.user_timeout_millis,
            _ => return None,
        })
    }

    /// Whether Linux accepts this value.
    pub(crate) fn is_valid(level: c_int, name: c_int, value: c_int) -> bool {
        match (level, name) {
            (IPPROTO_TCP, TCP_KEEPIDLE | TCP_KEEPINTVL) => (1..=32_767).contains(&value),
            (IPPROTO_TCP, TCP_KEEPCNT) => (1..=127).contains(&value),
            (IPPROTO_TCP, TCP_USER_TIMEOUT) => value >= 0,
            _ => true,
        }
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        let seconds = |value: c_int| Duration::from_secs(value.unsigned_abs().into());
        let keep_alive = KeepAlive {
            idle: seconds(self.idle_seconds),
            interval: seconds(self.interval_seconds),
            count: self.count.unsigned_abs(),
        };
        let user = Duration::from_millis(self.user_timeout_millis.unsigned_abs().into());
        Timeouts {
            keep_alive: (self.is_kept_alive != 0).then_some(keep_alive),
            user: (!user.is_zero()).then_some(user),
        }
    }
}
