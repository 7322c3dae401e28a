//! A process's tokio runtime, which runs only in turns and follows the process's clock.
//!
//! tokio's event loop reports its next deadline and every wake-up from outside, so timers are exact and an idle process
//! costs nothing. It needs `--cfg tokio_unstable`, as the seed for `select!` and `watch` does.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake as _, Waker};
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::Instant;
use tokio::runtime::{Builder, EnterGuard, Handle, RngSeed, event_loop};
use tokio::task::coop;

use super::tasks::Tasks;
use crate::generate::draw::Draw;
use crate::host::time::WakerSlot;
use crate::host::{Shared, lock};
use crate::model::clock::Clock;
use crate::world::World;

pub(super) struct EventLoop {
    shared: Shared,
    /// Looks up the process's clock in each turn, because faults change a member's clock.
    clock: Box<dyn Fn(&World) -> Clock + Send + Sync>,
    driver: Arc<WakerSlot>,
    handle: Handle,
    tasks: Arc<Tasks>,
    /// `None` once the runtime is shut down.
    running: Mutex<Option<Running>>,
}

/// In which order a runtime polls its ready tasks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskOrder {
    /// Tasks are polled in the order in which they were woken.
    Fifo,
    /// Any task may be overtaken, as on a runtime with several threads.
    Varied,
}

impl TaskOrder {
    pub(super) fn of_seed(seed: u64) -> Self {
        if seed.is_multiple_of(2) { Self::Fifo } else { Self::Varied }
    }
}

struct Running {
    runtime: event_loop::EventLoop,
    /// The reading of the process's clock to which tokio's clock has been advanced.
    reading: Instant,
    /// The true time of the driver's next wake-up; in the past if none is scheduled.
    armed: Duration,
    /// The true time of the last turn.
    last_turn: Duration,
    /// The number of turns since the process last waited between two turns.
    busy_turns: u32,
    has_io: bool,
}

impl EventLoop {
    /// `driver` is woken whenever a task is ready or a timer is due.
    pub(super) fn new(
        shared: Shared,
        clock: impl Fn(&World) -> Clock + Send + Sync + 'static,
        seed: u64,
        order: TaskOrder,
        driver: Arc<WakerSlot>,
        configure: impl FnOnce(&mut Builder),
    ) -> Self {
        let waker = driver.clone();
        let draw = (order == TaskOrder::Varied).then(|| Mutex::new(Draw::stream(seed, "order")));
        let before_poll = move || {
            if draw.as_ref().is_some_and(|draw| lock(draw).chance(YIELD_PERCENT)) {
                exhaust_budget();
            }
        };
        let mut builder = Builder::new_current_thread();
        configure(&mut builder);
        let tasks = Tasks::follow(&mut builder, before_poll);
        let runtime = builder
            .enable_time()
            .start_paused(true)
            .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
            .on_work_available(move || waker.wake_by_ref())
            .build_event_loop()
            .expect("the test program has too many open files; raise `ulimit -n`");
        let clock = Box::new(clock);
        let now = shared.now();
        let handle = runtime.handle().clone();
        let reading = clock(&shared.world()).read(now);
        let running = Running {
            #[cfg(unix)]
            has_io: runtime.event_fd().is_some(),
            #[cfg(not(unix))]
            has_io: false,
            runtime,
            reading,
            armed: Duration::ZERO,
            last_turn: Duration::ZERO,
            busy_turns: 0,
        };
        Self { shared, clock, driver, handle, tasks, running: Mutex::new(Some(running)) }
    }

    /// Calls `poll` within the runtime, fires the due timers, and polls up to `tasks` tasks.
    pub(super) fn turn<T>(&self, tasks: usize, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        let mut running = lock(&self.running);
        let Some(running) = &mut *running else { return Poll::Pending };
        let now = self.shared.now();
        let clock = (self.clock)(&self.shared.world());
        let (output, sleep) = self.tasks.during(|| running.tick(clock.read(now), tasks, poll));
        let has_waited = now - std::mem::replace(&mut running.last_turn, now) > BUSY_GAP;
        running.busy_turns = if has_waited { 0 } else { running.busy_turns + 1 };
        // Virtual time hardly passes in a busy loop, so one would hang the test.
        assert!(
            running.busy_turns < 300_000,
            "a client's tasks were polled 300,000 times without all of them waiting; sleep in the loop"
        );
        if let Some(sleep) = sleep {
            let at = now + clock.until(now, running.reading.saturating_add(sleep));
            if at == now {
                self.driver.wake_by_ref();
            } else if at < running.armed || running.armed <= now {
                running.armed = at;
                self.shared.time.wake_at(at, &self.driver);
            }
        }
        output
    }

    pub(super) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.handle.enter()
    }

    /// Drops all tasks.
    pub(super) fn shut_down(&self) {
        let running = lock(&self.running).take();
        if let Some(running) = running {
            self.shared.teardown.notify_waiters();
            // The blocking thread, if there is one, runs only after this.
            running.runtime.shutdown_background();
        }
    }
}

impl Drop for EventLoop {
    fn drop(&mut self) {
        self.shut_down();
    }
}

impl Running {
    /// Runs one tick. Returns the result of `poll`, and how long the runtime can sleep afterwards.
    fn tick<T>(
        &mut self,
        reading: Instant,
        tasks: usize,
        poll: impl FnOnce() -> T,
    ) -> (T, Option<Duration>) {
        let passed = reading.saturating_since(std::mem::replace(&mut self.reading, reading));
        // A paused clock would skip to the next timer, and hide its deadline. A running one reads madsim's, which stands
        // still during a poll.
        let (_, output) = self.runtime.tick_with(tasks, || {
            tokio::time::advance(passed).now_or_never();
            tokio::time::resume();
            poll()
        });
        if self.has_io {
            // Collects the readiness that the tasks have caused, which the next tick would hide.
            self.runtime.tick(0);
        }
        let sleep = self.runtime.next_sleep();
        let unparker = self.runtime.unparker();
        // The unpark keeps the paused clock from skipping to the next timer. Outside a tick, either call would use up
        // the notification of the next wake-up.
        self.runtime.tick_with(0, || {
            tokio::time::pause();
            unparker.unpark();
        });
        (output, sleep)
    }
}

/// Makes the task that is about to be polled yield at its first use of tokio, which moves it behind the other ready tasks.
fn exhaust_budget() {
    while coop::has_budget_remaining()
        && let Poll::Ready(unit) = coop::poll_proceed(&mut Context::from_waker(Waker::noop()))
    {
        unit.made_progress();
    }
}

const YIELD_PERCENT: u32 = 20;
/// A longer gap between two turns counts as waiting. madsim's clock moves by up to 100 ns for each poll, including the
/// polls of other processes.
const BUSY_GAP: Duration = Duration::from_micros(10);
