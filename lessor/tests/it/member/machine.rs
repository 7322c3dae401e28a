//! Random [clusters](super::group) match the specification, and each clause detects the bugs injected against it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::resume_unwind;
use std::rc::Rc;

use lessor_spec::Clause;
use proptest::prelude::*;
use proptest::test_runner::Config as RunnerConfig;
use proptest_state_machine::{ReferenceStateMachine, StateMachineTest};

use super::bugs::Bug;
use super::group::{Group, Step};
use crate::seed::{explore, failures};

#[test]
fn cluster_matches_specification() {
    let seen = Rc::new(RefCell::new(BTreeMap::new()));
    explore(CASES, &Bench::sequential_strategy(STEPS), |(mut bench, steps, counter)| {
        bench.seen = Rc::clone(&seen);
        Machine::test_sequential(RunnerConfig::default(), bench, steps, counter);
        Ok(())
    });
    let seen = seen.take();
    println!("{} random groups of members, {} steps", seen["cases"], seen["steps"]);
    for what in REACHED {
        assert!(seen.get(what).is_some_and(|times| *times >= 3), "{what} is reached: {seen:?}");
    }
}

#[test]
fn injected_bugs_violate_their_clause() {
    for (bug, clause) in Bug::BUGS {
        let strategy = Bench::sequential_strategy(STEPS);
        // Drops the counter, which only shrinking needs.
        let mut failures = failures(CASES, &strategy, |(mut bench, steps, _)| {
            bench.group = bench.group.with(bug);
            Machine::test_sequential(RunnerConfig::default(), bench, steps, None);
            Ok(())
        });
        let found = failures.any(|why| why.contains(clause.says()));
        assert!(found, "{bug:?} is found, by «{}»", clause.says());
    }
    let checked = |clause| Bug::BUGS.iter().any(|(_, against)| *against == clause);
    let without: Vec<_> = Clause::ALL.into_iter().filter(|clause| !checked(*clause)).collect();
    assert_eq!(without, [], "each clause has a canary");
}

const CASES: u32 = 2_000;
const STEPS: std::ops::RangeInclusive<usize> = 60..=120;

/// The situations that the cases must reach.
const REACHED: [&str; 27] = [
    "cancelled",
    "waits",
    "granted",
    "renewed",
    "applied",
    "held by another",
    "done",
    "found",
    "refused",
    "not primary",
    "unknown",
    "stopped",
    "proposed",
    "checkpoint",
    "unset",
    "question",
    "campaign",
    "resigns",
    "commit",
    "install",
    "expired",
    "restart",
    "two primaries",
    "stale entry",
    "entry again",
    "late confirmation",
    "many at once",
];

/// A cluster that runs while its steps are generated, since each step depends on the state.
#[derive(Clone)]
struct Bench {
    group: Group,
    /// Coverage counters.
    seen: Rc<RefCell<BTreeMap<&'static str, u32>>>,
}

impl ReferenceStateMachine for Bench {
    type State = Self;
    type Transition = Step;

    fn init_state() -> BoxedStrategy<Self> {
        Group::any().prop_map(|group| Self { group, seen: Rc::default() }).boxed()
    }

    fn transitions(bench: &Self) -> BoxedStrategy<Step> {
        bench.group.next().boxed()
    }

    fn apply(mut bench: Self, step: &Step) -> Self {
        bench.group.step(step);
        bench
    }
}

impl fmt::Debug for Bench {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.group.fmt(f)
    }
}

/// The reference state holds the members, so there is no separate system under test.
struct Machine;

impl StateMachineTest for Machine {
    type SystemUnderTest = ();
    type Reference = Bench;

    fn init_test(_: &Bench) {}

    fn apply((): (), bench: &Bench, _: Step) {
        or_fail(&bench.group);
    }

    fn teardown((): (), mut bench: Bench) {
        bench.group.end();
        or_fail(&bench.group);
        for (what, times) in &bench.group.seen {
            *bench.seen.borrow_mut().entry(what).or_default() += times;
        }
    }
}

/// Fails without printing a panic for every case tried during shrinking.
fn or_fail(group: &Group) {
    if let Some(why) = &group.broken {
        resume_unwind(Box::new(why.clone()));
    }
}
