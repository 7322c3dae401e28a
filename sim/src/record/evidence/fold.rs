//! Merges the lines that a client or a member repeats, even if other lines lie between them.

use std::collections::{BTreeMap, BTreeSet};

use super::Annotated;
use crate::judge::{Subject, Topic};

/// Equal lines, by their positions in the trace.
#[derive(Clone, Copy)]
pub(super) struct Repeat {
    pub(super) first: usize,
    pub(super) last: usize,
    pub(super) count: usize,
}

/// The longest cycle of lines that is recognised, such as a request and its response.
const LONGEST_CYCLE: usize = 4;

/// Returns all lines in order, with each repeated cycle merged into its first round. A cycle consists of the lines of one
/// actor, topic and lease. The lines in `apart` stay single.
pub(super) fn fold(lines: &[Annotated<'_>], apart: &BTreeSet<usize>) -> Vec<Repeat> {
    let mut singles = Vec::new();
    let mut sequences = BTreeMap::<_, Vec<Repeat>>::new();
    for (position, (line, note)) in lines.iter().enumerate() {
        let single = Repeat { first: position, last: position, count: 1 };
        let tag = &note.tag;
        // The order of these lines among the others is what they tell.
        let is_turn = matches!(
            tag.topic,
            Topic::Fault | Topic::Leadership | Topic::Process | Topic::Role | Topic::Operation
        );
        if is_turn || apart.contains(&position) {
            singles.push(single);
            continue;
        }
        let lease = tag
            .subjects
            .first()
            .and_then(|it| if let Subject::Lease(id) = it { Some(*id) } else { None });
        let member = line.member.map(|(member, _)| member);
        let sequence = sequences.entry((member, &tag.client, tag.topic, lease)).or_default();
        sequence.push(single);
        merge_last_round(sequence, |one, other| lines[one].0.repeats(lines[other].0));
    }
    singles.extend(sequences.into_values().flatten());
    singles.sort_unstable_by_key(|repeat| repeat.first);
    singles
}

/// Merges the end of a sequence into the lines before it, if it repeats them.
fn merge_last_round(sequence: &mut Vec<Repeat>, are_equal: impl Fn(usize, usize) -> bool) {
    for length in 1..=LONGEST_CYCLE.min(sequence.len() / 2) {
        let start = sequence.len() - 2 * length;
        let (earlier, later) = sequence[start..].split_at_mut(length);
        if earlier.iter().zip(&*later).all(|(one, other)| are_equal(one.first, other.first)) {
            for (one, other) in earlier.iter_mut().zip(later) {
                one.last = other.last;
                one.count += other.count;
            }
            return sequence.truncate(start + length);
        }
    }
}
