//! Counts and logs what reaches a limit.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;
use tonic::Status;
use tracing::warn;

use crate::lock;

/// A client that meets a limit may do so thousands of times a second.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// When each counter was last logged.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<BTreeMap<&'static str, Instant>>);

impl Refusals {
    /// Notes a call that a limit refuses.
    pub(crate) fn refuse(&self, status: Status) -> Status {
        self.note("lessor_server_calls_refused_total", status.message());
        status
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "a simulated server runs on tokio's simulated clock"
    )]
    pub(crate) fn note(&self, counter: &'static str, why: &str) {
        metrics::counter!(counter).increment(1);
        let now = Instant::now();
        let mut logged = lock(&self.0);
        if logged.get(counter).is_none_or(|at| now >= *at + LOG_INTERVAL) {
            logged.insert(counter, now);
            warn!(counter, "a limit is reached: {why}");
        }
    }
}
