//! Coverage-guided fuzzing: scenarios that reach something new are kept and mutated.

use std::collections::BTreeSet;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::record::reach::Cell;
use crate::record::report::Report;
use crate::scenario::{Script, ScriptStep};

/// The coverage so far, and the scenarios that first reached it.
#[derive(Debug, Default)]
pub(crate) struct Corpus {
    seen: BTreeSet<Feature>,
    kept: Vec<Script>,
    /// The number of consecutive runs without new coverage.
    idle: u64,
}

/// A unit of coverage.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Feature {
    /// A mark's index, and a bucket of its count: once, a few times or many times.
    Mark(usize, u32),
    Cell(Cell),
    State(u32),
}

impl Corpus {
    /// Records a run's coverage, and keeps its scenario if any is new.
    pub(crate) fn add(&mut self, scenario: &Script, report: &Report) {
        if self.note(report) {
            self.kept.push(scenario.clone());
        }
    }

    /// Records a run's coverage, and returns whether any is new.
    pub(super) fn note(&mut self, report: &Report) -> bool {
        let before = self.seen.len();
        let marks = report.marks.iter().enumerate().filter(|(_, count)| **count > 0);
        self.seen.extend(marks.map(|(mark, count)| Feature::Mark(mark, count.ilog2() / 4)));
        self.seen.extend(report.reach.struck.keys().map(|cell| Feature::Cell(*cell)));
        self.seen.extend(report.reach.states.iter().map(|state| Feature::State(*state)));
        let is_new = self.seen.len() > before;
        self.idle = if is_new { 0 } else { self.idle + 1 };
        is_new
    }

    /// The number of consecutive runs without new coverage.
    #[must_use]
    pub(crate) fn idle(&self) -> u64 {
        self.idle
    }

    /// A corpus scenario with one to four mutations. Returns `None` if the corpus is empty, the
    /// result is invalid, or a generated scenario is due.
    pub(crate) fn mutate(&self, seed: u64) -> Option<Script> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut draw = |end: usize| {
            let drawn = random.next_u64() % u64::try_from(end.max(1)).unwrap_or(u64::MAX);
            usize::try_from(drawn).unwrap_or(0)
        };
        if self.kept.is_empty() || draw(FRESH) == 0 {
            return None;
        }
        let mut scenario = self.kept[draw(self.kept.len())].clone();
        let other = &self.kept[draw(self.kept.len())];
        for _ in 0..=draw(4) {
            change(&mut scenario, other, &mut draw);
        }
        scenario.drop_unsupported_steps();
        scenario.steps.sort_by_key(|step| step.at);
        scenario.name = format!("guided-{seed}");
        scenario.story = format!("Changed from {}, which reached something new.", scenario.seed);
        scenario.seed = seed;
        // Failures are saved as files, so a mutation that no file can express is useless.
        scenario.round_trips().then_some(scenario)
    }
}

/// Applies one mutation, which may copy from another scenario.
fn change(scenario: &mut Script, other: &Script, draw: &mut impl FnMut(usize) -> usize) {
    let count = scenario.steps.len();
    match draw(6) {
        // Move a step close to another one, so that they interact.
        0 | 1 if count > 1 => {
            let near = scenario.steps[draw(count)].at;
            let moved = draw(count);
            scenario.steps[moved].at = close_to(near, draw);
        }
        2 if count > 0 => {
            let step = scenario.steps[draw(count)].clone();
            let at = close_to(step.at, draw);
            scenario.steps.push(ScriptStep { at, ..step });
        }
        3 if !other.steps.is_empty() => {
            let first = draw(other.steps.len());
            let end = scenario.ending.as_ref().map_or(scenario.duration, |ending| ending.at);
            let members = scenario.members.into();
            let spliced =
                other.steps[first..].iter().take(1 + draw(12)).filter(|step| step.at < end);
            let spliced: Vec<ScriptStep> = spliced.cloned().collect();
            scenario.steps.extend(spliced.into_iter().map(|mut step| {
                step.action.fold_members(members);
                step
            }));
        }
        4 if count > 4 => {
            scenario.steps.remove(draw(count));
        }
        _ => {
            scenario.config.all = other.config.all.clone();
            scenario.log = other.log;
            scenario.disks = other.disks;
        }
    }
}

/// Returns `at`, or a time up to 20 ms before it.
fn close_to(at: Duration, draw: &mut impl FnMut(usize) -> usize) -> Duration {
    let by = Duration::from_millis(u64::try_from(draw(21)).unwrap_or(0));
    if draw(2) == 0 { at.saturating_sub(by) } else { at }
}

/// One in this many scenarios comes from the generator.
const FRESH: usize = 4;
