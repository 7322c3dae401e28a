//! A simulated process: its clock, its random numbers, and its access to the model.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::driver::{Executor, Handle};

use crate::model::Model;
use crate::property::Violation;
use crate::{FAULTY, State, lock};

pub(crate) struct Client {
    pub(crate) process: lessor_sim::Client<State>,
    model: Arc<Mutex<Model>>,
    audit_at: lessor::Instant,
}

/// What all clients of a run have in common.
#[derive(Clone, Copy)]
pub(crate) struct Profile {
    /// A small one refuses writes, and compacts at almost every write.
    pub(crate) quota: u64,
    /// Of the occasions to compact. Some runs need a long history.
    pub(crate) compacts_one_in: i64,
}

impl Client {
    pub(crate) fn new(process: lessor_sim::Client<State>) -> Self {
        let now = process.handle().executor().now();
        let (model, started) = process.state(|state| {
            (state.model.clone(), *state.started.entry(process.name().to_owned()).or_insert(now))
        });
        Self { process, model, audit_at: started.saturating_add(FAULTY) }
    }

    pub(crate) fn name(&self) -> &str {
        self.process.name()
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.process.handle()
    }

    pub(crate) fn executor(&self) -> &Executor {
        self.handle().executor()
    }

    pub(crate) fn until_audit(&self) -> Duration {
        self.audit_at.saturating_since(self.executor().now())
    }

    /// Repeats a workload, and cancels it when the audit begins.
    pub(crate) async fn repeat_until_audit(&self, mut workload: impl AsyncFnMut()) {
        let forever = async {
            loop {
                // Boxed here and elsewhere, because nested futures outgrow the stack without optimisation.
                Box::pin(workload()).await;
            }
        };
        self.executor().timeout(self.until_audit(), forever).await;
    }

    pub(crate) fn profile(&self) -> Profile {
        let drawn = Profile {
            quota: self.pick(&[2_800, 4_000, 30_000, 100_000, 1 << 30, 1 << 30, 1 << 30]),
            compacts_one_in: self.pick(&[1, 1, 4, 20]),
        };
        self.process.state(|state| *state.profile.get_or_insert(drawn))
    }

    /// Records what must happen before the run ends, or with `None` that it has.
    pub(crate) fn set_pending(&self, who: &str, what: Option<&'static str>) {
        self.process.state(|state| match what {
            Some(what) => state.pending.insert(who.to_owned(), what),
            None => state.pending.remove(who),
        });
    }

    pub(crate) fn model<T>(&self, access: impl FnOnce(&mut Model) -> T) -> T {
        access(&mut lock(&self.model))
    }

    pub(crate) fn check(&self, check: impl FnOnce(&mut Model) -> Result<(), Violation>) {
        self.model(|model| model.check(check));
        if self.model(|model| model.broken.is_some()) {
            // The simulator evaluates the invariants at each access.
            self.process.state(|_| ());
        }
    }

    pub(crate) fn below(&self, bound: i64) -> i64 {
        (self.executor().random() >> 1).cast_signed() % bound
    }

    pub(crate) fn one_in(&self, bound: i64) -> bool {
        self.below(bound) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len().try_into().unwrap())).unwrap()].clone()
    }

    pub(crate) fn millis(&self, bound: i64) -> Duration {
        Duration::from_millis(self.below(bound).unsigned_abs())
    }

    /// Sleeps for less than so many milliseconds.
    pub(crate) async fn pause(&self, bound: i64) {
        self.process.sleep(self.millis(bound)).await;
    }
}
