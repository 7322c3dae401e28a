//! The requests that a process repeats in a busy loop.
//!
//! Such a loop makes a call in each round trip, so simulating minutes of it would take minutes of CPU time. The members
//! therefore delay the calls of a loop that has outlasted any ordinary burst of retries.

use std::time::Duration;

/// A request that follows its own failure within this time continues a loop.
const PAUSE: Duration = Duration::from_millis(100);
/// A loop is not delayed for this many rounds. After that, each round adds 2 ms.
const BURST: u64 = 300;
const LONGEST_DELAY: Duration = Duration::from_secs(1);
/// The most loops that one process is followed in.
const LOOPS: usize = 16;

/// The loops, the most recently failed last.
#[derive(Default)]
pub(in crate::monitor) struct Retries(Vec<Loop>);

struct Loop {
    method: String,
    request: Vec<u8>,
    rounds: u64,
    failed_at: Duration,
}

impl Retries {
    pub(super) fn handle_request(&mut self, now: Duration, method: &str, request: &[u8]) {
        self.0.retain(|it| !it.is_of(method, request) || now < it.failed_at + PAUSE);
    }

    pub(super) fn handle_failure(&mut self, now: Duration, method: &str, request: &[u8]) {
        let earlier = self.0.extract_if(.., |it| it.is_of(method, request)).next();
        let rounds = earlier.map_or(0, |it| it.rounds) + 1;
        if self.0.len() == LOOPS {
            self.0.remove(0);
        }
        self.0.push(Loop {
            method: method.to_owned(),
            request: request.to_vec(),
            rounds,
            failed_at: now,
        });
    }

    /// Whether the process repeats a request of this method in a loop that has outlasted a burst.
    pub(in crate::monitor) fn is_busy(&self, method: &str) -> bool {
        self.0.iter().any(|it| it.method == method && it.rounds > BURST)
    }

    /// How long a member delays the request with which these bytes of a call end.
    pub(in crate::monitor) fn delay(&self, method: &str, bytes: &[u8]) -> Duration {
        let found = self.0.iter().find(|it| it.method == method && bytes.ends_with(&it.request));
        Duration::from_millis(found.map_or(0, |it| 2 * it.rounds.saturating_sub(BURST)))
            .min(LONGEST_DELAY)
    }
}

impl Loop {
    fn is_of(&self, method: &str, request: &[u8]) -> bool {
        self.method == method && self.request == request
    }
}
