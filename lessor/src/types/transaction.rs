//! A member's changes that its backend makes durable atomically.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::{Digest, HostCommand, LogIndex, RangeDelete, Write};

/// One atomic, durable step of a store: from the state at `after` to the state at `applied`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Transaction {
    /// The store's applied index before this transaction. A store at a different index rejects the transaction.
    pub after: LogIndex,
    /// The store's applied index after this transaction.
    pub applied: LogIndex,
    /// The digest of the resulting state, to detect corruption.
    pub digest: Digest,
    /// Whether everything stored is removed first. Then the changes are a snapshot.
    pub reset: bool,
    /// The changes, in order.
    pub changes: Vec<Change>,
}

/// One change of a [`Transaction`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Change {
    /// A change of the lease store.
    Write(Write),
    /// The deletion of the items of a revoked lease: of their rows in the lease store, and of everything
    /// that the host keeps under their keys.
    RangeDelete(RangeDelete),
    /// A host command, to be executed on what the host keeps, and its log index. Indexes rise, and no two commands
    /// share one.
    Host(LogIndex, Box<HostCommand>),
    /// The host state from a peer's snapshot, in a transaction that [resets](Transaction::reset).
    HostState(Vec<u8>),
}
