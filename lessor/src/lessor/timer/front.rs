//! The deadlines that come up next, in the order (time, ID).
//!
//! Each wheel bucket is sorted once, in a vector. A map holds the deadlines armed while it drains.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::due::{Due, Source, sort};
use crate::Instant;
use crate::knobs;
#[cfg(feature = "recording")]
use crate::recording::state as record;

/// Deadlines with their slots.
#[derive(Clone, Debug, Default)]
pub(crate) struct Front {
    /// The sorted bucket, with the earliest deadline last. Removed entries have the slot [`TOMBSTONE`].
    bucket: Vec<Due>,
    /// Deadlines armed since the sort, by time and rank.
    late: BTreeMap<(Instant, u64), u32>,
}

impl Front {
    /// Whether the bucket is empty, so that the [next](Self::gather) can be loaded.
    pub(crate) fn is_drained(&self) -> bool {
        self.bucket.is_empty()
    }

    /// Adds a deadline to the next bucket, which must be [sorted](Self::sort) before any other call.
    pub(crate) fn gather(&mut self, due: Due) {
        self.bucket.push(due);
    }

    pub(crate) fn sort(&mut self) {
        sort(&mut self.bucket);
        self.bucket.reverse();
    }

    pub(crate) fn insert(&mut self, due: Due) {
        let displaced = self.late.insert(due.key(), due.slot);
        assert!(displaced.is_none(), "duplicate deadline for a lease");
    }

    pub(crate) fn remove(&mut self, due: Due) {
        if self.late.remove(&due.key()).is_none() {
            let position = self.bucket.binary_search_by(|other| due.key().cmp(&other.key()));
            self.bucket[position.expect("the deadline is in the front")].slot = TOMBSTONE;
        }
        self.trim();
    }

    /// The time of the first deadline.
    pub(crate) fn first(&self) -> Option<Instant> {
        let first = self.bucket.last().map(|due| due.at);
        match self.late.first_key_value() {
            Some(((late, _), _)) => Some(first.map_or(*late, |first| first.min(*late))),
            None => first,
        }
    }

    /// Takes out the first deadline if it is due.
    pub(crate) fn pop_due(&mut self, now: Instant, source: &impl Source) -> Option<Due> {
        if !self.late.is_empty()
            && let Some(late) = self.late.first_entry()
            && self.bucket.last().is_none_or(|due| *late.key() < due.key())
        {
            let (at, rank) = *late.key();
            return (at <= now).then(|| Due { at, rank, slot: late.remove() });
        }
        let due = self.bucket.pop_if(|due| due.at <= now)?;
        if self.bucket.len().is_multiple_of(knobs::PREFETCHED_TIMERS.get()) {
            self.prefetch(now, source);
        }
        self.trim();
        Some(due)
    }

    /// Resolves the slots of the next leases in one batch, so that their cache misses overlap.
    fn prefetch(&mut self, now: Instant, source: &impl Source) {
        let next = self
            .bucket
            .iter_mut()
            .rev()
            .take(knobs::PREFETCHED_TIMERS.get())
            .take_while(|due| due.at <= now);
        for due in next.filter(|due| due.slot != TOMBSTONE) {
            due.slot = source.slot(due);
        }
    }

    /// All deadlines, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Due> {
        let late = self.late.iter().map(|(&(at, rank), &slot)| Due { at, rank, slot });
        self.bucket.iter().copied().filter(|due| due.slot != TOMBSTONE).chain(late)
    }

    /// Drops trailing tombstones, and frees an empty bucket.
    fn trim(&mut self) {
        while self.bucket.pop_if(|due| due.slot == TOMBSTONE).is_some() {}
        if self.bucket.is_empty() {
            self.bucket = Vec::new();
        }
    }
}

/// Marks a removed entry. Above [every valid slot](super::wheel::MAX_SLOTS).
const TOMBSTONE: u32 = u32::MAX;

#[cfg(feature = "recording")]
impl Front {
    pub(super) fn to_record(&self) -> record::Front {
        record::Front { bucket: record::all(&self.bucket), late: self.late.clone() }
    }

    pub(super) fn from_record(record: record::Front) -> Self {
        Self { bucket: record::all(record.bucket), late: record.late }
    }
}
