//! Gives a simulated client a [`Handle`] of its own. Only for `lessor-sim`; not a stable API.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::call::Call;
use super::executor::Timer;
use super::handle::{self, DriverSide};
pub use super::platform::{Milestone, Platform, Task};
pub use super::watch::Subscription;
pub use super::watchers::{QUEUES, Watcher};
use super::{CallError, Executor, Handle, Scope};
use crate::{Item, Request, RequestError, Response};

/// Takes the calls of a handle in place of a driver.
pub struct Proxy(DriverSide);

/// A call to pass on to a member.
pub enum ProxyCall {
    /// A request, and where its response goes.
    Request(Request, oneshot::Sender<Result<Response, RequestError>>),
    /// A new watch.
    Watch(Watcher),
}

impl Proxy {
    /// A proxy and its handle.
    pub fn new(platform: Arc<dyn Platform>) -> (Self, Handle) {
        let timer = Arc::new(Timer(Executor(platform)));
        let (handle, side) = handle::handle(usize::MAX, &timer);
        (Self(side), handle)
    }

    /// The next call, until the handle is stopped or dropped.
    ///
    /// # Panics
    ///
    /// At [`Handle::expired`], which only a member's own process can serve.
    pub async fn recv(&mut self) -> Option<ProxyCall> {
        loop {
            match self.0.calls.recv().await? {
                Call::Request { request, caller, .. } => {
                    return Some(ProxyCall::Request(request, caller.reply));
                }
                Call::Watch(_, watcher) => return Some(ProxyCall::Watch(watcher)),
                Call::Subscribe { .. } => {
                    panic!("a simulated client cannot call `expired`; use `watch_prefix`")
                }
                Call::Stop => {
                    self.0.end.declare(Ok(()));
                    return None;
                }
                Call::Forget(_) | Call::Unwatch(_) | Call::Unsubscribe { .. } => {}
            }
        }
    }
}

impl Watcher {
    /// The item or prefix that the application watches. `None` for the watches of locks and elections.
    #[must_use]
    pub fn subject(&self) -> Option<&Item> {
        match &self.scope {
            Scope::Item(item) | Scope::Prefix(item) if !item.key().starts_with(QUEUES) => {
                Some(item)
            }
            Scope::Item(_) | Scope::Prefix(_) | Scope::Last(..) => None,
        }
    }

    /// Opens the same watch at a member.
    ///
    /// # Errors
    ///
    /// If its engine has ended.
    pub async fn open_at(
        &self,
        member: &Handle,
        capacity: usize,
    ) -> Result<Subscription, CallError> {
        Subscription::open(member, self.scope.clone(), self.min_index, capacity).await
    }
}
