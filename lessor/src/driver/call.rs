//! The messages from handles to their driver.

use tokio::sync::{mpsc, oneshot};

use super::subscribers::Missed;
use crate::{ExpiredBatch, Instant, Request, RequestError, Response, Ticket};

/// What a handle sends to its driver.
#[derive(Debug)]
pub(super) enum Call {
    Request {
        /// When it came, on the clock of the engine.
        received: Instant,
        ticket: Ticket,
        request: Request,
        caller: Caller,
    },
    /// Nobody waits for this answer any more.
    Forget(Ticket),
    Subscribe {
        subscriber: u64,
        sender: mpsc::Sender<Result<ExpiredBatch, Missed>>,
        reply: oneshot::Sender<()>,
    },
    /// This subscriber is gone.
    Unsubscribe { subscriber: u64 },
    /// The engine is to end, when all that came before is served.
    Stop,
}

/// Who waits for an answer.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) reply: oneshot::Sender<Result<Response, RequestError>>,
    /// Whether it still holds a permit.
    pub(super) has_permit: bool,
}
