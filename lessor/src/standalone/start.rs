//! What a start needs from the world.

use crate::types::digest::mix;
use crate::types::first_index::{index_after_recovery, index_at_start};
use crate::{Config, LogIndex, OpenError};

/// The facts of one start of a [`Standalone`](super::Standalone), which reads no clock and draws no
/// random number itself.
///
/// With them it repeats no fencing token and no lease ID, even if its store is an older copy.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    unix_micros: u64,
    random: u128,
    pub(super) is_restored: bool,
}

impl Start {
    /// Takes the microseconds since 1970, and a secret number that is drawn anew at each start.
    ///
    /// Fencing tokens go on above both the stored one and that time, so a wrong clock is harmless
    /// as long as the store is the latest. A test can therefore pass `0, 0`.
    #[must_use]
    pub fn new(unix_micros: u64, random: u128) -> Self {
        Self { unix_micros, random, is_restored: false }
    }

    /// Reads the system's clock, and draws the number. It needs the feature `std`.
    #[cfg(feature = "std")]
    #[must_use]
    #[expect(clippy::disallowed_types, reason = "`new` takes any other source")]
    pub fn now() -> Self {
        use std::hash::{BuildHasher as _, RandomState};
        let micros = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
        let draw = || u128::from(RandomState::new().hash_one(()));
        Self::new(micros.try_into().unwrap_or(0), draw() << 64 | draw())
    }

    /// Says that the store is an older copy, which may lack a lock that a client still holds.
    ///
    /// The leases then [wait](Config::lock_ttl) until such a client has given up, and calls get
    /// [`NotPrimary`](crate::Error::NotPrimary) meanwhile. Afterwards the old leases are retired:
    /// they keep their items for one more TTL, but cannot be renewed. Say it only once: after the
    /// next commit, any restart goes on with the wait.
    #[must_use]
    pub fn after_restore(self) -> Self {
        Self { is_restored: true, ..self }
    }

    /// The index after which fencing tokens go on.
    pub(super) fn index(self, stored: LogIndex) -> Result<LogIndex, OpenError> {
        let Self { unix_micros, is_restored, .. } = self;
        if !is_restored {
            return Ok(index_at_start(stored, unix_micros));
        }
        index_after_recovery(stored, LogIndex(unix_micros))
            .map(|index| index.max(stored.next()))
            .ok_or(OpenError::AheadOfClock { stored, unix_micros })
    }

    /// Fills in the keys that are not set. Lease IDs reveal the salt, so the hash key comes from the
    /// other half of the number.
    #[expect(clippy::cast_possible_truncation, reason = "it takes the two halves")]
    pub(super) fn with_keys(self, config: &Config) -> Config {
        let [salt, secret] = [self.random, self.random >> 64].map(|half| half as u64);
        let hash_key = u128::from(mix(secret, 1)) << 64 | u128::from(mix(secret, 2));
        let hash_key = config.hash_key.unwrap_or(hash_key);
        config.clone().with_hash_key(hash_key).with_id_salt(config.id_salt.unwrap_or(salt))
    }
}
