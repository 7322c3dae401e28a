//! One life of a client: tasks that pause and die together, on the client's clock.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, ready};
use std::time::Duration;

use lessor::driver::simulation::{Milestone, Platform, Task};
use lessor::{Instant, LeaseId};
use tokio::sync::{Notify, Semaphore};

use super::logging;
use crate::host::{Shared, lock};
use crate::judge::RecipeEvent;
use crate::scenario::client_fault::ClientWindow;

#[derive(Clone)]
pub(super) struct Process {
    pub(super) shared: Shared,
    pub(super) client: usize,
    pub(super) reconnected: Arc<Notify>,
    /// Shared with the client's earlier processes, whose calls may still be held.
    pub(super) overtaken: Arc<Notify>,
    /// The world has an operation for a built-in client.
    pub(super) has_work: Arc<Notify>,
    /// The call whose task is being polled.
    current: Arc<Mutex<Option<Arc<CallScope>>>>,
    /// Since a task last yielded.
    clock_reads: Arc<AtomicU32>,
    /// Has no permits; closing it wakes all tasks.
    alive: Arc<Semaphore>,
}

/// A built-in client's call, with the background tasks that it spawns.
pub(super) struct CallScope {
    pub(super) id: u64,
    pub(super) lease: Option<LeaseId>,
    /// Gets a permit at each poll.
    pub(super) polls: Semaphore,
}

impl Process {
    pub(super) fn new(shared: Shared, client: usize, previous: Option<&Self>) -> Self {
        Self {
            shared,
            client,
            reconnected: Arc::default(),
            overtaken: previous.map(|it| it.overtaken.clone()).unwrap_or_default(),
            has_work: Arc::default(),
            current: Arc::default(),
            clock_reads: Arc::default(),
            alive: Arc::new(Semaphore::new(0)),
        }
    }

    pub(super) fn kill(&self) {
        self.alive.close();
    }

    pub(super) fn spawn_local(&self, task: impl Future<Output = ()> + 'static) {
        let process = self.clone();
        madsim::task::spawn_local(async move { process.run(task).await });
    }

    /// Polls a future only while the process runs. Returns `None` if it is killed.
    pub(super) async fn run<T>(&self, task: impl Future<Output = T>) -> Option<T> {
        let (mut task, mut sleep, mut stalled_until) = (pin!(task), None, None);
        let scheduled = poll_fn(|cx| {
            loop {
                let pause = self.pause(&mut stalled_until);
                let Some(pause) = pause.filter(|_| !self.shared.check_cancelled()) else {
                    return Poll::Pending;
                };
                if pause.is_zero() {
                    stalled_until = None;
                    self.clock_reads.store(0, Ordering::Relaxed);
                    return logging::capture(&self.shared, self.client, || task.as_mut().poll(cx));
                }
                ready!(Pin::new(sleep.insert(self.shared.time.sleep(pause))).poll(cx));
            }
        });
        tokio::select! {
            biased;
            _ = self.alive.acquire() => None,
            output = scheduled => Some(output),
        }
    }

    /// How long until a task that has woken may run; `None` if it may not run again.
    fn pause(&self, stalled_until: &mut Option<Duration>) -> Option<Duration> {
        let world = self.shared.world();
        let mut pause = world.client_pause(self.client)?;
        let may_stall =
            pause.is_zero() && stalled_until.is_none() && world.watches_awaits(self.client);
        drop(world);
        if may_stall {
            *stalled_until = Some(self.shared.update(|world| world.client_wakes(self.client)));
            pause = self.shared.world().client_pause(self.client)?;
        }
        Some(
            stalled_until.map_or(pause, |until| pause.max(until.saturating_sub(self.shared.now()))),
        )
    }

    /// Polls a future, and the tasks that it spawns, as part of a call.
    pub(super) async fn within<T>(
        &self,
        scope: &Arc<CallScope>,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        poll_fn(|cx| {
            scope.polls.add_permits(1);
            let outer = lock(&self.current).replace(scope.clone());
            let output = work.as_mut().poll(cx);
            *lock(&self.current) = outer;
            output
        })
        .await
    }

    /// Reports a recipe event to the trace and the checkers, unless a fault has just killed the process.
    pub(super) fn announce(&self, event: &RecipeEvent<'_>) {
        self.shared.update(|world| {
            if world.client_pause(self.client).is_some() {
                world.recipe_event(self.client, event);
            }
        });
    }
}

impl Platform for Process {
    fn now(&self) -> Instant {
        // Virtual time stands still during a poll, so such a loop would hang the test.
        assert!(
            self.clock_reads.fetch_add(1, Ordering::Relaxed) < 100_000,
            "a client checked its clock or session 100,000 times without waiting; sleep in the loop, and leave it once \
             the session is lost"
        );
        self.shared.world().client_clock(self.client).read(self.shared.now())
    }

    fn sleep_until(&self, deadline: Instant) -> Task<'_> {
        Box::pin(self.shared.clone().sleep_until(deadline, |world| world.client_clock(self.client)))
    }

    fn spawn(&self, task: Task<'static>) {
        let Some(scope) = lock(&self.current).clone() else { return self.spawn_local(task) };
        let process = self.clone();
        self.spawn_local(async move { process.within(&scope, task).await });
    }

    fn random(&self) -> u64 {
        self.shared.world().client_random(self.client)
    }

    fn report(&self, milestone: Milestone<'_>) {
        let scope = lock(&self.current).clone();
        match milestone {
            Milestone::Queued => {
                if let Some(scope) = scope {
                    self.announce(&RecipeEvent::Queued(scope.id));
                }
            }
            Milestone::Acquired(name, token) => {
                let lease = scope.and_then(|scope| scope.lease);
                self.shared.update(|world| world.client_acquires(self.client, name, token, lease));
            }
            Milestone::Checked => {
                self.shared.update(|world| world.client_reaches(self.client, ClientWindow::Check));
            }
        }
    }
}
