//! The RNG streams of a seed. Each part owns the streams that it draws from.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

/// Changing these numbers changes what each seed does. Stream 7 draws the `[deployment]`, and stream 8 the ranges.
#[derive(Clone, Copy)]
pub(super) enum Stream {
    Raft = 1,
    Disks = 2,
    Elections = 3,
    Network = 4,
    Logs = 5,
    Stores = 6,
    Roles = 9,
    Herds = 10,
}

impl Stream {
    pub(super) fn of(self, seed: u64) -> ChaCha8Rng {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(self as u64);
        random
    }
}
