//! What the unit tests share. A check must find the damage that is done on purpose, and random cases must come again.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::string::String;

use proptest::test_runner::{Config as ProptestConfig, RngSeed};

#[cfg(all(target_os = "linux", not(miri)))]
#[path = "../tests/it/hang.rs"]
mod hang;

#[test]
#[cfg(all(target_os = "linux", not(miri)))]
fn a_test_that_hangs_is_ended() {
    hang::watch_all("test_util::a_test_that_hangs_is_ended");
}

/// What a check says when it fails.
///
/// # Panics
///
/// If it does not fail, for then it would not notice a bug either.
pub(crate) fn panic_message(check: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check finds nothing");
    match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => (*panic.downcast::<&str>().expect("a check panics with a text")).into(),
    }
}

/// Random cases that are the same in each run, and leave no file behind.
pub(crate) fn fixed_seed() -> ProptestConfig {
    ProptestConfig {
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(47),
        ..ProptestConfig::default()
    }
}
