//! One process of a client: tasks that pause and die together, on the client's clock.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Poll, ready};
use std::time::Duration;

use lessor::internal::simulation::{ExecutorPlatform, Milestone, Task};
use lessor::{Instant, LeaseId};
use tokio::sync::{Notify, Semaphore};

use super::application::ProcessOptions;
use super::sandbox::{Contained, Sandbox};
use super::{addresses, logging};
use crate::host::task::spawn;
use crate::host::{Shared, lock, panics};
use crate::judge::RecipeEvent;
use crate::judge::Topic;
use crate::model::queue::Queue;
use crate::scenario::client_fault::ClientWindow;

#[derive(Clone)]
pub(super) struct Process(Arc<ProcessState>);

impl std::ops::Deref for Process {
    type Target = ProcessState;

    fn deref(&self) -> &ProcessState {
        &self.0
    }
}

pub(super) struct ProcessState {
    pub(super) shared: Shared,
    pub(super) client: usize,
    /// How many times the client has started, including this process.
    pub(super) number: u64,
    pub(super) options: Arc<ProcessOptions>,
    /// `None` for a built-in client.
    pub(super) sandbox: Option<Arc<Sandbox>>,
    /// Notified when the client reconnects or is disconnected, which ends its watches.
    pub(super) reconnected: Notify,
    /// Releases the client's held calls. Shared with its earlier processes, whose calls may still be held.
    pub(super) overtaken: Arc<Notify>,
    /// Notified when the world has an operation for this built-in client.
    pub(super) has_work: Notify,
    /// Has no permits; closed when the process is asked to stop.
    pub(super) unstopped: Semaphore,
    /// The call whose task is being polled.
    current: Mutex<Option<Arc<CallScope>>>,
    /// The number of clock reads since a task last yielded.
    clock_reads: AtomicU32,
    has_panicked: AtomicBool,
    /// Has no permits; closing it wakes all tasks.
    alive: Semaphore,
}

/// A built-in client's call, with the background tasks that it spawns.
pub(super) struct CallScope {
    pub(super) id: u64,
    pub(super) lease: Option<LeaseId>,
    /// Gets a permit at each poll.
    pub(super) polls: Semaphore,
}

impl Process {
    pub(super) fn new(
        shared: Shared,
        client: usize,
        options: Arc<ProcessOptions>,
        sandbox: Option<Sandbox>,
        previous: Option<&Self>,
    ) -> Self {
        let number = shared.world().clients[client].starts();
        let process = Self(Arc::new(ProcessState {
            shared,
            client,
            number,
            options,
            sandbox: sandbox.map(Arc::new),
            reconnected: Notify::new(),
            overtaken: previous.map(|it| it.overtaken.clone()).unwrap_or_default(),
            has_work: Notify::new(),
            unstopped: Semaphore::new(0),
            current: Mutex::default(),
            clock_reads: AtomicU32::new(0),
            has_panicked: AtomicBool::new(false),
            alive: Semaphore::new(0),
        }));
        if let Some(sandbox) = &process.sandbox {
            // Poll one of tokio's tasks per turn, so that a pause can begin between any two. An operator is never
            // paused.
            let tasks = if process.options.has_hosts { 64 } else { 1 };
            let own = process.clone();
            let driver = sandbox.driver();
            sandbox.node.spawn(async move { own.run_with_tokio_tasks(driver, tasks).await });
        }
        process
    }

    pub(super) fn kill(&self) {
        if self.is_alive() {
            self.alive.close();
            self.sandbox.iter().for_each(|sandbox| sandbox.kill());
        }
    }

    /// Whether the process has not been killed. Already false while a kill runs its tasks' destructors, which must have
    /// no effect.
    pub(super) fn is_alive(&self) -> bool {
        !self.alive.is_closed()
    }

    /// Like [`note`](Self::note), for a call that has failed.
    pub(super) fn note_error(&self, text: &str) {
        self.shared.world().client_note_about(self.client, "call", text, Topic::Error.into());
    }

    /// Adds a line to the client's lane in the timeline.
    pub(super) fn note(&self, what: &'static str, text: &str) {
        self.shared.world().client_note(self.client, what, text);
    }

    /// The members' port for clients; `None` if they have none in this run.
    pub(super) fn member_port(&self) -> Option<u16> {
        self.shared.world().has_streams().then(|| addresses::member_port(self.options.has_servers))
    }

    /// Starts a task that is not `Send`, from outside the process.
    pub(super) fn start<F: Future<Output = ()> + 'static>(
        &self,
        task: impl FnOnce() -> F + Send + 'static,
    ) {
        let Some(sandbox) = &self.sandbox else { return self.spawn_local(task()) };
        let process = self.clone();
        sandbox.node.spawn(async move { process.spawn_local(task()) });
    }

    /// Spawns a task that is not `Send`. Call it from one of the process's tasks, whose node the new task inherits.
    pub(super) fn spawn_local(&self, task: impl Future<Output = ()> + 'static) {
        spawn(self.contain(Box::pin(task)));
    }

    fn contain<F: Future + ?Sized>(
        &self,
        task: Pin<Box<F>>,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let process = self.clone();
        let task = Contained::new(task, self.sandbox.clone());
        async move { process.run(task).await }
    }

    /// Polls a future only while the process runs. Returns `None` if it is killed.
    pub(super) async fn run<T>(&self, task: impl Future<Output = T>) -> Option<T> {
        self.run_with_tokio_tasks(task, 0).await
    }

    async fn run_with_tokio_tasks<T>(
        &self,
        task: impl Future<Output = T>,
        tokio_tasks: usize,
    ) -> Option<T> {
        let mut task = pin!(task);
        let mut sleep = None;
        let mut stalled_until = None;
        let scheduled = poll_fn(|cx| {
            loop {
                let pause = self.pause(&mut stalled_until);
                let Some(pause) = pause.filter(|_| !self.shared.check_cancelled()) else {
                    return Poll::Pending;
                };
                if pause.is_zero() {
                    if self.options.allows_crashes
                        && !self.shared.update(|world| world.client_takes_turn(self.client))
                    {
                        return Poll::Pending;
                    }
                    stalled_until = None;
                    self.clock_reads.store(0, Ordering::Relaxed);
                    return logging::capture(self, || match &self.sandbox {
                        Some(sandbox) => self.report_panic(|| {
                            sandbox.turn(self, tokio_tasks, || task.as_mut().poll(cx))
                        }),
                        None => task.as_mut().poll(cx),
                    });
                }
                ready!(Pin::new(sleep.insert(self.shared.time.sleep(pause))).poll(cx));
            }
        });
        tokio::select! {
            biased;
            _ = self.alive.acquire() => None,
            never = self.shared.follow_teardowns(), if self.sandbox.is_some() => match never {},
            output = scheduled => Some(output),
        }
    }

    /// Ends the run at a panic of the application.
    fn report_panic<T>(&self, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        if self.has_panicked.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        panics::catch(poll).unwrap_or_else(|panic| {
            self.has_panicked.store(true, Ordering::Relaxed);
            panics::end_run(&self.shared, panic);
            Poll::Pending
        })
    }

    /// How long until a task that has woken may run; `None` if it may not run again.
    fn pause(&self, stalled_until: &mut Option<Duration>) -> Option<Duration> {
        let world = self.shared.world();
        let mut pause = world.client_pause(self.client)?;
        let may_stall = pause.is_zero()
            && stalled_until.is_none()
            && world.clients.watches_awaits(self.shared.now(), self.client);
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

impl ExecutorPlatform for Process {
    fn now(&self) -> Instant {
        // Virtual time stands still during a poll, so a loop that only reads the clock would hang the test.
        assert!(
            self.clock_reads.fetch_add(1, Ordering::Relaxed) < 100_000,
            "a client checked its clock or session 100,000 times without waiting; sleep in the loop, and leave it once \
             the session is lost"
        );
        self.shared.world().clients[self.client].clock().read(self.shared.now())
    }

    fn sleep_until(&self, deadline: Instant) -> Task<'_> {
        Box::pin(
            self.shared.clone().sleep_until(deadline, |world| world.clients[self.client].clock()),
        )
    }

    fn spawn(&self, task: Task<'static>) {
        let scope = lock(&self.current).clone();
        if let Some(sandbox) = &self.sandbox {
            sandbox.node.spawn(self.contain(task));
        } else if let Some(scope) = scope {
            let process = self.clone();
            self.spawn_local(async move { process.within(&scope, task).await });
        } else {
            spawn(self.contain(task));
        }
    }

    fn random(&self) -> u64 {
        self.shared.world().clients[self.client].draw()
    }

    fn report(&self, milestone: Milestone<'_>) {
        let scope = lock(&self.current).clone();
        match milestone {
            Milestone::Waiting(name) if self.is_alive() => {
                self.shared.world().client_waits(self.client, name);
            }
            Milestone::Left(name, token) if self.is_alive() => {
                self.shared.world().client_leaves(self.client, name, token);
            }
            Milestone::Lagged(subject) if self.sandbox.is_some() => {
                let text = format!("its watch of {subject} misses events, and must resynchronise");
                self.shared.world().client_note(self.client, "operation", &text);
            }
            Milestone::Relies(lease, until) if self.is_alive() => {
                self.shared.world().client_relies(self.client, lease, until);
            }
            Milestone::Gone(lease) if self.is_alive() => {
                self.shared.world().client_misses_lease(self.client, lease);
            }
            Milestone::Waiting(_)
            | Milestone::Gone(_)
            | Milestone::Relies(..)
            | Milestone::Left(..)
            | Milestone::Lagged(_) => {}
            Milestone::Queued => {
                if let Some(scope) = scope {
                    self.announce(&RecipeEvent::Queued(scope.id));
                }
            }
            Milestone::Acquired { name, is_election, token } => {
                let queue = Queue { is_election, name: name.clone() };
                let lease = scope.and_then(|scope| scope.lease);
                self.shared.update(|world| {
                    world.client_acquires(self.client, name, token, lease);
                    world.client_gets_guard(self.client, &queue, token);
                });
            }
            Milestone::Checked => {
                self.shared.update(|world| world.client_reaches(self.client, ClientWindow::Check));
            }
        }
    }
}
