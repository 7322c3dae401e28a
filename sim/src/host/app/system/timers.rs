//! Linux's timers of a TCP connection: retransmission and keep-alive. They do no I/O.

use std::io::ErrorKind;
use std::time::Duration;

use lessor_sim_libc::{KeepAlive, Timeouts};

use crate::world::Route;

/// How long Linux retransmits before it gives up, with the default `tcp_retries2`.
const RETRANSMISSION_LIMIT: Duration = Duration::from_millis(924_600);
const RETRANSMISSION_INTERVAL: Duration = Duration::from_secs(1);
/// The longest round trip on a healthy link.
const ROUND_TRIP: Duration = Duration::from_millis(20);

pub(super) struct Timers {
    /// When the other machine last responded.
    last_heard: Duration,
    /// The number of keep-alive probes sent since `last_heard`.
    probes: u32,
    /// When the oldest unacknowledged bytes were sent.
    unacknowledged: Option<Duration>,
    /// Whether the peer's FIN has arrived.
    has_ended: bool,
}

impl Timers {
    pub(super) fn new(now: Duration) -> Self {
        Self { last_heard: now, probes: 0, unacknowledged: None, has_ended: false }
    }

    pub(super) fn handle_sent(&mut self, now: Duration) {
        self.unacknowledged.get_or_insert(now);
    }

    /// Records a read. Zero bytes mean the end of the stream.
    pub(super) fn handle_received(&mut self, now: Duration, bytes: usize) {
        self.has_ended = bytes == 0;
        self.hear(now);
    }

    fn hear(&mut self, now: Duration) {
        self.last_heard = now;
        self.probes = 0;
    }

    /// Returns when to poll again, or the error that ends the connection.
    pub(super) fn poll(
        &mut self,
        now: Duration,
        timeouts: Timeouts,
        route: impl Fn() -> Route,
    ) -> Result<Option<Duration>, ErrorKind> {
        if let Some(since) = self.unacknowledged {
            match route() {
                Route::Silent => {
                    let deadline = since + timeouts.user.unwrap_or(RETRANSMISSION_LIMIT);
                    let next = deadline.min(now + RETRANSMISSION_INTERVAL);
                    return if now < deadline { Ok(Some(next)) } else { Err(ErrorKind::TimedOut) };
                }
                // After a FIN no read is left to see the RST.
                Route::Rejected if self.has_ended => return Err(ErrorKind::BrokenPipe),
                Route::Open if self.has_ended && now < since + ROUND_TRIP => {
                    return Ok(Some(since + ROUND_TRIP));
                }
                Route::Open | Route::Rejected => {
                    self.unacknowledged = None;
                    self.hear(now);
                }
            }
        }
        let Some(KeepAlive { idle, interval, count }) = timeouts.keep_alive else {
            return Ok(None);
        };
        loop {
            let due = self.last_heard + idle + interval * self.probes;
            if now < due {
                return Ok(Some(due));
            }
            let gives_up = match timeouts.user {
                Some(limit) => self.probes > 0 && due >= self.last_heard + limit,
                None => self.probes >= count,
            };
            match route() {
                _ if gives_up => return Err(ErrorKind::TimedOut),
                Route::Open => self.hear(now),
                Route::Silent => self.probes += 1,
                Route::Rejected => return Err(ErrorKind::ConnectionReset),
            }
        }
    }
}
