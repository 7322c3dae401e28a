//! Runs a law on inputs from a fixed seed.

use std::fmt::Debug;
use std::panic::{self, AssertUnwindSafe};

use quickcheck::{Arbitrary, Gen};

/// The result of a law for one input.
pub type Outcome = Result<(), String>;

/// Panics with the shrunk counterexample, if there is one.
pub fn holds<A: Arbitrary + Debug>(cases: usize, law: fn(&A) -> Outcome) {
    let Some((mut input, mut broken)) = find(cases, law) else { return };
    let mut smaller = input.shrink();
    while let Some(next) = smaller.next() {
        if let Err(still_broken) = check_law(law, &next) {
            smaller = next.shrink();
            input = next;
            broken = still_broken;
        }
    }
    panic!("{broken}\nof {input:?}");
}

/// Panics unless some input violates the law with this message.
#[track_caller]
pub fn assert_refuted<A: Arbitrary + Debug>(cases: usize, words: &str, law: fn(&A) -> Outcome) {
    let (input, broken) = find(cases, law).expect("something breaks the law");
    assert!(broken.contains(words), "not in the words {words:?}: {broken}\nof {input:?}");
}

/// The first counterexample and its message. Inputs depend only on the seed.
fn find<A: Arbitrary>(cases: usize, law: fn(&A) -> Outcome) -> Option<(A, String)> {
    let mut g = Gen::from_size_and_seed(SIZE, SEED);
    let mut inputs = std::iter::repeat_with(|| A::arbitrary(&mut g)).take(cases);
    inputs.find_map(|input| check_law(law, &input).err().map(|broken| (input, broken)))
}

/// A panic counts as a violation with the panic's message.
fn check_law<A>(law: fn(&A) -> Outcome, input: &A) -> Outcome {
    panic::catch_unwind(AssertUnwindSafe(|| law(input))).unwrap_or_else(|panic| {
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
const SEED: u64 = 47;
