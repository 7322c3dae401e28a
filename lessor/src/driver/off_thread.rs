//! Keeps a store's destructor off the async threads. It may block, and a blocking database client even panics there.

use std::ops::{Deref, DerefMut};
use std::sync::mpsc;
use std::time::Duration;

use super::runtime::Runtime;

/// Owns a value that must not be dropped on an async thread.
pub(super) struct OffThread<T> {
    value: Option<T>,
    /// How `Drop` disposes of the value. It is `None` under the simulator, which has only one thread.
    dispose: Option<fn(T)>,
}

impl<T: Send + 'static> OffThread<T> {
    pub(super) fn new(runtime: &impl Runtime, value: T) -> Self {
        let has_threads = runtime.simulated_platform().is_none();
        Self { value: Some(value), dispose: has_threads.then_some(drop_on_new_thread) }
    }

    /// Wraps another value for the same runtime.
    pub(super) fn beside<U: Send + 'static>(&self, value: U) -> OffThread<U> {
        OffThread { value: Some(value), dispose: self.dispose.and(Some(drop_on_new_thread)) }
    }

    /// Drops the value on the runtime's blocking thread.
    pub(super) async fn close(self, runtime: &impl Runtime) {
        if self.dispose.is_some() {
            runtime.run_blocking(move || self.drop_here()).await;
        }
    }

    /// Drops the value on this thread, which must be a blocking one.
    pub(super) fn drop_here(mut self) {
        self.value = None;
    }
}

impl<T> Drop for OffThread<T> {
    fn drop(&mut self) {
        if let (Some(value), Some(dispose)) = (self.value.take(), self.dispose) {
            dispose(value);
        }
    }
}

/// Runs when the driver's future is dropped, so it cannot await. It waits nevertheless, because a caller that has
/// aborted the engine's task may reopen the store at once.
#[expect(clippy::disallowed_methods, reason = "tokio's blocking pool may have shut down")]
fn drop_on_new_thread<T: Send + 'static>(value: T) {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
    let (done, finished) = mpsc::channel::<()>();
    // If no thread can be started, the value is dropped here, with the closure.
    let _ = std::thread::Builder::new().spawn(move || {
        let _context = runtime.enter();
        drop((value, done));
    });
    let _ = finished.recv_timeout(DROP_TIMEOUT);
}

impl<T> Deref for OffThread<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("only dropping takes the value")
    }
}

impl<T> DerefMut for OffThread<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("only dropping takes the value")
    }
}

/// Bounds the wait, because a destructor may itself wait for a task of the waiting thread.
const DROP_TIMEOUT: Duration = Duration::from_secs(10);
