//! The messages from handles to their driver.

use tokio::sync::{mpsc, oneshot};

use super::proxy::CauseSender;
use super::subscribers::Missed;
use super::watchers::Watcher;
use crate::{ExpiredBatch, Instant, Request, RequestError, Response, Ticket};

/// What a handle sends to its driver.
#[derive(Debug)]
pub(super) enum Call {
    Request {
        /// The arrival time, on the engine's clock.
        received: Instant,
        ticket: Ticket,
        request: Request,
        caller: Caller,
    },
    /// The caller cancelled this request.
    Forget(Ticket),
    Subscribe {
        subscriber: u64,
        sender: mpsc::Sender<Result<ExpiredBatch, Missed>>,
        reply: oneshot::Sender<Result<(), RequestError>>,
    },
    /// This subscriber's stream was dropped.
    Unsubscribe { subscriber: u64 },
    /// Starts a watch under this ID.
    Watch(u64, Watcher),
    /// This watch was dropped.
    Unwatch(u64),
    /// Stop the engine after serving all earlier calls.
    Stop,
}

/// A caller that awaits a response.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) reply: oneshot::Sender<Result<Response, RequestError>>,
    /// Only a remote handle has one.
    pub(super) cause: Option<CauseSender>,
    /// Whether the caller's request holds a permit.
    pub(super) has_permit: bool,
}
