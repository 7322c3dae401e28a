//! The rows of a durable store.

use alloc::vec::Vec;

use crate::{Effect, Snapshot, Write};

/// What a durable store commits in one transaction, with its keys and its applied index.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Changes {
    /// A value of at most 43 bytes that replaces the stored one. It can change although no row does.
    pub header: Vec<u8>,
    /// The changed rows, in order. A lease that ends gets a [`Write::DeleteItem`] for each of its keys.
    pub writes: Vec<Write>,
}

/// Adds the writes of one of the core's effects.
pub(super) fn record(effect: &Effect, writes: &mut Vec<Write>) {
    match effect {
        Effect::Write(write) => writes.push(write.clone()),
        Effect::RangeDelete(delete) => {
            writes.extend(delete.items.iter().cloned().map(Write::DeleteItem));
        }
        Effect::Expired(_) | Effect::Checkpoint(_) | Effect::Renewed { .. } | Effect::Host(_) => {}
    }
}

/// The writes that replace the rows of one state by those of another.
pub(super) fn replace(old: Snapshot, new: Snapshot) -> impl Iterator<Item = Write> {
    let items = old.items.into_iter().map(|(item, _)| Write::DeleteItem(item));
    items
        .chain(old.leases.into_iter().map(|lease| Write::DeleteLease(lease.id)))
        .chain(new.leases.into_iter().map(Write::PutLease))
        .chain(new.items.into_iter().map(|(item, id)| Write::PutItem(item, id)))
}
