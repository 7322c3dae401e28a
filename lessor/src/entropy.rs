//! The only source of real randomness. The simulator never uses it.

/// A secret number from the operating system, for hash keys and salts.
pub(crate) fn random() -> u64 {
    // std's `HashMap` panics on the same failure.
    getrandom::u64().expect("the operating system's random source is unavailable")
}
