//! What a host commits.

use alloc::vec::Vec;

use super::{FORMAT, FORMAT_KEY, HEADER_KEY, encode, seal};
use crate::{Item, LeaseId, Snapshot, Write};

/// What a host commits in one transaction with its own changes, before it responds.
///
/// A durable host stores the [`rows`](Self::rows). [`header`](Self::header) and
/// [`writes`](Self::writes) are the same data before its encoding.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[must_use = "the host must commit its changes"]
pub struct Changes {
    /// The leases that have ended, by expiry or by a revoke, in that order of events. It is empty
    /// for an `EpochLessor`, whose `apply` returns their keys.
    pub ended: Vec<Ended>,
    /// A value of at most 43 bytes that replaces the stored one. It can change although nothing
    /// else does. [`Standalone`](crate::Standalone) leaves it empty if nothing has changed.
    pub header: Vec<u8>,
    /// The changed leases and items, in order. A lease that ends gets a [`Write::DeleteItem`] for
    /// each of its items.
    pub writes: Vec<Write>,
    /// Whether the store has no rows yet.
    pub(crate) is_first: bool,
}

/// A lease that has ended. The host deletes or frees the data of its items.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Ended {
    /// Its ID. If clients choose their IDs, a later grant may have taken it again.
    pub id: LeaseId,
    /// Its items, in the order of their keys. An item is left out if the host has since attached
    /// it, or detached it from any lease, because its data is then newer than this lease.
    pub items: Vec<Item>,
}

impl Changes {
    /// The key of every row begins with this, so the rows can share a table with the host's own.
    pub const PREFIX: &[u8] = b"lessor/";

    pub(crate) const NONE: Self =
        Self { ended: Vec::new(), header: Vec::new(), writes: Vec::new(), is_first: false };

    /// Whether there is nothing to commit, as after most renews and reads.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.ended.is_empty() && self.header.is_empty() && self.writes.is_empty()
    }

    /// Each key with its new value, or with `None` to delete it. Apply them in this order.
    ///
    /// Both are opaque bytes, and neither is empty. A key has at most 21 bytes, or 12 more than its
    /// item, and a value has at most 51.
    #[inline]
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)> {
        let format = self.is_first.then(|| (FORMAT_KEY.into(), Some([FORMAT].into())));
        let header =
            (!self.header.is_empty()).then(|| (HEADER_KEY.into(), Some(seal(&self.header))));
        self.writes.iter().map(encode).chain(format).chain(header)
    }
}

impl Snapshot {
    /// The writes that store this state.
    pub(crate) fn into_writes(self) -> impl Iterator<Item = Write> {
        let items = self.items.into_iter().map(|(item, id)| Write::PutItem(item, id));
        self.leases.into_iter().map(Write::PutLease).chain(items)
    }
}
