//! The state digest that stores hold: the sum of the hashes of all leases and items. Each hash applies one round of
//! `SplitMix64` per word.

use std::collections::BTreeMap;

use lessor::{Item, LeaseId, LeaseRecord, Ttl};

pub(crate) fn digest(
    leases: impl Iterator<Item = LeaseRecord>,
    items: &BTreeMap<Item, LeaseId>,
) -> u64 {
    let items = items.iter().map(|(key, holder)| item(key, *holder));
    leases.map(lease).chain(items).fold(0, u64::wrapping_add)
}

fn lease(record: LeaseRecord) -> u64 {
    let remaining = record.remaining.map_or(0, Ttl::as_millis);
    chain([1, record.id.get().cast_unsigned(), record.ttl.as_millis(), remaining])
}

fn item(item: &Item, holder: LeaseId) -> u64 {
    let key = item.key();
    let words = key.chunks(8).map(|bytes| {
        // Little-endian.
        bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))
    });
    chain([2, holder.get().cast_unsigned(), key.len() as u64].into_iter().chain(words))
}

fn chain(words: impl IntoIterator<Item = u64>) -> u64 {
    words.into_iter().fold(0, |hash, word| {
        let mut hash = (hash ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
        hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ hash >> 31
    })
}
