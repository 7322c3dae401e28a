//! The caller's side of a watch.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::call::Call;
use super::watchers::{Holders, QUEUES, Scope, WatchEvent, Watcher};
use super::{CallError, Handle, Milestone, RejectionKind, may_succeed_later};
use crate::knobs;
use crate::{Item, LogIndex, RequestError};

/// A watch reports the current holders of an item or a prefix, and then every change in log order. Like a handle, it
/// keeps the engine running.
///
/// The watch follows the local member's store, even at a follower, so it can trail the leader. If 4,096 events are
/// unread, or the member installs a snapshot, the watch reports [`WatchEvent::Lagged`] and starts over.
#[derive(Debug)]
pub struct Watch {
    handle: Handle,
    scope: Scope,
    subscription: Subscription,
}

impl Handle {
    /// Watches one item.
    ///
    /// # Errors
    ///
    /// Fails if the engine has ended. A remote client also gets `NotPrimary` after its request timeout, and
    /// [`CallError::Rejected`] if it exceeds its limits or the members refuse its connection.
    pub async fn watch(&self, item: impl Into<Item>) -> Result<Watch, CallError> {
        self.watch_once(Scope::Item(item.into()), LogIndex(0)).await
    }

    /// Watches all items that start with `prefix`. To find the current ones, the engine passes over all leases once.
    ///
    /// # Errors
    ///
    /// As [`watch`](Self::watch).
    pub async fn watch_prefix(&self, prefix: impl Into<Item>) -> Result<Watch, CallError> {
        self.watch_once(Scope::Prefix(prefix.into()), LogIndex(0)).await
    }

    /// Starts a watch at `min_index` or later, and retries through any outage. A remote client reports the cause of
    /// each timeout.
    pub(crate) async fn watch_from(
        &self,
        scope: Scope,
        min_index: LogIndex,
    ) -> Result<Watch, CallError> {
        loop {
            match self.watch_once(scope.clone(), min_index).await {
                Err(error) if may_succeed_later(&error) => self.executor().sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }

    async fn watch_once(&self, scope: Scope, min_index: LogIndex) -> Result<Watch, CallError> {
        let subscription =
            Subscription::open(self, scope.clone(), min_index, knobs::WATCH_CAPACITY.get()).await?;
        Ok(Watch { handle: self.clone(), scope, subscription })
    }
}

impl Watch {
    /// Returns the next event; the first is [`WatchEvent::Holders`]. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the engine has ended.
    pub async fn recv(&mut self) -> Result<WatchEvent, CallError> {
        if let Some((_, event)) = self.subscription.recv().await {
            return Ok(event);
        }
        *self = self.handle.watch_from(self.scope.clone(), self.index()).await?;
        if let Scope::Item(subject) | Scope::Prefix(subject) = &self.scope
            && !subject.key().starts_with(QUEUES)
        {
            self.handle.executor().report(Milestone::Lagged(subject));
        }
        Ok(WatchEvent::Lagged)
    }

    /// Returns the index up to which the member had stored entries at the last event. Changes that were stored together
    /// share one index, so it is not a fencing token. It decreases only with a `Lagged` event, after a recovery of the
    /// cluster has lost entries.
    #[must_use]
    pub fn index(&self) -> LogIndex {
        self.subscription.index
    }

    /// Takes the first event of a new watch.
    pub(crate) fn take_holders(&mut self) -> Holders {
        let Some(WatchEvent::Holders(holders)) = self.subscription.first.take() else {
            unreachable!("a watch starts with the holders")
        };
        holders
    }
}

/// One uninterrupted stream of watch events. It ends when the watcher lags.
#[derive(Debug)]
pub struct Subscription {
    id: u64,
    index: LogIndex,
    first: Option<WatchEvent>,
    events: mpsc::Receiver<(LogIndex, WatchEvent)>,
    calls: mpsc::WeakUnboundedSender<Call>,
}

impl Subscription {
    /// Starts a subscription and waits for its first event. Up to `capacity` events may be unread.
    ///
    /// # Errors
    ///
    /// If the engine has ended, or a proxy fails the watch.
    pub async fn open(
        handle: &Handle,
        scope: Scope,
        min_index: LogIndex,
        capacity: usize,
    ) -> Result<Self, CallError> {
        let id = handle.number();
        let (sender, events) = mpsc::channel(capacity);
        // Created first, so that cancelling this call also unsubscribes.
        let mut this =
            Self { id, index: min_index, first: None, events, calls: handle.calls.downgrade() };
        let (failure, mut failed) = oneshot::channel();
        handle.send(Call::Watch(id, Watcher { scope, min_index, sender, failure }))?;
        let Some((_, first)) = this.recv().await else {
            let Ok(cause) = failed.try_recv() else { return Err(handle.ended().await) };
            handle.report(&cause);
            return Err(if cause.kind() == RejectionKind::Unavailable {
                RequestError::NotPrimary { leader: None }.into()
            } else {
                cause.into()
            });
        };
        this.first = Some(first);
        Ok(this)
    }

    /// Returns the next event, or `None` once the subscription has lagged or the engine has ended.
    pub async fn recv(&mut self) -> Option<(LogIndex, WatchEvent)> {
        if let Some(first) = self.first.take() {
            return Some((self.index, first));
        }
        self.events.recv().await.inspect(|(index, _)| self.index = *index)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Close the channel first, or the driver could activate the watcher after its removal.
        self.events.close();
        if let Some(calls) = self.calls.upgrade() {
            // The engine may have ended.
            let _ = calls.send(Call::Unwatch(self.id));
        }
    }
}

const RETRY_DELAY: Duration = Duration::from_millis(20);
