//! Delivers expired batches to subscribers, with backpressure.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::Poll;

use tokio::sync::mpsc;

use crate::ExpiredBatch;

/// The batches that a subscriber has missed, because it did not take earlier ones in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, thiserror::Error)]
#[error("{leases} expired leases in {batches} batches were missed; take batches sooner")]
#[non_exhaustive]
pub struct Missed {
    /// The number of batches.
    pub batches: u64,
    /// The number of leases in them. A lease that was re-emitted counts again.
    pub leases: u64,
}

impl Missed {
    fn and(self, batch: &ExpiredBatch) -> Self {
        Self { batches: self.batches + 1, leases: self.leases + batch.leases.len() as u64 }
    }
}

/// The driver's side of all subscriptions.
#[derive(Default)]
pub(super) struct Subscribers(Vec<ExpiredQueue>);

impl Subscribers {
    pub(super) fn add(
        &mut self,
        subscriber: u64,
        sender: mpsc::Sender<Result<ExpiredBatch, Missed>>,
    ) {
        self.0.push(ExpiredQueue { subscriber, sender, backlog: VecDeque::new() });
    }

    pub(super) fn remove(&mut self, subscriber: u64) {
        self.0.retain(|queue| queue.subscriber != subscriber);
    }

    pub(super) fn publish(&mut self, batch: &ExpiredBatch) {
        self.0.iter_mut().for_each(|queue| queue.push(batch));
    }

    /// Sends what the channels have capacity for, and drops closed ones.
    pub(super) fn flush(&mut self) {
        self.0.retain_mut(ExpiredQueue::deliver);
    }

    /// The number of subscribers with a backlog.
    pub(super) fn lagging(&self) -> usize {
        self.0.iter().filter(|queue| queue.is_behind()).count()
    }

    #[cfg(feature = "metrics")]
    pub(super) fn held_batches(&self) -> usize {
        self.0.iter().flat_map(|queue| &queue.backlog).flatten().count()
    }

    /// Returns when a lagging subscriber has capacity, or is gone.
    pub(super) async fn ready(&self) {
        let lagging = self.0.iter().filter(|queue| queue.is_behind());
        // The permit is dropped immediately. Only this driver sends, so the slot stays free.
        let mut permits: Vec<_> = lagging.map(|queue| Box::pin(queue.sender.reserve())).collect();
        poll_fn(|cx| {
            let ready = permits.iter_mut().any(|permit| permit.as_mut().poll(cx).is_ready());
            if ready { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}

/// One subscriber's queue.
struct ExpiredQueue {
    subscriber: u64,
    sender: mpsc::Sender<Result<ExpiredBatch, Missed>>,
    /// The channel's overflow: one batch, then possibly a count of missed ones.
    backlog: VecDeque<Result<ExpiredBatch, Missed>>,
}

impl ExpiredQueue {
    /// Queues a batch. If there is a backlog, the subscriber has timed out and misses it.
    fn push(&mut self, batch: &ExpiredBatch) {
        match self.backlog.back_mut() {
            None => self.backlog.push_back(Ok(batch.clone())),
            Some(Ok(_)) => self.backlog.push_back(Err(Missed::default().and(batch))),
            Some(Err(missed)) => *missed = missed.and(batch),
        }
    }

    fn is_behind(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Sends until the channel is full. Returns false if it is closed.
    fn deliver(&mut self) -> bool {
        while let Some(batch) = self.backlog.pop_front() {
            match self.sender.try_send(batch) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(batch)) => {
                    self.backlog.push_front(batch);
                    return true;
                }
                Err(mpsc::error::TrySendError::Closed(_)) => return false,
            }
        }
        !self.sender.is_closed()
    }
}
