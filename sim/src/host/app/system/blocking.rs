//! The thread of `spawn_blocking`, and so of `tokio::fs` and of name lookups. It runs between two turns of its process,
//! while the simulation waits, and exits once its queue is empty.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::task::Wake as _;
use std::time::Duration;

use lessor_sim_libc::{Entered, Process};

use crate::host::time::WakerSlot;

thread_local! {
    static ENTERED: RefCell<Option<Entered>> = const { RefCell::new(None) };
}

pub(super) struct BlockingPool {
    process: Arc<Process>,
    driver: Arc<WakerSlot>,
    /// Whether the thread exists and has not run yet.
    is_waiting: AtomicBool,
    barrier: Barrier,
}

impl BlockingPool {
    pub(super) fn new(process: Arc<Process>, driver: Arc<WakerSlot>) -> Arc<Self> {
        Arc::new(Self { process, driver, is_waiting: false.into(), barrier: Barrier::new(2) })
    }

    pub(super) fn configure(self: &Arc<Self>, runtime: &mut tokio::runtime::Builder) {
        let [spawning, starting, stopping] = [(); 3].map(|()| self.clone());
        runtime
            .max_blocking_threads(1)
            .thread_keep_alive(Duration::ZERO)
            // tokio asks for the name right before it starts the thread.
            .thread_name_fn(move || {
                spawning.process.admit_thread();
                spawning.is_waiting.store(true, Ordering::Relaxed);
                spawning.driver.wake_by_ref();
                "spawn_blocking".into()
            })
            .on_thread_start(move || {
                ENTERED.set(Some(starting.process.enter()));
                starting.barrier.wait();
            })
            .on_thread_stop(move || {
                ENTERED.take();
                stopping.barrier.wait();
            });
    }

    /// Returns when all queued closures have run.
    pub(super) fn run(&self) {
        if self.is_waiting.swap(false, Ordering::Relaxed) {
            self.barrier.wait();
            self.barrier.wait();
        }
    }
}
