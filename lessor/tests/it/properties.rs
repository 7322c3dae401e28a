//! Property tests with quickcheck.
//!
//! Each property takes the implementation as a function. The real one must satisfy it, and each broken one (a canary) must
//! fail with the expected message. The seed and the number of cases are fixed.

use std::fmt::Debug;

use test_support::properties::{Outcome, assert_refuted, ensure, holds};

mod any;
mod contract;
mod digest;
mod expiry;
mod record;
mod replay;
mod split;
mod store;
mod time;

fn equal<T: PartialEq + Debug>(found: &T, expected: &T, broken: &str) -> Outcome {
    ensure(found == expected, || format!("{broken}: {found:?} instead of {expected:?}"))
}
