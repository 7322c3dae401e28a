//! Named RNG streams, which use only integer arithmetic.

use std::time::Duration;

use lessor::MemberId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// Draws from a named stream of a seed.
pub(crate) struct Draw(ChaCha8Rng);

impl Draw {
    pub(crate) fn stream(seed: u64, name: &str) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        // FNV-1a, so that a stream's number depends only on its name.
        let number = name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        random.set_stream(number);
        Self(random)
    }

    /// A number below `end`, or 0 if `end` is 0.
    pub(crate) fn below(&mut self, end: u32) -> u32 {
        let draw = self.0.next_u64() % u64::from(end.max(1));
        u32::try_from(draw).expect("it is below an u32")
    }

    pub(crate) fn bits(&mut self) -> u64 {
        self.0.next_u64()
    }

    pub(crate) fn chance(&mut self, percent: u32) -> bool {
        self.below(100) < percent
    }

    pub(crate) fn pick<T: Clone>(&mut self, among: &[T]) -> T {
        let count = u32::try_from(among.len()).expect("a short list");
        among[self.below(count) as usize].clone()
    }

    /// Picks one element with probability proportional to its weight.
    pub(crate) fn weighted<T: Clone>(&mut self, among: &[(u32, T)]) -> T {
        let mut left = self.below(among.iter().map(|(weight, _)| weight).sum());
        for (weight, one) in among {
            if left < *weight {
                return one.clone();
            }
            left -= weight;
        }
        unreachable!("the draw is below the sum of all weights")
    }

    /// Draws a duration of `least` to `most` whole seconds.
    pub(crate) fn span(&mut self, least: u32, most: u32) -> Duration {
        Duration::from_secs((least + self.below(most - least + 1)).into())
    }

    /// Draws a duration of `least` to `most` milliseconds, roughly log-uniformly.
    pub(crate) fn span_ms(&mut self, least: u32, most: u32) -> Duration {
        let top = most >> self.below(1 + (most / least.max(1)).max(1).ilog2());
        Duration::from_millis((least + self.below(top.max(least) - least + 1)).into())
    }

    /// A time before `end`, but not in the first 100 ms.
    pub(crate) fn moment(&mut self, end: Duration) -> Duration {
        let end = u32::try_from(end.as_millis()).unwrap_or(u32::MAX);
        Duration::from_millis((100 + self.below(end.saturating_sub(200))).into())
    }

    /// A different member, if there is one.
    pub(crate) fn other(&mut self, than: MemberId, members: u8) -> MemberId {
        let others = u64::from(members) - 1;
        let further = 1 + u64::from(self.below(u32::from(members).saturating_sub(1)));
        if others == 0 { than } else { MemberId((than.0 - 1 + further) % (others + 1) + 1) }
    }

    /// A clock drift within the bound, in parts per million.
    pub(crate) fn rate(&mut self, bound_ppm: u32) -> i32 {
        let bound = i32::try_from(bound_ppm).expect("clocks are not so far off");
        let rate = i32::try_from(self.below(2 * bound_ppm + 1)).unwrap_or(0) - bound;
        // The worst case is at the bound.
        if self.chance(50) { bound * rate.signum() } else { rate }
    }

    pub(crate) fn member(&mut self, members: u8) -> MemberId {
        MemberId(u64::from(1 + self.below(members.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_independent() {
        let mut one = Draw::stream(7, "sizes");
        let first = one.0.next_u64();
        let mut other = Draw::stream(7, "herds");
        other.0.next_u64();
        assert_eq!(Draw::stream(7, "sizes").0.next_u64(), first);
        assert_ne!(Draw::stream(7, "herds").0.next_u64(), first);
    }
}
