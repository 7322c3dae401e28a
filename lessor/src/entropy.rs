//! Random hash keys and salts from the operating system. The simulator never uses them.

use crate::Config;

/// A secret number from the operating system, for hash keys and salts.
pub(crate) fn random() -> u64 {
    // std's `HashMap` panics on the same failure.
    getrandom::u64().expect("the operating system's random source is unavailable")
}

impl Config {
    /// Generates a random [`hash_key`](Self::hash_key) and [`id_salt`](Self::id_salt) if they are not set, as
    /// a driver on `LocalLog` does. It is for hosts with another log, and needs the feature `tokio` or `redb`.
    #[must_use]
    pub fn with_drawn_keys(self) -> Self {
        let draw_key = || u128::from(random()) << 64 | u128::from(random());
        let hash_key = self.hash_key.unwrap_or_else(draw_key);
        let id_salt = self.id_salt.unwrap_or_else(random);
        self.with_hash_key(hash_key).with_id_salt(id_salt)
    }
}
