//! A one-time signal, with a reason, that many tasks can await.

use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;

use super::Error;

/// Set once, with a reason. Unlike a `watch` channel, it wakes its waiters in a deterministic order.
#[derive(Clone, Default, Debug)]
pub(super) struct Latch(Arc<(OnceLock<Error>, Notify)>);

/// Sets a latch when dropped.
#[derive(Debug)]
pub(super) struct SetOnDrop(pub(super) Latch, pub(super) Error);

impl Latch {
    /// Sets the latch unless it is set already, and returns the first reason that was set.
    pub(super) fn set(&self, reason: Error) -> Error {
        let first = self.0.0.get_or_init(|| reason).clone();
        self.0.1.notify_waiters();
        first
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        self.0.0.get().cloned().map_or(Ok(()), Err)
    }

    pub(super) async fn wait(&self) -> Error {
        loop {
            let notified = self.0.1.notified();
            if let Err(reason) = self.check() {
                return reason;
            }
            notified.await;
        }
    }

    /// Runs `work` until the latch is set.
    pub(super) async fn or<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            reason = self.wait() => Err(reason),
            result = work => result,
        }
    }
}

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.set(self.1.clone());
    }
}
