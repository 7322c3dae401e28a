//! A [`Handle`] whose engine is in another process. Only for `lessor-raft` and `lessor-sim`; not a stable API.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use super::call::Call;
use super::executor::Timer;
use super::handle::{self, DriverSide};
use super::platform::ExecutorPlatform;
pub use super::watch::Subscription;
pub use super::watchers::{QUEUES, Scope, Watcher};
use super::{Executor, Handle, Rejection, TokioRuntime};
use crate::{Request, RequestError, Response};

/// Takes the calls of a handle in place of a driver. Dropping it ends the handle.
pub struct Proxy(DriverSide);

/// A call to pass on to a member. Requests and watches share one range of IDs.
pub enum ProxyCall {
    /// A request, with the channels for its response and for the cause of a failure.
    Request(u64, Request, Responder, CauseSender),
    /// A new watch.
    Watch(u64, Watcher),
    /// The caller has dropped this request or watch.
    Cancel(u64),
}

/// The channel for the response to a request.
pub type Responder = oneshot::Sender<Result<Response, RequestError>>;

/// The channel for the cause of a failure. Send the cause first. Then drop the [`Responder`] to reject the request, or
/// respond with the error of its timeout.
pub type CauseSender = oneshot::Sender<Rejection>;

impl Proxy {
    /// A proxy and its handle, which runs on tokio unless it gets a simulated platform.
    pub fn new(simulated: Option<Arc<dyn ExecutorPlatform>>) -> (Self, Handle) {
        let (handle, side) = match simulated {
            Some(platform) => handle::handle(usize::MAX, &Arc::new(Timer(Executor(platform)))),
            None => handle::handle(usize::MAX, &Arc::new(TokioRuntime::new())),
        };
        (Self(side), handle.remote())
    }

    /// The next call, until the handle is stopped, aborted or dropped. Cancel-safe.
    pub async fn recv(&mut self) -> Option<ProxyCall> {
        match self.0.calls.recv().await.unwrap_or(Call::Stop) {
            Call::Request { ticket, request, caller, .. } => {
                self.0.permits.add_permits(caller.has_permit.into());
                let cause = caller.cause.expect("a remote handle asks for the cause");
                Some(ProxyCall::Request(ticket.0, request, caller.reply, cause))
            }
            Call::Watch(id, watcher) => Some(ProxyCall::Watch(id, watcher)),
            Call::Forget(ticket) => Some(ProxyCall::Cancel(ticket.0)),
            Call::Unwatch(id) => Some(ProxyCall::Cancel(id)),
            Call::Subscribe { .. } | Call::Unsubscribe { .. } => {
                unreachable!("a remote handle cannot subscribe")
            }
            Call::Stop => {
                self.0.calls.close();
                if !self.is_aborted() {
                    self.0.end.declare(Ok(()));
                }
                None
            }
        }
    }

    /// Whether the handle was aborted, so that requests in flight need no response.
    #[must_use]
    pub fn is_aborted(&self) -> bool {
        self.0.aborted.load(Ordering::Acquire)
    }
}

impl Watcher {
    /// Fails a watch that has had no event yet.
    pub fn fail(self, cause: Rejection) {
        // The caller may have cancelled.
        let _ = self.failure.send(cause);
    }
}
