//! Spawns the simulator's own tasks.

use std::pin::Pin;

use madsim::task::JoinHandle;

/// Spawns a task on the current node. The future is boxed, because madsim's executor would otherwise be compiled again for
/// each type of future.
#[track_caller]
pub(super) fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T>>> = Box::pin(task);
    madsim::task::spawn_local(task)
}
