//! Runs a property on one input for each seed.

use std::fmt::Debug;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};

use lessor_spec::harness::seeds::only_seed;
use quickcheck::{Arbitrary, Gen};

use crate::seeds;

/// The result of a property for one input.
pub type Outcome = Result<(), String>;

/// Panics with the shrunk counterexample, if there is one.
pub fn holds<A: Arbitrary + Debug>(cases: usize, property: fn(&A) -> Outcome) {
    let Some((seed, mut input, mut broken)) = find(seeds::or(0..cases as u64), property) else {
        return;
    };
    let mut smaller = input.shrink();
    while let Some(next) = smaller.next() {
        if let Err(still_broken) = check_property(property, &next) {
            smaller = next.shrink();
            input = next;
            broken = still_broken;
        }
    }
    panic!("{broken}\nof {input:?}\nreplay it with {}", only_seed(seed));
}

/// Panics unless some input violates the property with this message.
#[track_caller]
pub fn assert_refuted<A: Arbitrary + Debug>(
    cases: usize,
    words: &str,
    property: fn(&A) -> Outcome,
) {
    let (_, input, broken) =
        find(0..cases as u64, property).expect("something breaks the property");
    assert!(broken.contains(words), "not in the words {words:?}: {broken}\nof {input:?}");
}

/// The first counterexample, with its seed and its message.
fn find<A: Arbitrary>(
    mut seeds: Range<u64>,
    property: fn(&A) -> Outcome,
) -> Option<(u64, A, String)> {
    seeds.find_map(|seed| {
        let input = A::arbitrary(&mut Gen::from_size_and_seed(SIZE, seed));
        check_property(property, &input).err().map(|broken| (seed, input, broken))
    })
}

/// A panic counts as a violation with the panic's message.
fn check_property<A>(property: fn(&A) -> Outcome, input: &A) -> Outcome {
    panic::catch_unwind(AssertUnwindSafe(|| property(input))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<&str>().map(ToString::to_string);
        Err(text.or_else(|| panic.downcast_ref().cloned()).unwrap_or_default())
    })
}

/// Turns a condition into an outcome.
pub fn ensure(holds: bool, broken: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(broken()) }
}

/// The maximum length of generated lists.
const SIZE: usize = 40;
