//! Contains the tasks that a user's process spawns without the simulator's help, on tokio or on madsim.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use madsim::runtime::{Handle, NodeHandle};

#[cfg(tokio_unstable)]
use super::event_loop::EventLoop;
use crate::host::Shared;
use crate::host::time::WakerSlot;

pub(super) struct Sandbox {
    pub(super) node: NodeHandle,
    /// Wakes the task that drives tokio.
    driver: Arc<WakerSlot>,
    #[cfg(tokio_unstable)]
    tokio: EventLoop,
}

impl Sandbox {
    /// A client that does not use tokio must have the same trace with and without `tokio_unstable`. So both builds draw
    /// the seed and spawn the driver.
    #[cfg_attr(not(tokio_unstable), expect(unused_variables, reason = "there is no runtime"))]
    pub(super) fn new(shared: &Shared, client: usize) -> Self {
        let (seed, driver) = (shared.world().clients[client].draw(), Arc::<WakerSlot>::default());
        let clock = shared.world().clients[client].clock();
        Self {
            node: Handle::current().create_node().build(),
            #[cfg(tokio_unstable)]
            tokio: EventLoop::new(shared.clone(), clock, seed, driver.clone()),
            driver,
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
    #[cfg(tokio_unstable)]
    pub(super) fn turn<T>(&self, tasks: usize, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        self.tokio.turn(tasks, poll)
    }

    #[cfg(not(tokio_unstable))]
    pub(super) fn turn<T>(&self, _tasks: usize, poll: impl FnOnce() -> Poll<T>) -> Poll<T> {
        poll()
    }

    pub(super) fn pause(&self) {
        Handle::current().pause(self.node.id());
    }

    pub(super) fn resume(&self) {
        Handle::current().resume(self.node.id());
    }

    pub(super) fn kill(&self) {
        #[cfg(tokio_unstable)]
        self.tokio.shut_down();
        Handle::current().kill(self.node.id());
    }
}

/// A task that is dropped within its process's tokio runtime, because destructors often spawn their clean-up.
pub(super) struct Contained<F: ?Sized> {
    task: Option<Pin<Box<F>>>,
    #[cfg_attr(not(tokio_unstable), expect(dead_code, reason = "there is no runtime"))]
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
        #[cfg(tokio_unstable)]
        let _runtime = self.sandbox.as_ref().map(|sandbox| sandbox.tokio.enter());
        self.task = None;
    }
}
