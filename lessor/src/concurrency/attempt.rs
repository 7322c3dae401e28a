//! One pass through a queue: Lamport's bakery algorithm, with log indexes as ticket numbers.
//!
//! 1. Claim an *arrival* item. The index of that claim is the token.
//! 2. Claim a *ticket* item that is named after the token, then detach the arrival.
//! 3. Wait for the other arrivals to go, since they may turn into lower tickets, and then for all lower tickets.
//!
//! A lock without contenders is granted after step 1. If a quota then rejects the ticket, the arrival holds the lock.
//!
//! A waiter watches only its predecessor, so a handover takes one commit and wakes one task. No item is used twice, so a
//! delayed detach cannot release a later lock. Reads are local, but never older than the attempt's last write or read.

use std::convert::Infallible;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use super::Error;
use super::latch::{Latch, SetOnDrop};
use super::queue::Queue;
use super::session::SessionLease;
use crate::driver::{CallError, Milestone, RejectionKind, Scope, Watch, WatchEvent};
use crate::{Item, LogIndex};

pub(super) enum Mode {
    Lock,
    TryLock,
    Campaign(Vec<u8>),
}

/// The caller's side of an attempt.
pub(super) struct Started {
    /// Receives the fencing token. If the attempt fails, the channel closes without a token after the cleanup.
    pub(super) token: oneshot::Receiver<LogIndex>,
    /// Dropping it cancels the wait or releases the lock.
    pub(super) ended: SetOnDrop,
    pub(super) released: oneshot::Receiver<Result<(), Error>>,
}

/// One attempt to take a lock. It runs in a task of its own, so that it can clean up after a caller that cancels.
pub(super) struct Attempt {
    lease: Arc<SessionLease>,
    queue: Queue,
    ended: Latch,
    token: Option<oneshot::Sender<LogIndex>>,
    /// The newest log index that the attempt has written or read.
    index: LogIndex,
    items: Vec<Item>,
    /// Items of which a claim may still be in flight.
    in_doubt: Vec<Item>,
    /// Whether the attempt's watch has missed changes while it waited.
    has_lagged: bool,
}

impl Attempt {
    pub(super) fn start(lease: &Arc<SessionLease>, queue: &Queue, mode: Mode) -> Started {
        let (grant, token) = oneshot::channel();
        let (release, released) = oneshot::channel();
        let ended = Latch::default();
        let mut attempt = Self {
            lease: lease.clone(),
            queue: queue.clone(),
            ended: ended.clone(),
            token: Some(grant),
            index: LogIndex(0),
            items: Vec::new(),
            in_doubt: Vec::new(),
            has_lagged: false,
        };
        let unattended = SetOnDrop(ended.clone(), CallError::Unattended.into());
        lease.executor.spawn(async move {
            let _unattended = unattended;
            let Err(reason) = attempt.lease.ended.clone().or(attempt.run(mode)).await;
            attempt.ended.set(reason);
            // The caller may not be waiting for the result.
            let _ = release.send(attempt.clean_up().await);
        });
        Started { token, ended: SetOnDrop(ended, Error::LockLost), released }
    }

    /// Takes the lock and holds it until the attempt ends. Writes are never cancelled, since that would leave their
    /// outcome unknown. A `try_lock` that finds the lock taken also ends with [`Error::LockLost`].
    async fn run(&mut self, mode: Mode) -> Result<Infallible, Error> {
        let arrival = self.queue.arrival(&self.lease.attempt_id());
        let token = self.claim(&arrival).await?;
        self.lease.handle.executor().report(Milestone::Queued);
        let lease = self.lease.clone();
        let ended = self.ended.clone();
        if !matches!(mode, Mode::Campaign(_)) {
            let (is_alone, is_held) = ended.or(self.inspect(&arrival, token)).await?;
            if is_held && matches!(mode, Mode::TryLock) {
                return Err(Error::LockLost);
            }
            if is_alone && !is_held {
                // Later contenders wait for the arrival, so the caller need not wait for the ticket.
                self.grant(token);
            }
        }
        let ticket = self.queue.ticket(token);
        match self.claim(&ticket).await {
            Err(error) if self.token.is_none() && is_refusal(&error) => {
                return ended.or(removal(&lease, arrival, self.index)).await;
            }
            result => result?,
        };
        self.index = lease.detach(slice::from_ref(&arrival)).await?;
        self.items.retain(|item| *item != arrival);
        self.sweep();

        let mut removed = std::pin::pin!(ended.or(removal(&lease, ticket, self.index)));
        if self.token.is_some() {
            tokio::select! {
                biased;
                reason = &mut removed => return reason,
                result = self.wait_for_turn(token, &mode) => result?,
            }
            self.confirm_ticket(token).await?;
            if let Mode::Campaign(value) = &mode {
                self.claim(&self.queue.announcement(token, value)).await?;
            }
            self.grant(token);
        }
        removed.await
    }

    /// Returns whether there is no other arrival, and whether there is a lower ticket. An arrival becomes a ticket, so
    /// they must be read in this order.
    async fn inspect(&mut self, own: &Item, token: LogIndex) -> Result<(bool, bool), Error> {
        let (start, end) = self.queue.arrivals();
        let is_alone = self.last((start.clone(), end)).await?.is_some_and(|(last, _)| last == *own)
            && self.last((start, own.clone())).await?.is_none();
        Ok((is_alone, self.last(self.queue.tickets_before(token)).await?.is_some()))
    }

    async fn wait_for_turn(&mut self, token: LogIndex, mode: &Mode) -> Result<(), Error> {
        let arrivals = self.queue.arrivals();
        let tickets = self.queue.tickets_before(token);
        if let Mode::TryLock = mode {
            let executor = self.lease.handle.executor().clone();
            executor.timeout(TIE_TIMEOUT, self.drain(arrivals)).await.ok_or(Error::LockLost)??;
            return self.last(tickets).await?.map_or(Ok(()), |_| Err(Error::LockLost));
        }
        self.drain(arrivals).await?;
        self.drain(tickets).await
    }

    /// Checks after a lag that this attempt's ticket still exists. A recovery of the cluster that has lost the
    /// predecessor's ticket has lost this one too.
    async fn confirm_ticket(&mut self, token: LogIndex) -> Result<(), Error> {
        if self.has_lagged {
            let own = (self.queue.ticket(token), self.queue.ticket(LogIndex(token.0 + 1)));
            self.ended.clone().or(self.last(own)).await?.ok_or(Error::LockLost)?;
        }
        Ok(())
    }

    /// Returns once every item that is now in the range has gone.
    async fn drain(&mut self, (start, mut end): (Item, Item)) -> Result<(), Error> {
        while let Some((item, mut watch)) = self.last((start.clone(), end.clone())).await? {
            let event = watch.recv().await?;
            self.has_lagged |= event == WatchEvent::Lagged;
            if let WatchEvent::Detached(_) | WatchEvent::Revoked(..) = event {
                end = item;
            }
            self.index = watch.index();
        }
        Ok(())
    }

    async fn last(&mut self, (start, end): (Item, Item)) -> Result<Option<(Item, Watch)>, Error> {
        let mut watch = self.lease.handle.watch_from(Scope::Last(start, end), self.index).await?;
        self.index = watch.index();
        Ok(watch.take_holders().pop().map(|(item, _)| (item, watch)))
    }

    async fn claim(&mut self, item: &Item) -> Result<LogIndex, Error> {
        self.ended.check()?;
        let (result, is_in_doubt) = self.lease.claim(item).await;
        // Even if a retry was rejected, the earlier request may still be applied.
        if result.is_ok() || is_in_doubt {
            self.items.push(item.clone());
        }
        self.in_doubt.extend(is_in_doubt.then(|| item.clone()));
        self.index = result?;
        self.ended.check().map(|()| self.index)
    }

    fn grant(&mut self, token: LogIndex) {
        if let Some(sender) = self.token.take() {
            // The caller may have cancelled.
            let _ = sender.send(token);
        }
    }

    async fn clean_up(&mut self) -> Result<(), Error> {
        if !self.items.is_empty() {
            self.index =
                self.lease.detach(&std::mem::take(&mut self.items)).await.inspect_err(|error| {
                    // Only the end of the lease can still unblock the queue.
                    self.lease.ended.set(error.clone());
                })?;
        }
        self.sweep();
        Ok(())
    }

    /// Keeps detaching the items in doubt for as long as the session lasts, because a delayed copy of a claim would
    /// otherwise block the queue.
    fn sweep(&mut self) {
        for item in self.in_doubt.extract_if(.., |item| !self.items.contains(item)) {
            let lease = self.lease.clone();
            let index = self.index;
            self.lease.executor.spawn(async move {
                while let Err(error) =
                    lease.ended.or(keep_detached(&lease, item.clone(), index)).await
                    && is_refusal(&error)
                {
                    lease.executor.sleep(POLL_INTERVAL).await;
                }
            });
        }
    }
}

/// Whether a quota or a limit has refused a call.
fn is_refusal(error: &Error) -> bool {
    let Error::Call(CallError::Rejected(why)) = error else { return false };
    matches!(why.kind(), RejectionKind::Quota | RejectionKind::Limit)
}

/// Fails once an item of the session is gone. A client at its watch limit polls instead, and so keeps its lock.
async fn removal(lease: &SessionLease, item: Item, index: LogIndex) -> Result<Infallible, Error> {
    loop {
        let Err(error) = watch_removal(lease, item.clone(), index).await;
        if !is_refusal(&error) {
            return Err(error);
        }
        lease.executor.sleep(POLL_INTERVAL).await;
        if lease.handle.lease_of(item.clone()).await.is_ok_and(|holder| holder != Some(lease.id)) {
            return Err(Error::LockLost);
        }
    }
}

async fn watch_removal(
    lease: &SessionLease,
    item: Item,
    index: LogIndex,
) -> Result<Infallible, Error> {
    let mut watch = lease.handle.watch_from(Scope::Item(item), index).await?;
    loop {
        match watch.recv().await? {
            WatchEvent::Lagged => {}
            WatchEvent::Holders(holders) if !holders.is_empty() => {}
            WatchEvent::Revoked(..) => return Err(lease.handle_revoked()),
            WatchEvent::Holders(_) | WatchEvent::Attached(..) | WatchEvent::Detached(_) => {
                return Err(Error::LockLost);
            }
        }
    }
}

async fn keep_detached(
    lease: &SessionLease,
    item: Item,
    mut index: LogIndex,
) -> Result<Infallible, Error> {
    loop {
        let mut watch = lease.handle.watch_from(Scope::Item(item.clone()), index).await?;
        if watch.take_holders().iter().any(|(_, holder)| *holder == lease.id) {
            index = lease.detach(slice::from_ref(&item)).await?;
        } else {
            watch.recv().await?;
            index = watch.index();
        }
    }
}

/// How often to poll when a watch was rejected.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long `try_lock` waits to learn whether a simultaneous contender came first.
const TIE_TIMEOUT: Duration = Duration::from_secs(1);
