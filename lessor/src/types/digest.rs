//! An incremental hash of the replicated state.
//!
//! It sums the hashes of all leases and items, so it is order-independent and an update hashes only the changed entry.
//! It detects diverged members and corrupt stores, but not forgery.

use core::fmt;

use crate::{Item, LeaseId, LeaseRecord, Ttl};

/// A hash of the whole replicated state: equal on members that applied the same log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub struct Digest(u64);

impl Digest {
    /// The digest with this number, from [`as_u64`](Digest::as_u64).
    #[must_use]
    pub const fn from_u64(digest: u64) -> Self {
        Self(digest)
    }

    /// The digest as a number.
    #[must_use]
    pub const fn as_u64(self) -> u64 {
        self.0
    }

    pub(crate) fn add_lease(&mut self, record: &LeaseRecord) {
        self.0 = self.0.wrapping_add(hash_lease(record));
    }

    pub(crate) fn remove_lease(&mut self, record: &LeaseRecord) {
        self.0 = self.0.wrapping_sub(hash_lease(record));
    }

    pub(crate) fn add_item(&mut self, item: &Item, holder: LeaseId) {
        self.0 = self.0.wrapping_add(hash_item(item, holder));
    }

    pub(crate) fn remove_item(&mut self, item: &Item, holder: LeaseId) {
        self.0 = self.0.wrapping_sub(hash_item(item, holder));
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

fn hash_lease(record: &LeaseRecord) -> u64 {
    let mut hash = mix(0, 1);
    hash = mix(hash, record.id.get().cast_unsigned());
    hash = mix(hash, record.ttl.as_millis());
    mix(hash, record.remaining.map_or(0, Ttl::as_millis))
}

fn hash_item(item: &Item, holder: LeaseId) -> u64 {
    let mut hash = mix(0, 2);
    hash = mix(hash, holder.get().cast_unsigned());
    hash = mix(hash, item.key().len() as u64);
    let (words, rest) = item.key().as_chunks();
    hash = words.iter().fold(hash, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    if rest.is_empty() {
        return hash;
    }
    let mut word = [0; 8];
    word[..rest.len()].copy_from_slice(rest);
    mix(hash, u64::from_le_bytes(word))
}

/// One round of the finaliser of `SplitMix64` (Steele, Lea, Flood 2014) over both words.
pub(crate) const fn mix(hash: u64, word: u64) -> u64 {
    let mut x = (hash ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first outputs of `SplitMix64` for the seed 1234567 match those of its authors' C code.
    #[test]
    fn round_matches_splitmix64() {
        let state =
            |calls: u64| 1_234_567_u64.wrapping_add(calls.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let numbers = [0, 1, 2].map(|calls| mix(state(calls), 0));
        let expected =
            [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423];
        assert_eq!(numbers, expected);
        assert_eq!(mix(0, state(1)), expected[1], "both words count alike");
        assert_eq!(mix(state(1), state(1)), mix(0, 0), "and cancel each other");
    }

    /// Stored digests are verified on open, so changing the function would invalidate every store.
    #[test]
    fn state_digest_is_stable() {
        let id = |number| LeaseId::new(number).unwrap();
        let record = |number, secs, remaining: Option<u64>| LeaseRecord {
            id: id(number),
            ttl: Ttl::from_secs(secs),
            remaining: remaining.map(Ttl::from_secs),
        };
        let mut digest = Digest::default();
        digest.add_lease(&record(7, 10, None));
        digest.add_lease(&record(-7, 60, Some(5)));
        digest.add_item(&Item::from("a"), id(7));
        digest.add_item(&Item::from("a longer key than a word"), id(7));
        assert_eq!(digest, Digest::from_u64(0x90b3_541a_4e3b_eead));
    }
}
