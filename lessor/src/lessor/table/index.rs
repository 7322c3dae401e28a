//! Finds the row of a lease by the hash of its ID.
//!
//! The index uses open addressing with linear probing, over words of four bytes. A word holds the slot of a lease and,
//! in the remaining bits, a part of its hash. So a lookup reads one cache line of the index, and rarely a wrong row.
//! `hashbrown` reads two cache lines, which makes a renew take 1.4 times as long with a million leases.

use alloc::vec;
use alloc::vec::Vec;

/// The slots of all leases.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    /// The length is a power of two.
    words: Vec<u32>,
    /// The mask of a word's slot bits. Slots are stored plus one.
    slots: u32,
    /// How many words are not free.
    used: usize,
}

/// A word that holds a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Found {
    at: u32,
    pub(crate) slot: u32,
}

/// A word that a lease with this hash may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Vacant {
    at: u32,
    hash: u64,
}

impl Index {
    /// An empty index with capacity for `leases`.
    pub(crate) fn with_capacity(leases: usize) -> Self {
        let words = (leases * 8 / 5 + 1).next_power_of_two().max(8);
        let slots = u32::try_from(words - 1).expect("an index has at most 2^32 words");
        Self { words: vec![FREE; words], slots, used: 0 }
    }

    /// Whether another lease fits. Tombstones count as used.
    pub(crate) fn has_room(&self) -> bool {
        self.used < self.capacity()
    }

    /// The maximum load; beyond it, probe sequences get too long.
    pub(crate) fn capacity(&self) -> usize {
        self.words.len() / 8 * 5
    }

    /// Finds the entry that `is_it` accepts, or a vacancy. `is_it` may be passed an invalid slot.
    #[inline]
    pub(crate) fn find(&self, hash: u64, is_it: impl Fn(u32) -> bool) -> Result<Found, Vacant> {
        let mut at = lower_half(hash) & self.slots;
        let part = self.part(hash);
        let mut first_left = None;
        loop {
            let word = self.words[at as usize];
            let slot = (word & self.slots).wrapping_sub(1);
            if word & !self.slots == part && is_it(slot) {
                return Ok(Found { at, slot });
            }
            if word == FREE {
                return Err(Vacant { at: first_left.unwrap_or(at), hash });
            }
            if word == self.left() {
                first_left = first_left.or(Some(at));
            }
            at = at.wrapping_add(1) & self.slots;
        }
    }

    /// Adds a lease. There must be [capacity](Self::has_room).
    pub(crate) fn insert(&mut self, Vacant { at, hash }: Vacant, slot: u32) {
        let word = self.part(hash) | (slot + 1);
        let before = core::mem::replace(&mut self.words[at as usize], word);
        self.used += usize::from(before == FREE);
    }

    /// Adds a new lease. Requires [capacity](Self::has_room) and no tombstones.
    pub(crate) fn push(&mut self, hash: u64, slot: u32) {
        let mut at = lower_half(hash) & self.slots;
        while self.words[at as usize] != FREE {
            at = at.wrapping_add(1) & self.slots;
        }
        self.words[at as usize] = self.part(hash) | (slot + 1);
        self.used += 1;
    }

    /// Updates the entry of a lease that moves to the slot `to`.
    pub(crate) fn rename(&mut self, Found { at, .. }: Found, to: u32) {
        let word = &mut self.words[at as usize];
        *word = *word & !self.slots | (to + 1);
    }

    /// Removes a lease.
    pub(crate) fn remove(&mut self, Found { mut at, .. }: Found) {
        let left = self.left();
        self.words[at as usize] = left;
        // Tombstones at the end of a probe sequence can be freed.
        if self.words[(at.wrapping_add(1) & self.slots) as usize] == FREE {
            while self.words[at as usize] == left {
                self.words[at as usize] = FREE;
                self.used -= 1;
                at = at.wrapping_sub(1) & self.slots;
            }
        }
    }

    /// Counts the leases by a full scan.
    pub(crate) fn count(&self) -> usize {
        self.words.iter().filter(|word| **word != FREE && **word != self.left()).count()
    }

    /// The tombstone, which matches no valid slot.
    fn left(&self) -> u32 {
        self.slots
    }

    /// The hash bits stored in a word.
    fn part(&self, hash: u64) -> u32 {
        (hash >> 32) as u32 & !self.slots
    }
}

fn lower_half(hash: u64) -> u32 {
    (hash << 32 >> 32) as u32
}

const FREE: u32 = 0;

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use proptest::collection::vec as vec_of;
    use proptest::prelude::*;

    use super::*;
    use crate::test_util::proptest_config;

    proptest! {
        #![proptest_config(proptest_config())]

        /// Uses many colliding hashes and a small table, so that probes cross tombstones.
        #[test]
        fn lookups_match_map(steps in vec_of((0_u64..12, 0_u32..3), 1..400)) {
            let mut index = Index::with_capacity(10);
            let mut map = BTreeMap::new();
            for (key, what) in steps {
                let hash = ((key % 2) << 40) | (key % 5 * 7);
                let slot = u32::try_from(key).unwrap();
                match (index.find(hash, |other| other == slot), what) {
                    (Err(vacant), 0) if index.has_room() => {
                        index.insert(vacant, slot);
                        map.insert(slot, hash);
                    }
                    (Ok(found), 1) => {
                        index.remove(found);
                        map.remove(&slot);
                    }
                    _ => {}
                }
                for slot in 0..12 {
                    let found = map.get(&slot).map(|hash| index.find(*hash, |other| other == slot));
                    prop_assert!(found.is_none_or(|found| found.is_ok_and(|it| it.slot == slot)));
                }
                prop_assert_eq!(index.count(), map.len());
                let used = index.words.iter().filter(|word| **word != FREE).count();
                prop_assert_eq!(index.used, used);
            }
            for (slot, hash) in map {
                index.remove(index.find(hash, |other| other == slot).unwrap());
            }
            prop_assert_eq!(index.used, 0, "tombstones remain in an empty index");
        }
    }
}
