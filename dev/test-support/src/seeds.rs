//! The seeds of a randomised test, which `LESSOR_SIM_SEEDS` selects.

use std::ops::Range;

use lessor_spec::harness::seeds::{SEEDS, chosen_seeds};

/// The selected seeds, or else `default`.
///
/// # Panics
///
/// If the variable is invalid or selects no seed.
#[must_use]
pub fn or(default: Range<u64>) -> Range<u64> {
    let seeds = chosen_seeds().unwrap_or_else(|error| panic!("{error}")).unwrap_or(default);
    assert!(!seeds.is_empty(), "{SEEDS} selects no seed; use a count, or a range such as 100..200");
    seeds
}

/// proptest's settings for as many cases as there are seeds, all drawn from the first. It writes no regression file.
#[cfg(feature = "fuzz")]
#[must_use]
pub fn proptest_config() -> proptest::test_runner::Config {
    use proptest::test_runner::{Config, RngSeed};
    let seeds = or(0..256);
    Config {
        cases: (seeds.end - seeds.start).try_into().unwrap_or(u32::MAX),
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(seeds.start),
        ..Config::default()
    }
}
