//! A summary of the changes that compaction has dropped without a trace. With the versions that remain, it can prove
//! that a watch from before the compaction has missed nothing.

use std::cmp::Reverse;

use super::KeyRange;
use crate::knobs;
use crate::proto::store::{Erased as Record, erased::Span};

pub(super) struct Erased(pub(super) Record);

impl Erased {
    /// Returns an empty summary, which knows nothing about the revisions before `floor`.
    pub(super) fn new(floor: i64) -> Self {
        Self(Record { floor, spans: Vec::new() })
    }

    /// Adds keys, each with the revision of its last erased change. The spans stay sorted and disjoint.
    pub(super) fn extend(&mut self, keys: Vec<(&[u8], i64)>) {
        let known = self.0.spans.iter().map(|span| (&*span.first, &*span.last, span.revision));
        let new = keys.into_iter().map(|(key, revision)| (shorten(key), shorten(key), revision));
        let mut spans = Vec::from_iter(known.chain(new));
        spans.sort_by_key(|(first, ..)| *first);
        spans.dedup_by(|next, span| next.0 <= span.1 && join(span, *next));
        if spans.len() > knobs::ERASED_SPANS.get() {
            // Close the gaps with the longest common prefix, where a watched prefix is least likely.
            let common = spans.windows(2).map(|pair| common_prefix(pair[0].1, pair[1].0));
            let mut gaps = Vec::from_iter(common.map(Reverse).zip(0..));
            let (closed, ..) = gaps.select_nth_unstable(spans.len() - knobs::ERASED_SPANS.get());
            let mut is_closed = vec![false; spans.len()];
            closed.iter().for_each(|(_, gap)| is_closed[*gap] = true);
            let mut is_closed = is_closed.into_iter();
            spans.dedup_by(|next, span| is_closed.next() == Some(true) && join(span, *next));
        }
        let own = |(first, last, revision): Borrowed<'_>| Span {
            first: first.into(),
            last: last.into(),
            revision,
        };
        self.0.spans = spans.iter().copied().map(own).collect();
    }

    /// Whether a change in the range, from this revision on, may have been erased.
    pub(super) fn overlaps(&self, range: KeyRange<'_>, revision: i64) -> bool {
        let spans = &self.0.spans;
        let later = spans[spans.partition_point(|span| *span.last < *shorten(range.key))..].iter();
        let mut inside =
            later.take_while(|span| *span.first <= *range.key || range.contains(&span.first));
        inside.any(|span| span.revision >= revision)
    }
}

type Borrowed<'a> = (&'a [u8], &'a [u8], i64);

/// Extends `span` to cover the next span. Always returns true, so that `dedup_by` drops the next one.
fn join<'a>(span: &mut Borrowed<'a>, (_, last, revision): Borrowed<'a>) -> bool {
    *span = (span.0, last.max(span.1), revision.max(span.2));
    true
}

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

fn shorten(key: &[u8]) -> &[u8] {
    &key[..key.len().min(knobs::ERASED_KEY_BYTES.get())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_forgets_no_change_and_spares_quiet_prefixes() {
        let long = "x".repeat(knobs::ERASED_KEY_BYTES.get());
        let key = |revision: i64| {
            let prefix = ["/jobs/a/", "/jobs/c/", &long][usize::try_from(revision % 3).unwrap()];
            format!("{prefix}{:x}", revision.wrapping_mul(0x2545_f491_4f6c_dd1d)).into_bytes()
        };
        let mut erased = Erased::new(-1);
        let keys = Vec::from_iter((1..20_000).map(|revision| (key(revision), revision)));
        for batch in keys.chunks(700) {
            erased.extend(batch.iter().map(|(key, revision)| (&**key, *revision)).collect());
        }
        assert_eq!(erased.0.spans.len(), knobs::ERASED_SPANS.get());
        assert!((1..20_000).all(|at| erased.overlaps(KeyRange::new(&key(at), b""), at)));
        assert!(erased.overlaps(KeyRange::new(b"/", b"\0"), 19_999));
        assert!(!erased.overlaps(KeyRange::new(b"/", b"\0"), 20_000));
        assert!(!erased.overlaps(KeyRange::new(b"/jobs/b/", b"/jobs/b0"), 1));
    }
}
