//! One life of a client: tasks that pause and die together, on the client's clock.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Poll, ready};

use lessor::Instant;
use lessor::driver::simulation::{Milestone, Platform, Task};
use tokio::sync::{Notify, Semaphore};

use super::logging;
use crate::host::Shared;
use crate::judge::RecipeEvent;
use crate::scenario::client_fault::ClientWindow;

#[derive(Clone)]
pub(super) struct Process {
    pub(super) shared: Shared,
    pub(super) client: usize,
    pub(super) reconnected: Arc<Notify>,
    /// Shared with the client's earlier processes, whose calls may still be held.
    pub(super) overtaken: Arc<Notify>,
    /// Since a task last yielded.
    clock_reads: Arc<AtomicU32>,
    /// Has no permits; closing it wakes all tasks.
    alive: Arc<Semaphore>,
}

impl Process {
    pub(super) fn new(shared: Shared, client: usize, previous: Option<&Self>) -> Self {
        Self {
            shared,
            client,
            reconnected: Arc::default(),
            overtaken: previous.map(|it| it.overtaken.clone()).unwrap_or_default(),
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
        let (mut task, mut sleep) = (pin!(task), None);
        let scheduled = poll_fn(|cx| {
            loop {
                let pause = self.shared.world().client_pause(self.client);
                let Some(pause) = pause.filter(|_| !self.shared.check_cancelled()) else {
                    return Poll::Pending;
                };
                if pause.is_zero() {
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

    /// Tells the checkers of the recipes, unless a fault has just killed the process.
    pub(super) fn announce(&self, event: &RecipeEvent<'_>) {
        self.shared.tell(|world| {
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
        self.spawn_local(task);
    }

    fn random(&self) -> u64 {
        self.shared.world().client_random(self.client)
    }

    fn report(&self, milestone: Milestone<'_>) {
        match milestone {
            Milestone::Queued => self.announce(&RecipeEvent::Queued),
            Milestone::Acquired(name, token) => {
                self.shared.tell(|world| world.client_acquires(self.client, name, token));
            }
            Milestone::Checked => {
                self.shared.tell(|world| world.client_reaches(self.client, ClientWindow::Check));
            }
        }
    }
}
