//! Fuzzes one real `Driver` on a `RedbBackend`, with a test disk and tokio's paused clock.
//!
//! Everything that a host plugs in may be slow or fail, and checks the calls that it gets. Each client is a task that
//! checks its own results against the [`history`] of the log. Whenever a step leaves no task runnable, everything that
//! still waits must have a reason to.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use lessor::driver::Handle;
use test_support::fuzz::Fuzzer;
use tokio::sync::Notify;

use self::harness::Harness;
use self::metrics::Metrics;
use self::world::Shared;

mod calls;
mod engine;
mod files;
mod harness;
mod history;
mod host;
mod locks;
mod log;
mod metrics;
mod network;
mod observer;
mod opening;
mod recording;
mod requests;
mod runtime;
mod sessions;
mod steps;
mod store;
mod subscribers;
mod watches;
mod world;

const FUZZER: Fuzzer = Fuzzer {
    seeds: 70,
    steps: 200,
    situations: &[
        "a failed deletion is retried",
        "a failed deletion outlives a restart",
        "a holder closes its session",
        "a keep-alive reaches its deadline",
        "a lock changes hands",
        "a recording has a gap",
        "a renew passes a full queue",
        "a retired lease is not renewed",
        "a served request times out",
        "a slow watch lags",
        "a snapshot is read after a failure",
        "a stop flushes",
        "a subscriber misses batches",
        "a watch lags behind a snapshot",
        "an observer sees a second leader",
        "the store ends the engine",
    ],
};

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let metrics = Metrics::default();
        let _installed = ::metrics::set_default_local_recorder(&metrics);
        let parked = Arc::new(Notify::new());
        let parks = parked.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .on_thread_park(move || parks.notify_waiters())
            .build()
            .unwrap();
        // The harness polls streams by hand, which must not look empty because its budget is spent.
        runtime.block_on(tokio::task::unconstrained(async {
            let mut harness = Harness::new(case, &metrics, parked);
            while let Some(action) = harness.next() {
                steps::take(&mut harness, action).await;
            }
            harness.finish().await;
        }));
    });
}

/// What the task of a client owns.
struct Client {
    shared: Shared,
    handle: Handle,
    name: Name,
    /// Lets the client take its next step, such as a read or an unlock.
    turn: Arc<Notify>,
}

#[derive(Clone, Copy)]
struct Name(usize);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {}", self.0)
    }
}

fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}
