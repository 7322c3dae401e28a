//! Limits the bytes of responses that one connection's client has not read yet. HTTP/2 buffers them without a limit.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use hyper::body::{Frame, SizeHint};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::Status;
use tonic::body::Body;

use super::class::CLASSES;
use super::refusals::Refusals;
use crate::knobs::{self, MAX_TOTAL_UNSENT_BYTES, MAX_UNSENT_BYTES};

pub(crate) struct Budget {
    /// The bytes of this connection's requests in flight, by class.
    pub(crate) received: [AtomicUsize; CLASSES],
    /// This connection's calls in flight.
    pub(crate) calls: AtomicUsize,
    pub(crate) refusals: Arc<Refusals>,
    unsent: AtomicUsize,
    total: Arc<AtomicUsize>,
    /// The bytes that the connection has written so far. The counter wraps around.
    written: AtomicUsize,
    reading_writes: Semaphore,
}

/// Counts bytes as unsent until it is dropped.
pub(crate) struct Charge(Arc<Budget>, usize);

impl Budget {
    pub(crate) fn new(total: Arc<AtomicUsize>, refusals: Arc<Refusals>) -> Self {
        Self {
            received: Default::default(),
            calls: 0.into(),
            refusals,
            unsent: 0.into(),
            total,
            written: 0.into(),
            reading_writes: Semaphore::new(knobs::MAX_READING_WRITES.get()),
        }
    }

    pub(crate) fn has_room(&self) -> bool {
        let unsent = self.unsent.load(Ordering::Relaxed);
        unsent < large_bytes()
            || unsent < MAX_UNSENT_BYTES.get()
                && self.total.load(Ordering::Relaxed) < MAX_TOTAL_UNSENT_BYTES.get()
    }

    /// Refuses a call if the connection has no room. Use it only for a call that has changed nothing yet.
    pub(crate) fn check_room(&self) -> Result<(), Status> {
        let why = "this connection has too many unread responses; read them, and retry";
        if self.has_room() { Ok(()) } else { Err(self.refusals.refuse(Status::unavailable(why))) }
    }

    /// Checks for room before a write is proposed, because its response cannot be refused afterwards.
    pub(crate) async fn reserve(&self) -> Result<SemaphorePermit<'_>, Status> {
        let turn = self.reading_writes.acquire().await.expect("it is never closed");
        self.check_room().map(|()| turn)
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.unsent.fetch_add(bytes, Ordering::Relaxed);
        self.total.fetch_add(bytes, Ordering::Relaxed);
        Charge(self.clone(), bytes)
    }

    /// Counts the frames of a body until the connection has written or dropped them.
    pub(crate) fn track(self: Arc<Self>, body: Body) -> TrackedBody {
        TrackedBody(body, self)
    }

    /// Waits until the connection has stalled, and returns its unsent bytes.
    pub(crate) async fn stalled(&self) -> usize {
        loop {
            let had_room = self.has_room();
            let before = self.written.load(Ordering::Relaxed);
            tokio::time::sleep(stall_timeout()).await;
            let written = self.written.load(Ordering::Relaxed).wrapping_sub(before);
            if !had_room && !self.has_room() && written < large_bytes() {
                return self.unsent.load(Ordering::Relaxed);
            }
        }
    }
}

pub(crate) fn large_bytes() -> usize {
    knobs::LARGE_BYTES.get().min(MAX_UNSENT_BYTES.get()).min(MAX_TOTAL_UNSENT_BYTES.get())
}

fn stall_timeout() -> Duration {
    Duration::from_millis(knobs::STALL_MILLIS.get() as u64)
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.unsent.fetch_sub(self.1, Ordering::Relaxed);
        self.0.total.fetch_sub(self.1, Ordering::Relaxed);
    }
}

pub(crate) struct TrackedBody(Body, Arc<Budget>);

pub(crate) struct Unsent(Bytes, Charge);

impl hyper::body::Body for TrackedBody {
    type Data = Unsent;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Unsent>, Status>>> {
        let Self(body, budget) = &mut *self;
        let track = |data: Bytes| {
            let charge = budget.charge(data.len());
            Unsent(data, charge)
        };
        Pin::new(body).poll_frame(cx).map_ok(|frame| frame.map_data(track))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Buf for Unsent {
    fn remaining(&self) -> usize {
        self.0.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.0
    }

    fn advance(&mut self, bytes: usize) {
        let Self(data, Charge(budget, _)) = self;
        budget.written.fetch_add(bytes, Ordering::Relaxed);
        data.advance(bytes);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn unread_responses_cost_only_connections_with_a_backlog() {
        let total = Arc::<AtomicUsize>::default();
        let [stalled, busy, idle] =
            [(); 3].map(|()| Arc::new(Budget::new(total.clone(), Arc::default())));
        let _charges = (stalled.charge(MAX_UNSENT_BYTES.get()), busy.charge(large_bytes()));
        assert!(!stalled.has_room() && busy.has_room());
        let more = stalled.charge(MAX_TOTAL_UNSENT_BYTES.get());
        assert!(!busy.has_room() && idle.has_room());
        drop(more);
        assert!(busy.has_room());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_is_not_stalled() {
        let budget = Arc::new(Budget::new(Arc::default(), Arc::default()));
        let mut unsent =
            Unsent(vec![0; 9 * large_bytes()].into(), budget.charge(MAX_UNSENT_BYTES.get()));
        let mut stalled = std::pin::pin!(budget.stalled());
        while unsent.has_remaining() {
            assert_eq!(stalled.as_mut().now_or_never(), None);
            unsent.advance(large_bytes());
            tokio::time::sleep(stall_timeout()).await;
        }
        assert_eq!(stalled.await, MAX_UNSENT_BYTES.get());
    }
}
