//! A summary of the changes that compaction has dropped without a trace. With the versions that remain, it can prove
//! that a watch from before the compaction has missed nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Bound;

use super::KeyRange;
use crate::proto::store::{Erased as Record, erased::Span};

/// Beyond so many spans, neighbours are merged. That can only make a watch look as if it had missed a change.
const MAX_SPANS: usize = 1_024;
/// Keys that begin with the same so many bytes count as one.
const MAX_KEY_BYTES: usize = 128;

pub(super) struct Erased {
    /// Nothing is known about the revisions before it.
    floor: i64,
    /// Disjoint. By its last key, each has its first key and the newest erased revision.
    spans: BTreeMap<Vec<u8>, (Vec<u8>, i64)>,
}

impl Erased {
    pub(super) fn new(floor: i64) -> Self {
        Self { floor, spans: BTreeMap::new() }
    }

    pub(super) fn floor(&self) -> i64 {
        self.floor
    }

    pub(super) fn insert(&mut self, key: &[u8], revision: i64) {
        let key = shorten(key);
        match self.spans.range_mut::<[u8], _>((Bound::Included(key), Bound::Unbounded)).next() {
            Some((_, (first, newest))) if **first <= *key => *newest = revision.max(*newest),
            _ => drop(self.spans.insert(key.to_vec(), (key.to_vec(), revision))),
        }
        if self.spans.len() > MAX_SPANS {
            self.merge();
        }
    }

    /// Whether a change in the range, from this revision on, may have been erased.
    pub(super) fn overlaps(&self, range: KeyRange<'_>, revision: i64) -> bool {
        let from = (Bound::Included(shorten(range.key)), Bound::Unbounded);
        let spans = self.spans.range::<[u8], _>(from).map(|(_, span)| span);
        spans
            .take_while(|(first, _)| **first <= *range.key || range.contains(first))
            .any(|(_, newest)| *newest >= revision)
    }

    /// Closes a quarter of the gaps: those with the longest common prefix, where a watched prefix is least likely.
    fn merge(&mut self) {
        let neighbours = self.spans.keys().zip(self.spans.values().skip(1));
        let common = neighbours.map(|(last, (first, _))| {
            last.iter().zip(first).take_while(|(one, other)| one == other).count()
        });
        let mut gaps = Vec::from_iter(common.zip(0..));
        gaps.sort_by_key(|(common, _)| Reverse(*common));
        let mut is_closed = vec![false; self.spans.len()];
        gaps[..MAX_SPANS / 4].iter().for_each(|(_, gap)| is_closed[*gap] = true);
        let (mut open, mut merged) = (None, Vec::new());
        for ((last, (first, newest)), is_closed) in
            std::mem::take(&mut self.spans).into_iter().zip(is_closed)
        {
            let (first, before) = open.take().unwrap_or((first, newest));
            let span = (first, newest.max(before));
            if is_closed { open = Some(span) } else { merged.push((last, span)) }
        }
        self.spans = merged.into_iter().collect();
    }

    pub(super) fn to_record(&self) -> Record {
        let span = |(last, (first, revision)): (&Vec<u8>, &(Vec<u8>, i64))| Span {
            first: first.clone(),
            last: last.clone(),
            revision: *revision,
        };
        Record { floor: self.floor, spans: self.spans.iter().map(span).collect() }
    }

    pub(super) fn from_record(Record { floor, spans }: Record) -> Self {
        let spans = spans.into_iter().map(|span| (span.last, (span.first, span.revision)));
        Self { floor, spans: spans.collect() }
    }
}

fn shorten(key: &[u8]) -> &[u8] {
    &key[..key.len().min(MAX_KEY_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_forgets_no_change_and_spares_quiet_prefixes() {
        let long = "x".repeat(MAX_KEY_BYTES);
        let key = |revision: i64| {
            let prefix = ["/jobs/a/", "/jobs/c/", &long][usize::try_from(revision % 3).unwrap()];
            format!("{prefix}{:x}", revision.wrapping_mul(0x2545_f491_4f6c_dd1d)).into_bytes()
        };
        let mut erased = Erased::new(-1);
        (1..20_000).for_each(|revision| erased.insert(&key(revision), revision));
        let erased = Erased::from_record(erased.to_record());
        assert!(erased.spans.len() <= MAX_SPANS);
        assert!((1..20_000).all(|at| erased.overlaps(KeyRange::new(&key(at), b""), at)));
        assert!(erased.overlaps(KeyRange::new(b"/", b"\0"), 19_999));
        assert!(!erased.overlaps(KeyRange::new(b"/", b"\0"), 20_000));
        assert!(!erased.overlaps(KeyRange::new(b"/jobs/b/", b"/jobs/b0"), 1));
    }
}
