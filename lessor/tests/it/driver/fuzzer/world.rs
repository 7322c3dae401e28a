//! The state that the steps, the plugged-in parts and the clients share.

use std::collections::BTreeSet;
use std::fmt::{Debug, Display};
use std::ops::Deref;
use std::pin::pin;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};
use std::time::Duration;

use lessor::driver::{Runtime as _, TokioRuntime};
use lessor::{Config, Instant, LogIndex};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use super::calls::Waiting;
use super::engine::Engine;
use super::history::History;
use super::locks::Locks;
use super::log::LogState;
use super::network::Network;
use super::store::StoreState;

/// A reference to the world. Everything runs on one thread, but the driver's parts must be `Send`.
#[derive(Clone, Default)]
pub(super) struct Shared(Arc<Inner>);

#[derive(Default)]
pub(super) struct Inner {
    world: Mutex<World>,
    /// Tells the clients that no task can run, so that they check their rules.
    pub(super) idle: Notify,

    /// How often the clock was read in this step. It exposes a busy loop, which would hang on a paused clock.
    pub(super) clock_reads: AtomicU32,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) config: Config,
    pub(super) clock: TokioRuntime,
    pub(super) history: History,
    pub(super) engine: Engine,
    pub(super) log: LogState,
    pub(super) store: StoreState,
    pub(super) network: Network,
    pub(super) locks: Locks,
    pub(super) waiting: Waiting,
    /// Whether this engine gets calls that [`Waiting`] does not count, such as those of sessions.
    pub(super) has_background_calls: bool,
    pub(super) faults: BTreeSet<Fault>,
    /// The work that a fault delays until a step releases it.
    pub(super) delayed: Vec<(Fault, &'static str, oneshot::Sender<()>)>,
    /// The blocking jobs in flight.
    pub(super) jobs: usize,
    /// The last time at which a slow part or a pause kept the driver from starting a timer.
    pub(super) stalled_at: Instant,
    /// Since when nothing has kept clients from being served at once.
    pub(super) healthy_since: Option<Instant>,
    disruptions: u64,
    pub(super) random: u64,
    /// Whether a task has broken a rule. What other tasks do after that would only mislead.
    pub(super) has_panicked: bool,
    /// `Some` in the replay that is printed.
    pub(super) words: Option<Vec<String>>,
    pub(super) reached: BTreeSet<&'static str>,
}

/// A fault that lasts until a step ends it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Fault {
    SlowJobs,
    SlowLog,
    SlowNetwork,
    LossyNetwork,
    ClaimQuota,
    WatchLimit,
    FailingDeleter,
    FailingSnapshots,
}

/// The moment at which a client began something.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    pub(super) at: Instant,
    pub(super) index: LogIndex,
    /// `None` if the world was not healthy.
    disruptions: Option<u64>,
}

impl Shared {
    #[track_caller]
    pub(super) fn lock(&self) -> MutexGuard<'_, World> {
        match self.world.try_lock() {
            Ok(world) => world,
            Err(TryLockError::Poisoned(error)) => error.into_inner(),
            Err(TryLockError::WouldBlock) => panic!("the fuzzer has locked its world twice"),
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let guard = self.on_drop(|_| {});
        let task: lessor::internal::simulation::Task<'_> = Box::pin(async move {
            let _guard = guard;
            task.await;
        });
        tokio::spawn(task)
    }

    /// Changes the world when the result is dropped, even if its task is cancelled.
    pub(super) fn on_drop(&self, change: impl FnMut(&mut World) + Send + 'static) -> OnDrop {
        OnDrop(self.clone(), Box::new(change))
    }

    /// Awaits `work`, and checks `rule` after each step at whose end the work is still pending.
    pub(super) async fn checking<T>(
        &self,
        work: impl Future<Output = T>,
        mut rule: impl FnMut(&mut World),
    ) -> T {
        let mut work = pin!(work);
        loop {
            // The rule comes first, because another poll of the work would hide a lost wake-up.
            tokio::select! {
                biased;
                () = self.idle.notified() => rule(&mut self.lock()),
                output = &mut work => return output,
            }
        }
    }

    /// Waits for a step of its own while `fault` lasts.
    pub(super) async fn delay(&self, fault: Fault, event: &'static str) {
        if self.lock().has(fault) {
            let (sender, released) = oneshot::channel();
            self.lock().delayed.push((fault, event, sender));
            let _ = released.await;
        }
    }
}

impl Deref for Shared {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

pub(super) struct OnDrop(Shared, Box<dyn FnMut(&mut World) + Send>);

impl Drop for OnDrop {
    fn drop(&mut self) {
        let world = &mut *self.0.lock();
        world.has_panicked |= std::thread::panicking();
        (self.1)(world);
    }
}

impl World {
    pub(super) fn now(&self) -> Instant {
        self.clock.now()
    }

    pub(super) fn has(&self, fault: Fault) -> bool {
        self.faults.contains(&fault)
    }

    pub(super) fn disrupt(&mut self) {
        self.healthy_since = None;
        self.disruptions += 1;
    }

    pub(super) fn is_healthy_for(&self, time: Duration) -> bool {
        self.engine.is_serving() && self.healthy_since.is_some_and(|it| it + time <= self.now())
    }

    pub(super) fn is_healthy_since(&self, mark: Mark) -> bool {
        self.engine.is_serving() && mark.disruptions == Some(self.disruptions)
    }

    pub(super) fn mark(&self) -> Mark {
        let disruptions = self.healthy_since.map(|_| self.disruptions);
        Mark { at: self.now(), index: self.history.last(), disruptions }
    }

    /// Whether an idle driver should by now have acted on a timer that it set at `since`.
    pub(super) fn is_overdue(&self, since: Instant, delay: Duration) -> bool {
        self.engine.is_serving() && since.max(self.stalled_at) + delay <= self.now()
    }

    /// A random position below `len`, for code that has no `Case`. Each step reseeds it.
    pub(super) fn index(&mut self, len: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.random >> 40).unwrap() % len
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.index(count) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.index(all.len())].clone()
    }

    pub(super) fn say(&mut self, words: impl Display) {
        if let Some(lines) = self.words.as_mut().filter(|_| !self.has_panicked) {
            lines.push(format!("{} {words}", self.clock.now()));
        }
    }

    pub(super) fn reach(&mut self, situation: &'static str, is_reached: bool) {
        self.reached.extend(is_reached.then_some(situation));
    }
}

impl Fault {
    pub(super) fn disrupts_clients(self) -> bool {
        !matches!(self, Self::FailingDeleter | Self::FailingSnapshots)
    }

    pub(super) fn words(self) -> &'static str {
        match self {
            Self::SlowJobs => "blocking jobs are slow",
            Self::SlowLog => "the log is slow",
            Self::SlowNetwork => "the network is slow",
            Self::LossyNetwork => "the network loses and delays messages",
            Self::ClaimQuota => "a quota rejects the claims of remote clients",
            Self::WatchLimit => "a limit rejects the watches of remote clients",
            Self::FailingDeleter => "the range deleter fails",
            Self::FailingSnapshots => "snapshots cannot be read",
        }
    }
}

/// Compares two small values, and gives both in the first line of the failure.
#[track_caller]
pub(super) fn expect_eq<T: PartialEq + Debug>(subject: impl Display, expected: &T, actual: &T) {
    assert!(expected == actual, "{subject}: expected {expected:?}, but got {actual:?}");
}

pub(super) const SECOND: Duration = Duration::from_secs(1);
