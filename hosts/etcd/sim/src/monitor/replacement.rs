//! Pairs a process's lost leases with its later ones. A new lease replaces only one, or a correct part of a program would
//! hide the loss of another part.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::record::Leases;

/// Returns those of the lost leases that have a replacement. Each comes with one of its keys, and may be repeated.
pub(super) fn replaced<'a>(
    leases: &Leases,
    lost: impl Iterator<Item = (i64, &'a [u8])>,
) -> BTreeSet<i64> {
    let mut lost = Vec::from_iter(lost.filter_map(|(id, key)| Some((id, leases.get(id)?, key))));
    // If the new leases are too few, they go to those whose keys are most like theirs.
    lost.sort_by_cached_key(|(_, lease, key)| {
        let later_keys = leases.later_than(lease).flat_map(|(_, keys)| keys);
        Reverse(later_keys.map(|later| likeness(key, later)).max())
    });
    let mut taken = BTreeSet::new();
    let mut replaced = BTreeSet::new();
    for (id, lease, _) in lost {
        // The oldest free lease leaves the most choice to the others.
        if !replaced.contains(&id) && leases.later_than(lease).any(|(later, _)| taken.insert(later))
        {
            replaced.insert(id);
        }
    }
    replaced
}

/// Whether two keys are equal, and the length of their common prefix.
fn likeness(one: &[u8], other: &[u8]) -> (bool, usize) {
    (one == other, one.iter().zip(other).take_while(|(one, other)| one == other).count())
}
