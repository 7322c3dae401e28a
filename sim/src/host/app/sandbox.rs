//! Contains the tasks that a user's process spawns without the simulator's help, on tokio or on madsim.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake as _};

use madsim::runtime::{Handle, NodeHandle};

use super::application::Run;
#[cfg(tokio_unstable)]
use super::event_loop::{EventLoop, TaskOrder};
use super::logging;
use super::process::Process;
use super::system::System;
use crate::host::Shared;
use crate::host::time::WakerSlot;

pub(super) struct Sandbox {
    pub(super) node: NodeHandle,
    /// Wakes the task that drives tokio.
    driver: Arc<WakerSlot>,
    #[cfg(tokio_unstable)]
    tokio: EventLoop,
    system: System,
}

impl Sandbox {
    /// A client that does not use tokio must have the same trace with and without `tokio_unstable`. So both builds draw
    /// the seed and spawn the driver.
    #[cfg_attr(not(tokio_unstable), expect(unused_variables, reason = "there is no runtime"))]
    pub(super) fn new(shared: &Shared, client: usize, run: &Run) -> Self {
        let seed = shared.world().clients[client].draw();
        let driver = Arc::<WakerSlot>::default();
        let clock = shared.world().clients[client].clock();
        let system = System::new(shared, client, &driver, run);
        #[cfg(tokio_unstable)]
        let order = TaskOrder::of_seed(seed);
        let name = shared.world().clients.name(client).to_owned();
        Self {
            // madsim's `gethostname` returns the name.
            node: Handle::current().create_node().name(name).build(),
            #[cfg(tokio_unstable)]
            tokio: EventLoop::new(
                shared.clone(),
                move |_| clock,
                seed,
                order,
                driver.clone(),
                |it| {
                    system.configure(it);
                },
            ),
            driver,
            system,
        }
    }

    /// Never completes, but is woken whenever tokio has work.
    pub(super) fn driver(&self) -> impl Future<Output = ()> + use<> {
        let slot = self.driver.clone();
        poll_fn(move |cx| {
            slot.register(cx.waker());
            Poll::Pending
        })
    }

    /// Polls one of the process's own tasks, and then up to `tasks` of tokio's.
    pub(super) fn turn<T>(
        &self,
        process: &Process,
        tasks: usize,
        poll: impl FnOnce() -> Poll<T>,
    ) -> Poll<T> {
        process.shared.pulse.set_client(Some(process.client));
        let output = self.system.within(|| self.turn_tokio(process, tasks, poll));
        self.system.finish_turn(process);
        process.shared.pulse.set_client(None);
        output
    }

    #[cfg(tokio_unstable)]
    fn turn_tokio<T>(
        &self,
        process: &Process,
        tasks: usize,
        poll: impl FnOnce() -> Poll<T>,
    ) -> Poll<T> {
        let output = self.tokio.turn(tasks, poll);
        match self.tokio.tasks().take_panic() {
            Some(panic) if process.options.allows_task_panics && !panic.is_of_testbed() => {
                process.note("log", &format!("a task has {panic}"));
            }
            Some(panic) => crate::host::panics::resume(panic),
            None => {}
        }
        output
    }

    #[cfg(not(tokio_unstable))]
    fn turn_tokio<T>(&self, _: &Process, _: usize, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        poll()
    }

    /// Where one of the application's live tokio tasks was spawned.
    pub(super) fn any_task(&self) -> Option<String> {
        #[cfg(tokio_unstable)]
        return self.tokio.tasks().any_of_application();
        #[cfg(not(tokio_unstable))]
        None
    }

    /// Raises SIGTERM. The signal reaches every process that has a handler, once this process has its turn.
    pub(super) fn raise_sigterm(&self) {
        self.system.raise_sigterm();
        self.driver.wake_by_ref();
    }

    pub(super) fn pause(&self) {
        Handle::current().pause(self.node.id());
    }

    pub(super) fn resume(&self) {
        Handle::current().resume(self.node.id());
    }

    pub(super) fn kill(&self) {
        #[cfg(tokio_unstable)]
        self.run_destructors(|| self.tokio.shut_down());
        self.system.end();
        Handle::current().kill(self.node.id());
    }

    fn run_destructors(&self, destructors: impl FnOnce()) {
        logging::dispatch(|| self.system.within(destructors));
    }
}

/// A task that is dropped within its process's tokio runtime, because destructors often spawn their clean-up.
pub(super) struct Contained<F: ?Sized> {
    task: Option<Pin<Box<F>>>,
    sandbox: Option<Arc<Sandbox>>,
}

impl<F: ?Sized> Contained<F> {
    pub(super) fn new(task: Pin<Box<F>>, sandbox: Option<Arc<Sandbox>>) -> Self {
        Self { task: Some(task), sandbox }
    }
}

impl<F: Future + ?Sized> Future for Contained<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.task.as_mut().expect("only the destructor takes it").as_mut().poll(cx)
    }
}

impl<F: ?Sized> Drop for Contained<F> {
    fn drop(&mut self) {
        let Some(sandbox) = &self.sandbox else { return };
        #[cfg(tokio_unstable)]
        let _runtime = sandbox.tokio.enter();
        sandbox.run_destructors(|| self.task = None);
        // The task's destructor may have closed a socket.
        sandbox.driver.wake_by_ref();
    }
}
