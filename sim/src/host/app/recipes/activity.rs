//! Reports a call from its start to the release of what it returned, and cancels it as its operation says.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use lessor::Instant;
use lessor::concurrency::{Error, Session};
use tokio::sync::Semaphore;

use super::{Interrupted, Worker};
use crate::host::app::process::CallScope;
use crate::model::recipe::{Call, Method, Outcome, RecipeEvent};
use crate::scenario::recipe::Recipe;

/// A built-in client's call in progress. Dropping it ends the call.
pub(super) struct Activity<'a> {
    worker: &'a Worker,
    scope: Arc<CallScope>,
    began: Instant,
}

impl Worker {
    pub(super) fn begin(&self, method: Method, session: Option<&Session>) -> Activity<'_> {
        let id = self.process.shared.world().clients.built_in().next_call();
        let lease = session.map(Session::lease);
        self.process.announce(&RecipeEvent::Began(id, &Call { method, lease }));
        let scope = Arc::new(CallScope { id, lease, polls: Semaphore::new(0) });
        Activity { worker: self, scope, began: self.handle.executor().now() }
    }
}

impl Activity<'_> {
    pub(super) fn report(&self, outcome: &Outcome<'_>) {
        let elapsed = self.worker.handle.executor().now().saturating_since(self.began);
        self.worker.process.announce(&RecipeEvent::Returned(self.scope.id, outcome, elapsed));
    }

    /// Reports an error.
    pub(super) fn check<T>(&self, result: Result<T, impl Into<Error>>) -> Result<T, Interrupted> {
        result.map_err(|error| {
            self.report(&Outcome::Failed(&error.into()));
            Interrupted::Failed
        })
    }

    /// Awaits a call, and reports its error or its cancellation. It is polled at least once.
    pub(super) async fn call<T>(
        &self,
        recipe: &Recipe,
        call: impl Future<Output = Result<T, impl Into<Error>>>,
    ) -> Result<T, Interrupted> {
        let mut call = pin!(self.worker.process.within(&self.scope, call));
        if let Poll::Ready(result) = poll_fn(|cx| Poll::Ready(call.as_mut().poll(cx))).await {
            return self.check(result);
        }
        let timer = async {
            let Some(after) = recipe.cancel else { return pending().await };
            self.worker.handle.executor().sleep(after.0).await;
        };
        let wake_ups = async {
            match recipe.cancel_at {
                None => pending().await,
                Some(0) => {}
                // The poll above and the first one below do not count as wake-ups.
                Some(count) => drop(self.scope.polls.acquire_many(u32::from(count) + 2).await),
            }
        };
        // The call comes last, so that it can be cancelled although its result is ready.
        tokio::select! {
            biased;
            () = timer => {}
            () = wake_ups => {}
            result = call => return self.check(result),
        }
        self.report(&Outcome::Cancelled);
        Err(Interrupted::Cancelled)
    }
}

impl Drop for Activity<'_> {
    fn drop(&mut self) {
        self.worker.process.announce(&RecipeEvent::Ended(self.scope.id));
    }
}
