//! A deadline with its lease, and a linear-time sort for many of them.

use alloc::vec;

use crate::knobs;
use crate::{Instant, LeaseId};

/// A lease that is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Due {
    /// When it is due. Smoothing may delay it.
    pub(crate) at: Instant,
    /// Its ID with the sign bit flipped, so that unsigned order is the order of IDs.
    pub(crate) rank: u64,
    /// Its row in the table, unless it has moved since.
    pub(crate) slot: u32,
}

impl Due {
    pub(crate) fn new(at: Instant, id: LeaseId, slot: u32) -> Self {
        Self { at, rank: id.get().cast_unsigned() ^ SIGN, slot }
    }

    pub(crate) fn id(&self) -> LeaseId {
        LeaseId::new((self.rank ^ SIGN).cast_signed()).expect("encoded from a valid lease ID")
    }

    /// The sort key.
    pub(crate) fn key(&self) -> (Instant, u64) {
        (self.at, self.rank)
    }
}

/// The wheel's view of the lease table.
pub(crate) trait Source {
    /// The lease in a slot.
    fn id(&self, slot: u32) -> LeaseId;

    /// The current slot of the lease in `due`.
    fn slot(&self, due: &Due) -> u32;

    /// The earliest instant at which the deadline may fire. It is later than the armed time if it was postponed.
    fn due(&self, slot: u32) -> Instant;
}

/// Sorts by due time, equal ones by ID.
pub(crate) fn sort(dues: &mut [Due]) {
    let capacity = if dues.len() < knobs::RADIX_SORT_TIMERS.get() { 0 } else { dues.len() };
    sort_parts(dues, &mut vec![Due { at: Instant::ZERO, rank: 0, slot: 0 }; capacity]);
}

/// MSD radix sort, linear because there may be millions of leases. Partitions by the highest differing bits, which
/// usually yields small parts.
fn sort_parts(dues: &mut [Due], scratch: &mut [Due]) {
    if dues.len() < knobs::RADIX_SORT_TIMERS.get() {
        return dues.sort_unstable_by_key(Due::key);
    }
    let key = |due: &Due| u128::from(due.at.as_nanos()) << 64 | u128::from(due.rank);
    let ends = |(first, last): (u128, u128), key: u128| (first.min(key), last.max(key));
    let (first, last) = dues.iter().map(key).fold((u128::MAX, 0), ends);
    let bits = (dues.len() / 16).ilog2().min(MOST_BITS);
    let shift = (u128::BITS - (last - first).leading_zeros()).saturating_sub(bits);
    let part = |due: &Due| ((key(due) - first) >> shift) as usize;

    let mut places = vec![0; 1 << bits];
    for due in dues.iter() {
        places[part(due)] += 1;
    }
    let mut sum = 0;
    for place in &mut places {
        sum += core::mem::replace(place, sum);
    }
    for due in dues.iter() {
        let place = &mut places[part(due)];
        scratch[*place] = *due;
        *place += 1;
    }
    dues.copy_from_slice(scratch);
    // Each offset now marks the end of its part. If no bits remain, a part's keys are equal.
    let mut start = 0;
    for end in places.into_iter().filter(|_| shift > 0) {
        sort_parts(&mut dues[start..end], &mut scratch[start..end]);
        start = end;
    }
}

/// With more parts than 2^12, each write would miss the caches.
const MOST_BITS: u32 = 12;

const SIGN: u64 = 1 << 63;

#[cfg(feature = "recording")]
crate::recording::state::convert!(Due, Due { at, rank, slot });
