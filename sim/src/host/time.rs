//! Cancellable timers on madsim's clock.
//!
//! madsim adds a timer on every poll of a sleep and never removes one. Each stale timer then wakes a task, whose next
//! poll adds another, so the cost of a run would grow with the square of its length.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, SystemTime};

use madsim::time::TimeHandle;

use super::lock;

#[derive(Clone)]
pub(super) struct Time(TimeHandle);

impl Time {
    pub(super) fn current() -> Self {
        Self(TimeHandle::current())
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    /// The true wall-clock time, which std reads too.
    pub(super) fn system_time(&self) -> SystemTime {
        self.0.now_time()
    }

    /// The wall clock of a server, which starts on a day in 2027, in microseconds since 1970.
    pub(super) fn unix_micros(&self) -> u64 {
        const START_MICROS: u64 = 1_800_000_000_000_000;
        START_MICROS + u64::try_from(self.elapsed().as_micros()).expect("a run is short")
    }

    /// Sleeps for at least 1 ms, like tokio's `sleep`.
    pub(super) fn sleep(&self, duration: Duration) -> Sleep {
        Sleep { timer: self.0.sleep(duration), slot: None }
    }

    /// Sets a timer that no task owns.
    pub(super) fn wake_at(&self, at: Duration, slot: &Arc<WakerSlot>) {
        let mut sleep = self.sleep_exactly(at.saturating_sub(self.elapsed()));
        let waker = Waker::from(slot.clone());
        if Pin::new(&mut sleep.timer).poll(&mut Context::from_waker(&waker)).is_ready() {
            waker.wake();
        }
    }

    pub(super) fn sleep_exactly(&self, duration: Duration) -> Sleep {
        let mut sleep = self.sleep(duration);
        if duration < Duration::from_millis(1) {
            Pin::new(&mut sleep.timer).reset(self.0.now_instant() + duration);
        }
        sleep
    }
}

pub(super) struct Sleep {
    timer: madsim::time::Sleep,
    /// Set once the timer is armed.
    slot: Option<Arc<WakerSlot>>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { timer, slot } = self.get_mut();
        if let Some(slot) = slot {
            slot.register(cx.waker());
            return if timer.is_elapsed() { Poll::Ready(()) } else { Poll::Pending };
        }
        let slot = slot.insert(Arc::new(WakerSlot(Mutex::new(Some(cx.waker().clone())))));
        Pin::new(timer).poll(&mut Context::from_waker(&slot.clone().into()))
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(slot) = &self.slot {
            lock(&slot.0).take();
        }
    }
}

/// Wakes the task that registered last, if any.
#[derive(Default)]
pub(super) struct WakerSlot(Mutex<Option<Waker>>);

impl WakerSlot {
    pub(super) fn register(&self, waker: &Waker) {
        lock(&self.0).get_or_insert_with(|| waker.clone()).clone_from(waker);
    }
}

impl Wake for WakerSlot {
    fn wake(self: Arc<Self>) {
        let waker = lock(&self.0).take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
