//! What the machines of a run share: the operator's choices, the clients' history and the verdict.

use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lessor_sim::Client;
use lessor_sim::internal::machine::Host;
use lessor_sim::internal::server::{Note, NoteKind};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use tokio::time::sleep;

use super::client::History;
use super::names::Names;

/// What recovery promises.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rule {
    /// A backup, start or recovery that succeeds has every acknowledged write that its files hold.
    Complete,
    /// No procedure leaves two clusters serving.
    Single,
    /// Revisions and fencing tokens keep rising.
    Rising,
    /// A refusal changes nothing and names a command that works, and each procedure ends with a cluster that serves.
    Recoverable,
    /// A healthy majority that the operator has not touched keeps serving.
    Undisturbed,
    /// A lock has one holder, also if the recovery loses it.
    Exclusive,
}

impl Rule {
    pub(crate) const ALL: [Self; 6] = [
        Self::Complete,
        Self::Single,
        Self::Rising,
        Self::Recoverable,
        Self::Undisturbed,
        Self::Exclusive,
    ];
}

#[derive(Default, Debug)]
pub(crate) enum Verdict {
    #[default]
    Open,
    Passed,
    Violated(Rule, Note),
}

impl Verdict {
    pub(crate) fn violation_of(&self, rule: Rule) -> Option<Note> {
        match self {
            Self::Violated(violated, note) => (*violated == rule).then(|| note.clone()),
            Self::Open | Self::Passed => None,
        }
    }
}

pub(crate) struct Run {
    pub(crate) operator: Client<Verdict>,
    pub(crate) history: Mutex<History>,
    pub(crate) names: Mutex<Names>,
    /// The generator of the current episode.
    random: Mutex<ChaCha8Rng>,
}

impl Run {
    pub(crate) fn new(operator: Client<Verdict>) -> Arc<Self> {
        let random = ChaCha8Rng::seed_from_u64(0).into();
        Arc::new(Self { operator, history: Mutex::default(), names: Mutex::default(), random })
    }

    pub(crate) fn reseed(&self, seed: u32) {
        *lock(&self.random) = ChaCha8Rng::seed_from_u64(seed.into());
    }

    /// The seed of an episode that configures the whole run, if the scenario has it.
    pub(crate) fn setting(&self, name: &str) -> Option<u32> {
        self.operator.episodes().iter().find(|it| it.0 == name).map(|it| it.1)
    }

    pub(crate) fn host(&self, name: &str) -> Host {
        let millis = self.setting("slow-network").map_or(2, |seed| 10 + seed % 31);
        self.operator.host(name, Duration::from_millis(millis.into()))
    }

    /// Whether a fault is to interrupt the next start or tool.
    pub(crate) fn interrupts(&self) -> bool {
        self.one_in(4) && self.setting("interrupted-commands").is_some()
    }

    pub(crate) fn random(&self) -> u64 {
        lock(&self.random).next_u64()
    }

    pub(crate) fn below(&self, bound: usize) -> usize {
        usize::try_from(self.random() % bound as u64).unwrap()
    }

    /// Returns a number below a random power of two, so that small numbers are as common as large ones.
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

    pub(crate) fn note(&self, line: impl Display) {
        self.host("console").note(&line.to_string());
    }

    /// Records a violation, which ends the run. Never returns.
    pub(crate) async fn fail<T>(&self, rule: Rule, what: impl Display) -> T {
        self.fail_with(rule, Note::new(NoteKind::Error, what.to_string())).await
    }

    pub(crate) async fn fail_with<T>(&self, rule: Rule, note: Note) -> T {
        self.operator.state(|verdict| {
            if !matches!(verdict, Verdict::Violated(..)) {
                *verdict = Verdict::Violated(rule, note);
            }
        });
        std::future::pending().await
    }

    /// Retries an attempt until it succeeds. Every liveness check shares this one timeout.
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

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
