//! Moves a shrunk scenario away from the edge of failing.
//!
//! The search makes each wait as short as possible, so any change of timing would let its result pass with the bug.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::{Fails, Search};
use crate::scenario::{Origin, PartName, Script};

/// The slack to try for the first wait, which must outlast start-up, and for the others.
const FIRST_MS: [u64; 3] = [1_000, 100, 10];
const OTHER_MS: [u64; 3] = [50, 10, 2];
const NUDGE: Duration = Duration::from_millis(1);

impl Search<'_> {
    /// Counts the times from the first primary, unless the bug needs start-up. Raft's first election can outlast any
    /// slack, and a request before it fails on correct code too.
    pub(super) fn await_first_primary(&mut self) {
        let fails = self.fails;
        if self.best.log_name == PartName::RAFT {
            let later = Script { times_from: Origin::FirstPrimary, ..self.best.clone() };
            self.accepts_if(&later, &|it, cancelled| fails_off_the_edge(fails, it, cancelled));
        }
    }

    /// Lengthens each wait, if the scenario then also fails with twice that slack, and with all steps a little earlier
    /// or later. So a bug that needs start-up or one instant keeps its times.
    pub(super) fn add_slack(&mut self) {
        if self.best.times_from == Origin::Start {
            self.lengthen(0, FIRST_MS);
        }
        // A step that moved towards a timed expectation would change what that asks.
        if self.best.expects.is_empty() {
            (1..self.best.steps.len()).for_each(|position| self.lengthen(position, OTHER_MS));
        }
        // The wait for the end gets a second or more.
        let duration = Duration::from_secs(self.best.duration.as_secs() + 2);
        self.accepts(&Script { duration, ..self.best.clone() });
    }

    fn lengthen(&mut self, position: usize, slacks_ms: [u64; 3]) {
        let fails = self.fails;
        for slack in slacks_ms.map(Duration::from_millis) {
            let keeps_failing = |candidate: &Script, cancelled: &_| {
                fails_off_the_edge(fails, candidate, cancelled)
                    && fails(&delayed(candidate, position, slack), cancelled)
            };
            if self.accepts_if(&delayed(&self.best, position, slack), &keeps_failing) {
                return;
            }
        }
    }
}

/// Whether the scenario fails, also with all steps a little earlier or later.
fn fails_off_the_edge(fails: Fails<'_>, scenario: &Script, cancelled: &Arc<AtomicBool>) -> bool {
    fails(scenario, cancelled)
        && fails(&moved(scenario, |at| at.saturating_sub(NUDGE)), cancelled)
        && fails(&moved(scenario, |at| at + NUDGE), cancelled)
}

/// The scenario with a longer wait before a step. The wait before the first one delays herds and expectations too.
fn delayed(scenario: &Script, position: usize, by: Duration) -> Script {
    let mut later = Script { duration: scenario.duration + by, ..scenario.clone() };
    if position == 0 {
        later.postpone(by);
    } else {
        let times = later.steps[position..].iter_mut().map(|step| &mut step.at);
        let ending = later.ending.as_mut().map(|ending| &mut ending.at);
        times
            .chain(ending.filter(|at| **at >= scenario.steps[position].at))
            .for_each(|at| *at += by);
    }
    later
}

fn moved(scenario: &Script, time: fn(Duration) -> Duration) -> Script {
    let mut moved = scenario.clone();
    moved.steps.iter_mut().for_each(|step| step.at = time(step.at).min(scenario.duration));
    moved
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;

    /// Adds slack to two steps that fail while their waits, in milliseconds, lie in these ranges.
    fn waits(first: RangeInclusive<u128>, second: RangeInclusive<u128>) -> [u128; 2] {
        let of = |it: &Script| {
            [it.steps[0].at, it.steps[1].at - it.steps[0].at].map(|it| it.as_millis())
        };
        let text = "schema = 8\nduration = '1s'\n\
            step = [{ at = '3ms', kill = { member = 1 } }, { at = '8ms', restart = { member = 1 } }]";
        let scenario = Script::from_toml("a.toml", text).unwrap();
        let fails = |it: &Script, _: &_| first.contains(&of(it)[0]) && second.contains(&of(it)[1]);
        let mut search = Search::new(&scenario, Some(1), &Arc::default(), &fails, &|_| {});
        search.add_slack();
        of(&search.best)
    }

    #[test]
    fn raft_awaits_its_primary_unless_the_bug_needs_start_up() {
        for (log, needs_start_up, origin) in [
            ("raft", false, Origin::FirstPrimary),
            ("raft", true, Origin::Start),
            ("modelled", false, Origin::Start),
        ] {
            let text = format!("schema = 8\nduration = '1s'\nlog.name = '{log}'");
            let scenario = Script::from_toml("a.toml", &text).unwrap();
            let fails = |it: &Script, _: &_| !needs_start_up || it.times_from == Origin::Start;
            let mut search = Search::new(&scenario, Some(1), &Arc::default(), &fails, &|_| {});
            search.await_first_primary();
            assert_eq!(search.best.times_from, origin, "{log}");
        }
    }

    #[test]
    fn waits_leave_the_edge_where_they_can() {
        assert_eq!(waits(3..=9_000, 5..=9_000), [1_003, 55]);
        assert_eq!(waits(3..=1_500, 5..=20), [103, 7]);
        assert_eq!(waits(3..=9_000, 5..=5), [1_003, 5]);
        assert_eq!(waits(3..=3, 5..=5), [3, 5]);
    }
}
