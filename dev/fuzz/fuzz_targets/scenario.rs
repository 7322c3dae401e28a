//! Arbitrary text as a scenario.

#![no_main]

use lessor_fuzz::{Canary, scenario};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| scenario::run(bytes, Canary::from_environment()));
