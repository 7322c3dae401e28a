//! What all machines of a run share: the generator, the clock, the story and the verdict.

use std::fmt::{Display, Write as _};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lessor::driver::{Runtime as _, TokioRuntime};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tokio::sync::SetOnce;
use tokio::time::sleep;

use crate::client::History;
use crate::network::Network;

/// What recovery promises.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Rule {
    /// A backup, start or recovery that succeeds has every acknowledged write that its files hold.
    Complete = 1,
    /// No procedure leaves two clusters serving.
    Single,
    /// Revisions and fencing tokens keep rising.
    Rising,
    /// A refusal changes nothing and names a command that works, and each procedure ends with a cluster that serves.
    Recoverable,
    /// A healthy majority that the operator has not touched keeps serving.
    Undisturbed,
}

pub(crate) struct World {
    pub(crate) network: Mutex<Network>,
    pub(crate) history: Mutex<History>,
    random: Mutex<ChaCha8Rng>,
    pub(crate) clock: TokioRuntime,
    story: Mutex<String>,
    violation: SetOnce<String>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        let (network, history, story, violation) = Default::default();
        let (random, clock) = (ChaCha8Rng::seed_from_u64(seed).into(), TokioRuntime::new());
        Arc::new(Self { network, history, random, clock, story, violation })
    }

    pub(crate) fn random(&self) -> u64 {
        lock(&self.random).next_u64()
    }

    pub(crate) fn below(&self, bound: usize) -> usize {
        usize::try_from(self.random() % bound as u64).unwrap()
    }

    /// Below a power of two that is drawn first, so that small numbers are as common as large ones.
    pub(crate) fn any_scale(&self, bits: usize) -> usize {
        self.below(2 << self.below(bits))
    }

    pub(crate) fn one_in(&self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub(crate) fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    pub(crate) fn shuffled<T: Clone>(&self, items: &[T]) -> Vec<T> {
        let mut items = items.to_vec();
        items.sort_by_cached_key(|_| self.random());
        items
    }

    pub(crate) async fn wait_up_to(&self, millis: u64) {
        sleep(Duration::from_millis(self.random() % (millis + 1))).await;
    }

    pub(crate) fn micros(&self) -> u64 {
        self.clock.now().as_nanos() / 1_000
    }

    pub(crate) fn note(&self, line: impl Display) {
        let millis = self.micros() / 1_000;
        writeln!(lock(&self.story), "{:4}.{:03}  {line}", millis / 1_000, millis % 1_000).unwrap();
    }

    pub(crate) fn story(&self) -> String {
        lock(&self.story).clone()
    }

    /// Ends the run, so it never returns.
    pub(crate) async fn fail<T>(&self, rule: Rule, what: impl Display) -> T {
        let _ = self.violation.set(format!("{what}\nrule: {rule:?} (R{})", rule as u8));
        std::future::pending().await
    }

    pub(crate) async fn violation(&self) -> String {
        self.violation.wait().await.clone()
    }

    /// Repeats an attempt until it succeeds. Everything that must happen has this one bound.
    pub(crate) async fn eventually<T>(
        &self,
        rule: Rule,
        what: impl Display,
        attempt: impl AsyncFn() -> Option<T>,
    ) -> T {
        const BOUND: Duration = Duration::from_secs(30);
        let retry = async {
            loop {
                match attempt().await {
                    Some(value) => return value,
                    None => sleep(Duration::from_millis(50)).await,
                }
            }
        };
        match tokio::time::timeout(BOUND, retry).await {
            Ok(value) => value,
            Err(_) => self.fail(rule, format!("expected {what} within {BOUND:?}")).await,
        }
    }
}

/// For the members' logs.
impl io::Write for &World {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.note(format_args!("    {}", String::from_utf8_lossy(line).trim()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
