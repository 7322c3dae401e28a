//! The interface between an executor and its platform: tokio or the simulator.

use std::pin::Pin;

use crate::{Instant, Item, LeaseId, LogIndex};

/// What an executor runs on.
pub trait ExecutorPlatform: Send + Sync {
    /// Reads the clock.
    fn now(&self) -> Instant;
    /// Sleeps until `deadline`, and must not return early.
    fn sleep_until(&self, deadline: Instant) -> Task<'_>;
    /// Runs a detached task.
    fn spawn(&self, task: Task<'static>);
    /// Whether [`spawn`](Self::spawn) uses the tokio runtime of its caller.
    fn spawns_on_current_runtime(&self) -> bool {
        false
    }
    /// Returns a random number.
    fn random(&self) -> u64;
    /// Reports a client's progress, so that the simulator can time its faults.
    fn report(&self, _milestone: Milestone<'_>) {}
}

/// A boxed future.
pub type Task<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// A step of a client, which the simulator reports or uses to time a fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Milestone<'a> {
    /// The client starts to wait for the lock or election of this name.
    Waiting(&'a Item),
    /// The client's position in a queue is decided.
    Queued,
    /// The client got the lock or won the election.
    Acquired {
        /// The name of the lock or election.
        name: &'a Item,
        /// A lock and an election of one name do not exclude each other.
        is_election: bool,
        /// The fencing token.
        token: LogIndex,
    },
    /// The client stops waiting for this name, or releases the lock with this token.
    Left(&'a Item, Option<LogIndex>),
    /// The client's own watch of this item or prefix has lagged, and starts over.
    Lagged(&'a Item),
    /// The client checked a lease or a lock, and found it valid.
    Checked,
    /// The client's keep-alive guard relies on this lease until a new deadline. Without one, the guard was dropped.
    Relies(LeaseId, Option<Instant>),
    /// The client's session has learnt that this lease is gone.
    Gone(LeaseId),
}
