//! Lets a node, with its streams and waiting calls, outlive a restart of its engine.

use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lessor::driver::{CallError, Executor, Handle};
use lessor::{Request, Response};
use tokio::sync::Notify;

use super::Node;
use crate::Replica;

const DRAIN_INTERVAL: Duration = Duration::from_millis(5);

impl Node {
    /// Holds back new calls to the engine, and gives those in flight `timeout` to end. Returns the replica, which then
    /// outlives its store, for the next engine on the same file. Only for `lessor-server`; not a stable API.
    #[doc(hidden)]
    pub async fn pause(&self, timeout: Duration) -> Replica {
        let handle = &self.0.handle;
        let executor = self.0.handle.executor();
        handle.state().is_paused = true;
        let drained = async {
            while Arc::strong_count(&handle.state().current) > 1 {
                executor.sleep(DRAIN_INTERVAL).await;
            }
        };
        // A renew stays in flight for as long as its client does not read. It is repeated later.
        let _ = executor.timeout(timeout, drained).await;
        self.0.replica.set_retained(true);
        self.0.replica.clone()
    }

    /// Ends a [pause](Self::pause). Only for `lessor-server`; not a stable API.
    #[doc(hidden)]
    pub fn resume(&self, handle: Handle) {
        self.0.replica.set_retained(false);
        let mut state = self.0.handle.state();
        assert!(state.is_paused, "only a paused node resumes");
        *state = State { current: handle.into(), is_paused: false, restarts: state.restarts + 1 };
        self.0.handle.resumed.notify_waiters();
    }
}

/// The handle of the engine that runs now.
pub(super) struct RestartableHandle {
    /// The executor of the first engine. It is kept across restarts, so that instants stay comparable.
    executor: Executor,
    state: Mutex<State>,
    resumed: Notify,
}

struct State {
    /// Each call in flight has a clone.
    current: Arc<Handle>,
    is_paused: bool,
    restarts: u64,
}

impl RestartableHandle {
    pub(super) fn new(handle: Handle) -> Self {
        Self {
            executor: handle.executor().clone(),
            state: Mutex::new(State { current: handle.into(), is_paused: false, restarts: 0 }),
            resumed: Notify::new(),
        }
    }

    pub(super) fn executor(&self) -> &Executor {
        &self.executor
    }

    /// Waits for the end of a pause. Returns the handle, and the number of restarts before it.
    pub(super) async fn running(&self) -> (Arc<Handle>, u64) {
        loop {
            let resumed = self.resumed.notified();
            if let State { current, is_paused: false, restarts } = &*self.state() {
                return (current.clone(), *restarts);
            }
            resumed.await;
        }
    }

    /// Whether the engine is paused, or has restarted since `running` returned this count of restarts.
    pub(super) fn has_paused_since(&self, restarts: u64) -> bool {
        let state = self.state();
        state.is_paused || state.restarts != restarts
    }

    /// Sends a request without waiting for a restart to finish, so that native clients fail over to another member.
    pub(super) async fn request(&self, request: Request) -> Result<Response, CallError> {
        let handle = Handle::clone(&self.state().current);
        handle.request(request).await
    }

    /// Runs `work` with a timeout, which starts over if it overlaps a pause.
    pub(super) async fn timeout<T>(
        &self,
        duration: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = pin!(work);
        loop {
            let restarts = self.state().restarts;
            let output = self.executor.timeout(duration, &mut work).await;
            if output.is_some() || !self.has_paused_since(restarts) {
                return output;
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
