//! Output as data: what the host must do after a call, in order.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::{Checkpoint, Error, HostCommand, Item, LeaseId, LeaseRecord, Ticket, Ttl};

/// Something that the host must do.
///
/// All effects that [`poll_effect`](crate::Lessor::poll_effect) returns between two calls belong together. The
/// [writes](Effect::Write), [range deletes](Effect::RangeDelete) and [host commands](Effect::Host) among them go into
/// one backend transaction, in this order. Responses are sent after it is durable.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Effect {
    /// These leases have expired and wait for their revoke: propose a [`Command::Revoke`](crate::Command::Revoke) for
    /// each. A lease that is not revoked within [`Config::retry_interval`](crate::Config::retry_interval) is emitted
    /// again (etcd: `ExpiredLeasesC`).
    Expired(ExpiredBatch),
    /// Delete the keys of a lease that was revoked (etcd: `RangeDeleter`).
    RangeDelete(RangeDelete),
    /// Change the stored leases.
    Write(Write),
    /// Propose a [`Command::Checkpoint`](crate::Command::Checkpoint) (etcd: `Checkpointer`).
    Checkpoint(Vec<Checkpoint>),
    /// Answer a renew: with the TTL that counts from the request, or with a rejection.
    Renewed {
        /// The ticket given to [`renew`](crate::Lessor::renew). Each comes back exactly once.
        ticket: Ticket,
        /// The promised TTL, or the rejection.
        result: Result<Ttl, Error>,
    },
    /// Execute a host command, in the same transaction.
    Host(Box<HostCommand>),
}

/// Expired leases, ordered by expiry, then by ID. Never empty.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub struct ExpiredBatch {
    /// The lease IDs: at most half of [`Config::revoke_rate`](crate::Config::revoke_rate), or one at a rate of 1.
    pub leases: Vec<LeaseId>,
}

/// The deletion of all items of one lease.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RangeDelete {
    /// The lease that was revoked.
    pub lease: LeaseId,
    /// Its items in ascending order of their keys, the same on every member. Never empty.
    pub items: Vec<Item>,
}

/// One change to the lease store.
///
/// Every write states the new value instead of a difference, so writes are idempotent.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Write {
    /// Store this record under its ID.
    PutLease(LeaseRecord),
    /// Remove the record of this lease.
    DeleteLease(LeaseId),
    /// Store that the lease holds the item.
    PutItem(Item, LeaseId),
    /// Remove the item. The host's state under its key stays.
    DeleteItem(Item),
}
