//! A subscriber's stream of expired batches.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_core::Stream;
use tokio::sync::mpsc;

use super::call::Call;
use super::subscribers::Missed;
use crate::ExpiredBatch;

/// The stream of expired batches of an engine, in order, each before its leases are revoked (etcd:
/// `ExpiredLeasesC`).
///
/// The engine revokes the leases by itself. A lease whose revoke was lost is emitted again. While 16 batches are
/// unread, the stream applies backpressure: no further lease is revoked for up to
/// [`Config::subscriber_patience`](crate::Config::subscriber_patience). After that timeout the subscriber misses
/// batches, and [`Missed`] counts them. So keep reading the stream, or drop it.
#[derive(Debug)]
pub struct Expired {
    pub(super) batches: mpsc::Receiver<Result<ExpiredBatch, Missed>>,
    pub(super) subscriber: u64,
    pub(super) calls: mpsc::WeakUnboundedSender<Call>,
}

impl Expired {
    /// Returns the next batch, or the count of the batches that were missed since the last one. Returns `None` when the
    /// engine has ended.
    pub async fn recv(&mut self) -> Option<Result<ExpiredBatch, Missed>> {
        self.batches.recv().await
    }
}

impl Stream for Expired {
    type Item = Result<ExpiredBatch, Missed>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.batches.poll_recv(cx)
    }
}

impl Drop for Expired {
    fn drop(&mut self) {
        if let Some(calls) = self.calls.upgrade() {
            // The engine may have ended.
            let _ = calls.send(Call::Unsubscribe { subscriber: self.subscriber });
        }
    }
}
