//! Arbitrary bytes as serialised records, a journal or a redb file.

#![no_main]

use lessor_fuzz::{Canary, records, stores};
use libfuzzer_sys::fuzz_target;

fuzz_target!(
    init: stores::ignore_panics_in_open(),
    |bytes: &[u8]| records::run(bytes, Canary::from_environment())
);
