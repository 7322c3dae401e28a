//! Unit test helpers: canaries for invariant checks, and reproducible property tests.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::string::String;

pub(crate) use test_support::seeds::proptest_config;

#[test]
#[cfg(target_os = "linux")]
fn a_test_that_hangs_is_ended() {
    test_support::hang::watch_all("test_util::a_test_that_hangs_is_ended");
}

/// The panic message of a failing check.
///
/// # Panics
///
/// If the check passes, since it would then miss a real bug too.
pub(crate) fn panic_message(check: impl FnOnce()) -> String {
    let panic = catch_unwind(AssertUnwindSafe(check)).expect_err("the check must fail");
    match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => (*panic.downcast::<&str>().expect("a check panics with a text")).into(),
    }
}
