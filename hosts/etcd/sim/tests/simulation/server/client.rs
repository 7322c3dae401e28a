//! A simulated process: its clock, its random numbers, and its access to the model.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::MemberId;
use lessor::driver::Executor;
use test_support::etcd::requests::Source;
use test_support::etcd::spec::KeySpace;

use crate::server::model::Model;
use crate::server::profile::Profile;
use crate::server::property::Violation;
use crate::server::{FAULTY, State, lock};

#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) process: lessor_sim::Client<State>,
    model: Arc<Mutex<Model>>,
}

impl Client {
    pub(crate) fn new(process: lessor_sim::Client<State>) -> Self {
        Self { model: process.state(|state| state.model.clone()), process }
    }

    /// Connects to a port of a member. Returns `None` unless the connection reaches the given process.
    pub(crate) async fn connect(
        &self,
        process: usize,
        port: u16,
    ) -> Option<tokio::io::DuplexStream> {
        let member = self.model(|model| model.process(process).member);
        let connect = self.process.connect_to_port(member, port);
        let stream = tokio::time::timeout(Duration::from_secs(1), connect).await.ok()?.ok()?;
        (self.model(|model| model.last_process(member)) == Some(process)).then_some(stream)
    }

    pub(crate) fn name(&self) -> &str {
        self.process.name()
    }

    pub(crate) fn executor(&self) -> &Executor {
        self.process.handle().executor()
    }

    pub(crate) fn until_audit(&self) -> Duration {
        FAULTY.saturating_sub(self.process.elapsed())
    }

    /// Picks any member, even one that has yet to join or was removed.
    pub(crate) fn member(&self) -> MemberId {
        self.pick(&self.process.members())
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
        self.model(|model| model.profile(&|| self.executor().random()))
    }

    /// Records what must happen before the run ends. `None` records that it has happened.
    pub(crate) fn set_pending(&self, who: &str, what: Option<&str>) {
        self.process.state(|state| match what {
            Some(what) => state.pending.insert(who.to_owned(), what.to_owned()),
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
        Source::below(self, bound)
    }

    pub(crate) fn one_in(&self, bound: i64) -> bool {
        Source::one_in(self, bound)
    }

    pub(crate) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        Source::pick(self, choices)
    }

    pub(crate) fn millis(&self, bound: i64) -> Duration {
        Duration::from_millis(self.below(bound).unsigned_abs())
    }

    /// Sleeps for a random time below `bound` milliseconds.
    pub(crate) async fn pause(&self, bound: i64) {
        self.process.sleep(self.millis(bound)).await;
    }
}

impl Source for Client {
    fn random(&self) -> u64 {
        self.executor().random()
    }

    fn latest<T>(&self, read: impl FnOnce(&KeySpace) -> T) -> T {
        self.model(|model| read(model.latest()))
    }
}
