//! The campaigns' functions that take or return a [`Scenario`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, PoisonError};

use crate::campaign::batch::{Batch, Replayed, replay_scripts};
use crate::campaign::guided::Corpus;
use crate::campaign::seeds::{Outcome, Plan, Tally, run_campaign};
use crate::campaign::why::{Moment, measure};
use crate::host::{Job, Options, Testbed};
use crate::record::report::Report;
use crate::scenario::Scenario;

/// Runs a campaign until it runs out of seeds or time, has too many failures, or `interrupted` is set. Calls `begun`
/// with each seed, and `done` with its outcome, its scenario and the number of distinct fingerprints so far.
pub fn fuzz(
    plan: &Plan,
    interrupted: &AtomicBool,
    begun: impl Fn(u64) + Sync,
    done: impl Fn(&Outcome, &Scenario, usize) + Sync,
) -> Tally {
    let changed = Mutex::new(BTreeMap::new());
    let tally = run_campaign(plan, None, interrupted, begun, |outcome, script, _, failures| {
        let scenario = Scenario::from(script);
        done(outcome, &scenario, failures);
        if outcome.guided && !outcome.fingerprint.is_empty() {
            changed.lock().unwrap_or_else(PoisonError::into_inner).insert(outcome.seed, scenario);
        }
    });
    Tally { changed: changed.into_inner().unwrap_or_else(PoisonError::into_inner), ..tally }
}

/// Replays each scenario twice, on `jobs` threads or one per core, until all are done or
/// `interrupted` is set. Calls `begun` with each scenario's index, and `done` with its result.
pub fn replay_all(
    testbed: &Testbed,
    scenarios: &[(PathBuf, Scenario)],
    jobs: Option<u16>,
    interrupted: &AtomicBool,
    begun: impl Fn(usize) + Sync,
    done: impl Fn(usize, &Replayed) + Sync,
) -> Batch {
    let scripts = Vec::from_iter(scenarios.iter().map(|(path, it)| (path.clone(), it.into())));
    replay_scripts(testbed, &scripts, jobs, interrupted, begun, done)
}

/// Measures how many futures fail like the run in `first`, at points up to its first violation. Returns the points that
/// were measured before any interruption, in order of time.
pub fn why(
    testbed: &Testbed,
    scenario: &Scenario,
    first: &Report,
    jobs: Option<u16>,
    interrupted: &Arc<AtomicBool>,
    done: impl Fn() + Sync,
) -> Vec<Moment> {
    measure(testbed, &scenario.into(), first, jobs, interrupted, done).moments
}

impl Tally {
    /// Returns the scenario that the campaign ran for this seed.
    #[must_use]
    pub fn scenario(&self, testbed: &Testbed, seed: u64) -> Scenario {
        self.changed.get(&seed).cloned().unwrap_or_else(|| testbed.scenario(seed))
    }
}

impl Replayed {
    /// Replays a scenario.
    #[must_use]
    pub fn once(testbed: &Testbed, path: &Path, scenario: &Scenario) -> Self {
        Self::of(testbed, path, &scenario.into(), Job::Plain)
    }

    /// Replays a scenario, with options.
    #[must_use]
    pub fn with(testbed: &Testbed, path: &Path, scenario: &Scenario, options: &Options) -> Self {
        Self::of(testbed, path, &scenario.into(), Job::Trace(options))
    }

    /// Replays a scenario twice, to check determinism.
    #[must_use]
    pub fn twice(testbed: &Testbed, path: &Path, scenario: &Scenario) -> Self {
        Self::verified(testbed, path, &scenario.into())
    }
}

impl Corpus {
    /// Records a run's coverage, and keeps its scenario if any is new.
    pub fn learn(&mut self, scenario: &Scenario, report: &Report) {
        self.add(&scenario.into(), report);
    }

    /// A corpus scenario with one to four mutations. Returns `None` if the corpus is empty, the
    /// result is invalid, or a generated scenario is due.
    #[must_use]
    pub fn mutated(&self, seed: u64) -> Option<Scenario> {
        self.mutate(seed).as_ref().map(Scenario::from)
    }
}
