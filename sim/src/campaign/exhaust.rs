//! A bounded model checker. It searches breadth first, so the first counterexample is a shortest
//! one. Each member runs beside its specification, and checks its own invariants.
//!
//! Equal states are expanded once. The search also uses symmetry: leases are interchangeable until they are granted,
//! and so are members until one leads, so the first member leads at the start.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

use lessor::MemberInput;

use super::pool;

use self::group::Group;
pub(crate) use self::group::GroupStep;

mod group;

/// The cluster size and search depth.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bounds {
    /// The number of members.
    pub members: u8,
    /// The maximum number of leases.
    pub leases: u8,
    /// The maximum number of steps in a sequence.
    pub steps: u8,
}

/// The statistics of one level of the search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Depth {
    /// The number of steps.
    pub steps: u8,
    /// The number of sequences tried: each state of the previous level, with each enabled step.
    pub tried: u64,
    /// The number of new states. Not counted for the last level.
    pub states: Option<u64>,
}

/// A sequence of steps that leads to a violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Counterexample {
    /// The steps.
    pub steps: Vec<GroupStep>,
    /// A description of the violation.
    pub what: String,
}

/// Tries all sequences within the bounds, and reports each level. Returns the first counterexample,
/// if any, and ends early if interrupted.
pub(crate) fn exhaust(
    bounds: Bounds,
    jobs: Option<u16>,
    interrupted: &AtomicBool,
    on_level: impl FnMut(Depth),
) -> Option<Counterexample> {
    search(bounds, jobs, interrupted, on_level, |input| input)
}

fn search(
    Bounds { members, leases, steps }: Bounds,
    jobs: Option<u16>,
    interrupted: &AtomicBool,
    mut on_level: impl FnMut(Depth),
    tamper: fn(MemberInput) -> MemberInput,
) -> Option<Counterexample> {
    let start = match Group::new(members, leases, tamper) {
        Ok(start) => start,
        Err(deviation) => {
            return Some(Counterexample { steps: Vec::new(), what: deviation.to_string() });
        }
    };
    let mut seen = BTreeSet::from([start.hash()]);
    let mut level = vec![Vec::new()];
    for length in 1..=steps {
        let is_last = length == steps;
        let mut tried = 0;
        let mut next = Vec::new();
        // Expand the level in chunks, to bound the memory of unprocessed results.
        for part in level.chunks(CHUNK) {
            let tries = pool::map(jobs, part, interrupted, |_, path: &Vec<GroupStep>| {
                expand(&start, path, !is_last)
            });
            if interrupted.load(Ordering::Relaxed) {
                return None;
            }
            for (path, tries) in part.iter().zip(tries) {
                let tries = match tries {
                    Ok(tries) => tries,
                    Err(counterexample) => return Some(counterexample),
                };
                tried += tries.len() as u64;
                let new = tries
                    .into_iter()
                    .filter(|(_, hash)| hash.is_some_and(|hash| seen.insert(hash)));
                next.extend(new.map(|(step, _)| [path.as_slice(), &[step]].concat()));
            }
        }
        let states = (!is_last).then_some(next.len() as u64);
        on_level(Depth { steps: length, tried, states });
        level = next;
    }
    None
}

/// Tries every step that is enabled after a path, and hashes each resulting state that is to be
/// expanded.
fn expand(
    start: &Group,
    path: &[GroupStep],
    hashes: bool,
) -> Result<Vec<(GroupStep, Option<u64>)>, Counterexample> {
    let mut group = start.clone();
    for step in path {
        group.step(*step).expect("it was tried before");
    }
    let after = |step| {
        let mut group = group.clone();
        let done = catch_unwind(AssertUnwindSafe(|| group.step(step)));
        let what = match done {
            Ok(Ok(())) => {
                let leads_on = hashes && group.continues_after(step);
                return Ok((step, leads_on.then(|| group.hash())));
            }
            Ok(Err(deviation)) => deviation.to_string(),
            Err(_) => "a member panicked; see the message above".to_owned(),
        };
        Err(Counterexample { steps: [path, &[step]].concat(), what })
    };
    group.steps().into_iter().map(after).collect()
}

/// The number of states that are expanded before their results are processed.
const CHUNK: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn search(steps: u8, tamper: fn(MemberInput) -> MemberInput) -> (u64, Option<Counterexample>) {
        let bounds = Bounds { members: 2, leases: 1, steps };
        let mut tried = 0;
        let on_level = |level: Depth| tried += level.tried;
        let found = super::search(bounds, Some(1), &AtomicBool::default(), on_level, tamper);
        (tried, found)
    }

    #[test]
    fn depth_four_is_clean() {
        let (tried, found) = search(4, |input| input);
        assert_eq!(found, None);
        assert!(tried > 1_000, "{tried}");
    }

    #[test]
    fn canary_shortest_counterexample() {
        // A member that misses its timers lets no lease expire.
        let deaf = |input| if input == MemberInput::Timeout { MemberInput::GoOn } else { input };
        let (_, found) = search(4, deaf);
        let found = found.expect("the bug is injected");
        let grant = GroupStep::Ask(0, group::SmallRequest::Grant(0));
        assert_eq!(found.steps, [grant, GroupStep::Second], "{}", found.what);
    }
}
