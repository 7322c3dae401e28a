//! Finds when a failure was decided. At many points, the run is kept up to that point and continued
//! from many seeds. Each continuation is called a future. The failure was decided where the share
//! of failing futures rises.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::fingerprint::{fails_like, fingerprint};
use super::pool;
pub use crate::compat::campaign::why;
use crate::generate::generate_sparse;
use crate::host::{Fork, Job, Options, Testbed};
use crate::record::fulfilment::Fulfilment;
use crate::record::report::Report;
use crate::scenario::{Condition, Instruction, Script, ScriptStep};

/// A point in a run, and how many futures from it fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// Virtual time.
    pub at: Duration,
    /// The number of futures tried.
    pub futures: u32,
    /// The number of futures that fail in the same way as the original run.
    pub failed: u32,
}

impl Moment {
    /// The percentage of futures that fail.
    #[must_use]
    pub fn share(&self) -> u32 {
        self.failed * 100 / self.futures.max(1)
    }
}

/// The maximum number of futures per point.
pub const FUTURES: u32 = 64;
/// If this many futures agree, no more are tried.
const FIRST: u32 = 16;
/// The number of points in the first pass.
const MOMENTS: usize = 40;
/// The number of points that each refinement adds within the steepest rise.
const POINTS_PER_REFINEMENT: u32 = 8;
/// The number of refinements.
const REFINEMENTS: u32 = 3;
/// How long a future runs past the time of the failure, unless the failure was found at the end.
const BEHIND: Duration = Duration::from_secs(10);

/// Implements [`why`].
pub(crate) fn measure(
    testbed: &Testbed,
    scenario: &Script,
    first: &Report,
    jobs: Option<u16>,
    interrupted: &Arc<AtomicBool>,
    done: impl Fn() + Sync,
) -> Vec<Moment> {
    let mut scenario = scenario.clone();
    let goal = fingerprint(first);
    let violation = first.violations.first();
    let failed_at = first.failed_at();
    let Fulfilment { origin, ref missed, .. } = first.trace.fulfilment;
    // Expiries are counted only at the end.
    let counts_expiries = !missed.is_empty()
        && scenario.expects.iter().any(|it| matches!(it.condition, Condition::Expired { .. }));
    let at_the_end = failed_at >= origin + scenario.duration || counts_expiries;
    let until = Some(failed_at + BEHIND).filter(|_| !at_the_end);
    match missed.first() {
        Some(miss) if violation.is_none() => scenario.expect_only(miss.id),
        Some(_) | None => scenario.expects.clear(),
    }
    let scenario = &scenario;
    let running = || !interrupted.load(Ordering::Relaxed);
    let look = |moments: &[Duration]| {
        let measured = pool::map(jobs, &coarse_to_fine(moments), interrupted, |_, at| {
            let at = *at;
            let fails = |seed: &u64| {
                let future = future(scenario, at.saturating_sub(origin), *seed);
                let fork = Some(Fork { at, seed: *seed });
                let give_up = Some(interrupted.clone());
                let options = Options { fork, until, give_up, ..Options::default() };
                fails_like(&testbed.run(&future, Job::Verdict(&options)), &goal, first)
            };
            let count = |seeds: RangeInclusive<u32>| {
                let failed = seeds.map(u64::from).take_while(|_| running()).filter(fails).count();
                u32::try_from(failed).unwrap_or(FUTURES)
            };
            let mut futures = FIRST;
            let mut failed = count(1..=FIRST);
            if failed > 0 && failed < FIRST {
                futures = FUTURES;
                failed += count(FIRST + 1..=FUTURES);
            }
            done();
            // Cancelled futures would count as passing.
            running().then_some(Moment { at, futures, failed })
        });
        measured.into_iter().flatten().collect::<Vec<_>>()
    };
    let mut absolute = scenario.clone();
    absolute.postpone(origin);
    let mut moments = look(&moments(&absolute, failed_at));
    moments.sort_by_key(|moment| moment.at);
    for _ in 0..REFINEMENTS {
        let Some((before, after)) = steepest(&moments) else { break };
        let step = (after.at - before.at) / (POINTS_PER_REFINEMENT + 1);
        if step < Duration::from_millis(1) {
            break;
        }
        let closer: Vec<_> =
            (1..=POINTS_PER_REFINEMENT).map(|number| before.at + step * number).collect();
        moments.extend(look(&closer));
        moments.sort_by_key(|moment| moment.at);
    }
    moments
}

/// The two adjacent points between which the share of failing futures rises most, if it rises at
/// all.
#[must_use]
pub fn steepest(moments: &[Moment]) -> Option<(Moment, Moment)> {
    let pairs = moments.windows(2).map(|pair| (pair[0], pair[1]));
    let rises = pairs.filter(|(before, after)| after.share() > before.share());
    // On a tie, pick the earliest rise.
    rises.rev().max_by_key(|(before, after)| after.share() - before.share())
}

/// The steepest rise that decides the failure: by at least 25 points, to at least half of the futures.
pub(crate) fn decisive(moments: &[Moment]) -> Option<(Moment, Moment)> {
    let pairs = moments.windows(2).map(|pair| (pair[0], pair[1]));
    let rises = pairs.filter(|(before, after)| after.share() >= (before.share() + 25).max(50));
    rises.rev().max_by_key(|(before, after)| after.share() - before.share())
}

/// Orders points so that an interrupted search still covers the whole run, starting with the last
/// point.
fn coarse_to_fine(moments: &[Duration]) -> Vec<Duration> {
    let mut numbered: Vec<_> = moments.iter().rev().enumerate().collect();
    numbered.sort_by_key(|(number, _)| number.reverse_bits());
    numbered.into_iter().map(|(_, at)| *at).collect()
}

/// The points to measure: the times of steps, and others in between.
fn moments(scenario: &Script, until: Duration) -> Vec<Duration> {
    let steps = scenario.steps.iter().map(|step| step.at).filter(|at| *at < until);
    let mut moments: BTreeSet<Duration> = steps.chain([Duration::ZERO, until]).collect();
    let few = u32::try_from(MOMENTS.saturating_sub(moments.len())).unwrap_or(0);
    moments.extend((1..=few).map(|number| until * number / (few + 1)));
    let all: Vec<_> = moments.into_iter().collect();
    let every = all.len().div_ceil(MOMENTS).max(1);
    // Always keep the last point, which is nearest to the failure.
    let skip = (all.len() - 1) % every;
    all.into_iter().skip(skip).step_by(every).collect()
}

/// The same scenario up to `at`, followed by the steps of another seed's sparse scenario. A future with dense faults
/// would fail for unrelated reasons.
fn future(scenario: &Script, at: Duration, seed: u64) -> Script {
    let mut future = scenario.clone();
    future.may_miss = true;
    let expects =
        |step: &ScriptStep| matches!(step.action, Instruction::Request { expected: Some(_), .. });
    // Dropping a join would change the founding members, and so the run before `at`.
    future.steps.retain(|step| step.at <= at || expects(step) || step.is_join());
    future.herds.retain(|herd| herd.start <= at);
    let drawn = generate_sparse(seed).steps.into_iter().filter(|step| step.at > at);
    future.steps.extend(drawn.filter_map(|step| fit_to_cluster(step, scenario)));
    future.drop_unsupported_steps();
    Script {
        upkeep: scenario.upkeep,
        store: scenario.store.clone(),
        ..future.on_log(scenario.log_name.clone())
    }
}

/// Adapts a step to a smaller cluster, if it is valid there.
fn fit_to_cluster(mut step: ScriptStep, scenario: &Script) -> Option<ScriptStep> {
    step.action.fold_members(scenario.members.into());
    (step.action.fits(scenario.members) && step.at < scenario.duration).then_some(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steepest_prefers_earliest() {
        let moment =
            |secs, failed| Moment { at: Duration::from_secs(secs), futures: FUTURES, failed };
        let moments = [moment(0, 1), moment(1, 5), moment(2, 5), moment(3, 60), moment(4, 64)];
        assert_eq!(steepest(&moments), Some((moments[2], moments[3])));
        assert_eq!(steepest(&[moment(0, 9), moment(1, 9), moment(2, 3)]), None);
        let equal = [moment(0, 0), moment(1, 9), moment(2, 0), moment(3, 9)];
        assert_eq!(steepest(&equal), Some((equal[0], equal[1])));
    }

    #[test]
    fn moments_include_step_times() {
        let scenario = crate::generate::for_cluster(17);
        let until = Duration::from_secs(40);
        let moments = moments(&scenario, until);
        assert!(moments.len() <= MOMENTS && moments.is_sorted() && moments.last() == Some(&until));
        let mut short = scenario;
        short.steps.truncate(3);
        let few = super::moments(&short, until);
        let steps = &short.steps;
        assert!(
            few.len() > 30 && steps.iter().all(|step| few.contains(&step.at) || step.at >= until)
        );
    }

    #[test]
    fn decisive_needs_large_rise() {
        for (before, after, expected) in
            [(0, 4, false), (0, 49, false), (90, 100, false), (25, 50, true), (0, 98, true)]
        {
            let moments =
                [before, after].map(|failed| Moment { at: Duration::ZERO, futures: 100, failed });
            assert_eq!(decisive(&moments).is_some(), expected, "{before} to {after} %");
        }
    }

    #[test]
    fn future_keeps_initial_members() {
        let text = "schema = 1\nmembers = 3\nduration = \"5m\"\n[log]\nname = \"raft\"\n\
            [[step]]\nat = \"9s\"\njoin = { member = 3 }\n";
        let scenario = Script::from_toml("join.toml", text).expect("it is valid");
        for seed in 1..=FUTURES.into() {
            assert!(future(&scenario, Duration::ZERO, seed).founders().eq(scenario.founders()));
        }
    }
}
