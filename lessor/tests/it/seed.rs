//! Seeds for the random tests.
//!
//! ChaCha generates each case from its seed alone, so a seed reproduces its case. `LESSOR_TEST_SEED` sets the first
//! seed and `PROPTEST_CASES` their number. seeds.txt holds the regression seeds.

use std::any::type_name;
use std::fmt;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseResult, TestError, TestRng, TestRunner};

/// Checks the cases of `cases` seeds, and those of seeds.txt. A failing case is shrunk, and reported with the command
/// that reproduces it.
///
/// `cases` is scaled by `PROPTEST_CASES` / 256, so 2,560 runs ten times as many. `PROPTEST_MAX_SHRINK_ITERS` limits
/// shrinking, for when only the verdict matters.
pub(crate) fn explore<S, J>(cases: u32, strategy: &S, check: J)
where
    S: Strategy,
    J: Fn(S::Value) -> TestCaseResult,
{
    let shrinks = SHRINKS.min(Config::default().max_shrink_iters);
    for seed in seeds(cases).chain(kept()) {
        if let Err(failure) = case(seed, shrinks, strategy, &check) {
            panic!("{failure}");
        }
    }
}

/// The messages of the failing cases in seed order, for tests of injected bugs.
pub(crate) fn failures<S, J>(cases: u32, strategy: &S, check: J) -> impl Iterator<Item = String>
where
    S: Strategy,
    J: Fn(S::Value) -> TestCaseResult,
{
    let failure = move |seed| Some(case(seed, 0, strategy, &check).err()?.error);
    seeds(cases).filter_map(failure).map(|error| match error {
        TestError::Fail(why, _) | TestError::Abort(why) => why.to_string(),
    })
}

/// Checks the case of one seed, and shrinks it if it fails.
fn case<S, J>(seed: u64, shrinks: u32, strategy: &S, check: &J) -> Result<(), Failure<S::Value>>
where
    S: Strategy,
    J: Fn(S::Value) -> TestCaseResult,
{
    let config = Config {
        cases: 1,
        failure_persistence: None,
        max_shrink_iters: shrinks,
        ..Config::default()
    };
    let mut key = [0; 32];
    key[..8].copy_from_slice(&seed.to_le_bytes());
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &key);
    TestRunner::new_with_rng(config, random).run(strategy, check).map_err(|error| Failure {
        seed,
        test: test::<J>(),
        error,
    })
}

/// A case that failed.
#[derive(Debug)]
struct Failure<V> {
    seed: u64,
    test: &'static str,
    error: TestError<V>,
}

impl<V: fmt::Debug> fmt::Display for Failure<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, test, error } = self;
        writeln!(f, "{error}")?;
        writeln!(f, "to reproduce: LESSOR_TEST_SEED={seed} cargo test -p lessor --test it {test}")?;
        write!(f, "to keep it, as a line of lessor/tests/it/seeds.txt: {seed}  # {test}: why")
    }
}

/// Consecutive seeds from the first, scaled by `PROPTEST_CASES`.
fn seeds(cases: u32) -> impl Iterator<Item = u64> {
    let cases = u64::from(cases) * u64::from(Config::default().cases.max(256)) / 256;
    (0..cases).map(|number| first().wrapping_add(number))
}

#[expect(clippy::disallowed_methods, reason = "it selects the cases, and does not affect them")]
fn first() -> u64 {
    match std::env::var("LESSOR_TEST_SEED") {
        Ok(seed) => seed.parse().expect("LESSOR_TEST_SEED is a whole number"),
        Err(_) => 1,
    }
}

/// The regression seeds.
fn kept() -> impl Iterator<Item = u64> {
    include_str!("seeds.txt").lines().filter(|line| !line.starts_with('#')).map(|line| {
        let (seed, why) = line.split_once('#').expect("each seed has a comment");
        assert!(!why.trim().is_empty(), "seed {seed} is kept for a reason");
        seed.trim().parse().expect("a kept seed is a whole number")
    })
}

/// The name of the test whose closure this is, as cargo knows it.
fn test<J>() -> &'static str {
    let name = type_name::<J>().trim_end_matches("::{{closure}}");
    name.split_once("::").map_or(name, |(_, test)| test)
}

/// High enough that shrinking always runs to completion.
const SHRINKS: u32 = 1_000_000;

#[test]
fn seed_reproduces_shrunk_failure() {
    let numbers = vec(0_u32..1_000, 0..20);
    let check = |numbers: Vec<u32>| {
        prop_assert!(numbers.iter().all(|number| *number < 900), "too big a number");
        Ok(())
    };
    let fails = |seed| case(seed, SHRINKS, &numbers, &check).err();

    let (seed, failure) =
        (1..256).find_map(|seed| Some((seed, fails(seed)?))).expect("some seed fails");

    assert!(matches!(&failure.error, TestError::Fail(_, shrunk) if *shrunk == [900]));
    let message = failure.to_string();
    assert!(message.contains("too big a number"), "{message}");
    let command = format!(
        "LESSOR_TEST_SEED={seed} cargo test -p lessor --test it \
         seed::seed_reproduces_shrunk_failure\n"
    );
    assert!(message.contains(&command), "{message}");
    assert_eq!(fails(seed).unwrap().to_string(), message);
}

#[test]
fn seeds_generate_distinct_cases() {
    let drawn = std::cell::RefCell::new(Vec::new());
    for seed in [1, 2, 1, u64::MAX] {
        let check = |number| {
            drawn.borrow_mut().push(number);
            Ok(())
        };
        case(seed, 0, &any::<u64>(), &check).unwrap();
    }
    let drawn = drawn.into_inner();
    assert_eq!(drawn[0], drawn[2]);
    assert!(drawn[0] != drawn[1] && drawn[1] != drawn[3] && drawn[3] != drawn[0]);
}
