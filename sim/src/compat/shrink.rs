//! Shrinks a [`Scenario`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use crate::campaign::deadline;
use crate::campaign::shrink::{Budget, Fails, Goal, Shortest, shrink_failure, shrink_script};
use crate::host::Testbed;
use crate::scenario::deployment::Settings;
use crate::scenario::{Scenario, Script};

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The shortest scenario that was found.
    pub scenario: Scenario,
    /// The number of candidates tried.
    pub tried: u64,
    /// Whether the search reached a local minimum before its time ran out.
    pub complete: bool,
}

/// Shrinks a scenario that fails with this fingerprint, and calls `progress` with each smaller
/// scenario that still fails.
pub fn shrink(
    testbed: &Testbed,
    scenario: &Scenario,
    goal: &str,
    budget: &Budget,
    progress: impl Fn(&Scenario),
) -> Shrunk {
    let script = Script::from(scenario);
    let original = OnceLock::new();
    let fails = |candidate: &Script, cancelled: &_| {
        original
            .get_or_init(|| Goal::new(testbed, &script, goal, cancelled))
            .fails(candidate, cancelled)
    };
    let progress = |best: &Script| progress(&best.into());
    // A `Scenario` has no `times_from`.
    let search = || shrink_failure(testbed, &script, goal, false, budget, &progress);
    with_implied_settings(search, budget, &fails, &progress)
}

/// As [`shrink`], with a custom failure predicate. The predicate gets a cancellation flag, which is
/// set once its result is no longer needed.
pub fn shrink_by(
    scenario: &Scenario,
    budget: &Budget,
    fails: impl Fn(&Scenario, &Arc<AtomicBool>) -> bool + Sync,
    progress: impl Fn(&Scenario),
) -> Shrunk {
    let fails = |candidate: &Script, cancelled: &_| fails(&candidate.into(), cancelled);
    let progress = |best: &Script| progress(&best.into());
    let search = || shrink_script(&scenario.into(), budget, &fails, &progress);
    with_implied_settings(search, budget, &fails, &progress)
}

/// Runs a search, and then tries the deployment settings that a seed implies. Any others need an extra step in a
/// [`Scenario`].
fn with_implied_settings(
    search: impl FnOnce() -> Shortest,
    budget: &Budget,
    fails: Fails<'_>,
    progress: &dyn Fn(&Script),
) -> Shrunk {
    deadline::within(budget.time, &budget.interrupted, |over| {
        let Shortest { scenario: best, tried, complete } = search();
        let parts = |it: &Settings| (it.custom_storage, it.defers_commits);
        let alike = (0..).filter(|it| parts(&Settings::of_seed(*it)) == parts(&best.deployment));
        let seeds =
            alike.take(2).chain([best.seed]).filter(|_| complete && !best.has_implied_settings());
        let implied = seeds
            .map(|seed| Script { seed, deployment: Settings::of_seed(seed), ..best.clone() })
            .find(|candidate| !over.load(Ordering::Relaxed) && fails(candidate, over))
            .inspect(progress);
        Shrunk { scenario: Scenario::from(&implied.unwrap_or(best)), tried, complete }
    })
}
