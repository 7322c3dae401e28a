//! The seam below an executor.

use std::pin::Pin;

use crate::{Instant, Item, LogIndex};

/// What an executor runs on.
pub trait ExecutorPlatform: Send + Sync {
    /// Reads the clock.
    fn now(&self) -> Instant;
    /// Must not return early.
    fn sleep_until(&self, deadline: Instant) -> Task<'_>;
    /// Runs a detached task.
    fn spawn(&self, task: Task<'static>);
    /// Whether [`spawn`](Self::spawn) uses the tokio runtime of its caller.
    fn spawns_on_current_runtime(&self) -> bool {
        false
    }
    /// Draws a number.
    fn random(&self) -> u64;
    /// Lets the simulator aim its faults.
    fn report(&self, _milestone: Milestone<'_>) {}
}

/// A boxed future.
pub type Task<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// A step of a client, at which the simulator aims faults or which it reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Milestone<'a> {
    /// It starts to wait for the lock or election of this name.
    Waiting(&'a Item),
    /// Its place in a queue is decided.
    Queued,
    /// It got the lock or won the election of this name, with this token.
    Acquired(&'a Item, LogIndex),
    /// It stops waiting for this name, or gives up the lock with this token.
    Left(&'a Item, Option<LogIndex>),
    /// Its own watch of this item or prefix has lagged, and starts over.
    Lagged(&'a Item),
    /// It found a lease or a lock valid.
    Checked,
}
