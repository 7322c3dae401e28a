//! What an application's code gets from the simulator.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::driver::Handle;

use super::process::Process;
use crate::host::{Shared, lock};
use crate::judge::Finding;
use crate::record::trace::shortened;

/// Why a client has ended. It is restarted a second later.
pub type ClientError = Box<dyn std::error::Error + Send + Sync>;

/// One process of the application, in a [`Simulation`](crate::Simulation) with the shared state `S`.
pub struct Client<S> {
    pub(super) name: String,
    pub(super) process: Process,
    pub(super) handle: Handle,
    pub(super) state: Arc<RunState<S>>,
}

impl<S: Debug + Send + 'static> Client<S> {
    /// The name that the test gave it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its connection to the cluster. [`Handle::executor`] has its clock, tasks and random numbers.
    #[must_use]
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Sleeps by its own clock.
    pub async fn sleep(&self, duration: Duration) {
        self.handle.executor().sleep(duration).await;
    }

    /// Reads or changes the shared state at this very instant, then checks the invariants. Use it to record what the
    /// process itself does.
    ///
    /// # Panics
    ///
    /// If called from within another `state` or `call` closure.
    pub fn state<T>(&self, access: impl FnOnce(&mut S) -> T) -> T {
        self.state.access(&self.process.shared, access)
    }

    /// Calls an external resource, such as a database. `operation` runs atomically on the shared state when the call
    /// arrives, and then the invariants are checked. `label` names it in the timeline.
    ///
    /// Each way takes 1 to 20 ms, or much longer under a fault. Once sent, it arrives even if the client dies or drops
    /// the future.
    pub async fn call<T: Send + 'static>(
        &self,
        label: impl Into<String>,
        operation: impl FnOnce(&mut S) -> T + Send + 'static,
    ) -> T {
        let (Process { shared, client, .. }, state) = (self.process.clone(), self.state.clone());
        let (called, [there, hold, back]) =
            (shared.now(), shared.update(|world| world.client_calls(client)));
        let (label, process) = (label.into(), self.process.clone());
        // A task, because a process can pause between two instructions: no check at an `await` can hold the call back.
        let call = madsim::task::spawn(async move {
            process.run(async {}).await?;
            shared.time.sleep(there).await;
            if !hold.is_zero() {
                tokio::select! {
                    biased;
                    () = process.overtaken.notified() => {}
                    () = shared.time.sleep(hold) => {}
                }
            }
            if shared.world().has_ended() {
                return None;
            }
            shared.update(|world| world.call_arrives(client, &label, called));
            let result = state.access(&shared, operation);
            shared.time.sleep(back).await;
            Some(result)
        });
        match call.await {
            Ok(Some(result)) => result,
            // The process or the run is ending.
            _ => std::future::pending().await,
        }
    }
}

impl<S> Clone for Client<S> {
    fn clone(&self) -> Self {
        let Self { name, process, handle, state } = self;
        Self {
            name: name.clone(),
            process: process.clone(),
            handle: handle.clone(),
            state: state.clone(),
        }
    }
}

pub(crate) struct Invariant<S> {
    pub(crate) name: String,
    /// Checked only at the end of a run.
    pub(crate) is_final: bool,
    pub(crate) holds: Box<dyn Fn(&S) -> bool + Send + Sync>,
}

/// The shared state of one run.
pub(super) struct RunState<S> {
    pub(super) value: Mutex<S>,
    pub(super) invariants: Vec<Arc<Invariant<S>>>,
    pub(super) is_exercised: Arc<AtomicBool>,
}

impl<S: Debug> RunState<S> {
    pub(super) fn finish(&self, shared: &Shared) {
        let value = lock(&self.value);
        // In the trace, so that it is compared between replays.
        let text = format!("{value:?}");
        shared.world().application_ends(text);
        self.check(shared, &value, true);
    }

    fn access<T>(&self, shared: &Shared, access: impl FnOnce(&mut S) -> T) -> T {
        let is_nested = matches!(self.value.try_lock(), Err(std::sync::TryLockError::WouldBlock));
        assert!(
            !is_nested,
            "`Client::state` was called within `state` or `call`; use that closure's argument"
        );
        self.is_exercised.store(true, Ordering::Relaxed);
        let mut value = lock(&self.value);
        let result = access(&mut value);
        self.check(shared, &value, false);
        result
    }

    fn check(&self, shared: &Shared, value: &S, is_end: bool) {
        let mut due =
            (1..).zip(&self.invariants).filter(|(_, invariant)| is_end || !invariant.is_final);
        if let Some((number, invariant)) = due.find(|(_, invariant)| !(invariant.holds)(value)) {
            let message = format!(
                "the invariant does not hold for {}",
                shortened(&format!("{value:?}"), 2_000)
            );
            let finding = Finding {
                id: format!("A{number}"),
                title: invariant.name.clone(),
                is_liveness: invariant.is_final,
                message,
                member: None,
                lease: None,
            };
            shared.update(|world| world.report_violation(finding));
        }
    }
}
