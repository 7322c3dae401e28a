//! Hashes for lease and item lookup. Keyed, because clients choose IDs and item keys.

use siphasher::sip::SipHasher13;

use crate::{Item, LeaseId};

/// A hash function that is unpredictable without its key.
///
/// Hashing an ID or a short key takes a fifth of the instructions of SipHash. Each input word is multiplied by its own
/// secret 128-bit factor, and the products are added to a secret summand. The upper halves of two such sums are
/// independent of each other, whatever the words are (Dietzfelbinger 1996; Lemire and Kaser 2014). So an attacker
/// without the key cannot pick IDs or keys that share a bucket.
///
/// That step is linear: evenly spaced IDs get evenly spaced hashes. For one key in a thousand the stride clusters,
/// which a timing attack might find. A final bijective mix removes the pattern.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyedHash {
    long: SipHasher13,
    factors: [u128; 3],
    summand: u128,
    mixer: u64,
}

impl KeyedHash {
    pub(crate) fn new(key: u128) -> Self {
        let long = SipHasher13::new_with_key(&key.to_le_bytes());
        let word = |number: u8| long.hash(&[number]);
        let number = |first| u128::from(word(first)) << 64 | u128::from(word(first + 1));
        Self { long, factors: [0, 2, 4].map(number), summand: number(6), mixer: word(8) | 1 }
    }

    pub(crate) fn of_id(&self, id: LeaseId) -> u64 {
        self.of_words([id.get().cast_unsigned()])
    }

    /// Returns a 32-bit hash, which is stored with each item so that the table can grow without reading keys.
    pub(crate) fn of_item(&self, item: &Item) -> u32 {
        let hash = match item.words() {
            Some(words) => self.of_words(words),
            None => self.long.hash(item.key()),
        };
        (hash >> 32) as u32
    }

    fn of_words<const N: usize>(&self, words: [u64; N]) -> u64 {
        let products = words
            .iter()
            .zip(&self.factors)
            .map(|(word, factor)| factor.wrapping_mul((*word).into()));
        let hash = upper_half(products.fold(self.summand, u128::wrapping_add));
        let mixed = (hash ^ (hash >> 32)).wrapping_mul(self.mixer);
        mixed ^ (mixed >> 32)
    }
}

fn upper_half(number: u128) -> u64 {
    (number >> 64) as u64
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use super::*;

    /// A table picks the bucket by the low bits and the tag by the high bits.
    const BUCKETS: usize = 1 << 12;
    const TAGS: usize = 1 << 7;

    /// Returns the number of ID pairs that share a bucket, and that share a tag, each relative to pure chance.
    fn pairs(key: u128, ids: &[i64]) -> [f64; 2] {
        let hash = KeyedHash::new(key);
        let mut buckets = vec![0.0; BUCKETS];
        let mut tags = vec![0.0; TAGS];
        for id in ids {
            let hash = usize::try_from(hash.of_id(LeaseId::new(*id).unwrap())).unwrap();
            buckets[hash % BUCKETS] += 1.0;
            tags[hash >> 57] += 1.0;
        }
        let all = (ids.len() * (ids.len() - 1)) as f64;
        [buckets, tags].map(|counts: Vec<f64>| {
            let alike: f64 = counts.iter().map(|count| count * (count - 1.0)).sum();
            alike / (all / counts.len() as f64)
        })
    }

    /// Whether the IDs hash evenly. The thresholds leave a margin over measured values: at most 1.1 times the expected
    /// pairs in 40,000 patterns and keys, and at most 2.23 probes in 20,000, which is also the maximum for random IDs.
    fn is_spread(key: u128, ids: &[i64]) -> bool {
        pairs(key, ids).iter().all(|pairs| *pairs < 1.25) && steps(key, ids) < 2.5
    }

    /// Returns the mean number of probes needed to find one of these IDs in a full index.
    fn steps(key: u128, ids: &[i64]) -> f64 {
        let hash = KeyedHash::new(key);
        let mut taken = vec![false; BUCKETS];
        let mut steps = 0;
        let ids = &ids[..BUCKETS / 8 * 5];
        for id in ids {
            let mut at = usize::try_from(hash.of_id(LeaseId::new(*id).unwrap())).unwrap();
            while core::mem::replace(&mut taken[at % BUCKETS], true) {
                at += 1;
                steps += 1;
            }
            steps += 1;
        }
        f64::from(steps) / ids.len() as f64
    }

    #[test]
    fn ids_in_any_pattern_are_spread() {
        for shift in 0..52 {
            let ids: Vec<i64> = (1..=4_096).map(|number| number << shift).collect();
            let odd = ids.iter().map(|id| id.wrapping_mul(0x5851_f42d_4c95_7f2d)).collect();
            for key in [0, 1, 7 << 64, u128::MAX] {
                for ids in [&ids, &odd] {
                    assert!(is_spread(key, ids), "{:?}, 2^{shift}", pairs(key, ids));
                }
            }
        }
    }

    /// An attacker who knows the key can fill a bucket, but for this key only.
    #[test]
    fn collisions_depend_on_key() {
        let known = KeyedHash::new(47);
        let is_first = |id: &i64| known.of_id(LeaseId::new(*id).unwrap()).trailing_zeros() >= 12;
        let ids: Vec<i64> = (1..).filter(is_first).take(BUCKETS).collect();
        assert!(!is_spread(47, &ids));
        for key in [0, 46, 48, 47 << 64] {
            assert!(is_spread(key, &ids), "{:?}", pairs(key, &ids));
        }
    }
}
