//! Input as data: the commands of the host's log, and all other calls.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use crate::{Instant, Item, LeaseId, Ticket, Ttl};

/// A change that every member applies, in the order of the log.
///
/// A command means the same on every member: nothing in it depends on a clock, a role or a configuration. In particular
/// the TTL of a grant is final. The host raises it to [`Config::min_ttl`](crate::Config::min_ttl) when it *proposes*
/// the grant.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Command {
    /// Creates a lease.
    Grant {
        /// The ID, which must be free.
        id: LeaseId,
        /// Its TTL, at most [`Ttl::MAX`].
        ttl: Ttl,
    },
    /// Removes a lease, and deletes all items attached to it.
    Revoke {
        /// The lease.
        id: LeaseId,
    },
    /// Attaches items to a lease; an item that another lease holds moves.
    Attach {
        /// The lease.
        id: LeaseId,
        /// The items, in any order.
        items: Vec<Item>,
    },
    /// Detaches items from a lease. Items that it does not hold are ignored.
    Detach {
        /// The lease.
        id: LeaseId,
        /// The items, in any order.
        items: Vec<Item>,
    },
    /// Attaches items to a lease if no other lease holds any of them. Otherwise nothing changes.
    Claim {
        /// The lease. Items that it holds already stay with it.
        id: LeaseId,
        /// The items, in any order.
        items: Vec<Item>,
    },
    /// Records how much of its TTL each lease had left. Unknown leases are ignored.
    Checkpoint {
        /// The checkpoints. The core proposes at most [`Checkpoint::MAX_BATCH`] per batch.
        checkpoints: Vec<Checkpoint>,
    },
    /// Executes a host command.
    Host(Box<HostCommand>),
}

/// A command that the host defines, such as "put this key under that lease".
///
/// It is ordered in the log with all other commands. The host's state changes in the same transaction as the leases and
/// items ([`Change::Host`](crate::Change::Host)), so a crash preserves both changes or neither.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct HostCommand {
    /// The lease to attach the items to. If it does not exist, the whole command is rejected. With `None` the items are
    /// detached from their leases.
    pub lease: Option<LeaseId>,
    /// The keys that the command writes or deletes, in any order. An item that another lease holds moves.
    pub items: Vec<Item>,
    /// The operation to perform on those keys. It is opaque to the engine; only the host decodes it.
    pub payload: Vec<u8>,
}

/// The remaining time of one lease.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Checkpoint {
    /// The lease.
    pub id: LeaseId,
    /// The time left, rounded up. `None` means the full TTL, which a renew asks for (a checkpoint *reset*).
    pub remaining: Option<Ttl>,
}

impl Command {
    /// Returns the lease that this command grants or revokes.
    pub(crate) fn decides_on(&self) -> Option<LeaseId> {
        match self {
            Self::Grant { id, .. } | Self::Revoke { id } => Some(*id),
            Self::Attach { .. }
            | Self::Detach { .. }
            | Self::Claim { .. }
            | Self::Checkpoint { .. }
            | Self::Host(_) => None,
        }
    }
}

impl Checkpoint {
    /// The most checkpoints that the core proposes per batch (etcd: `maxLeaseCheckpointBatchSize`).
    pub const MAX_BATCH: usize = 1_000;
}

/// Every way to change a [`Lessor`](crate::Lessor), as data, to record and to replay.
///
/// Pass an input to [`Lessor::handle_input`](crate::Lessor::handle_input). Each variant stands for the method that it
/// links to.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Input {
    /// [`Lessor::apply`](crate::Lessor::apply)
    Apply(Command),
    /// [`Lessor::renew`](crate::Lessor::renew)
    Renew {
        /// The ticket that the response will carry.
        ticket: Ticket,
        /// The lease.
        id: LeaseId,
    },
    /// [`Lessor::renew_received_at`](crate::Lessor::renew_received_at)
    RenewAsked {
        /// When the request arrived.
        asked: Instant,
        /// The ticket that the response will carry.
        ticket: Ticket,
        /// The lease.
        id: LeaseId,
    },
    /// [`Lessor::forget_renew`](crate::Lessor::forget_renew)
    ForgetRenew {
        /// The renew that must not be answered.
        ticket: Ticket,
        /// The lease.
        id: LeaseId,
    },
    /// [`Lessor::promote`](crate::Lessor::promote)
    Promote {
        /// The time added to every lease.
        extend: Duration,
    },
    /// [`Lessor::demote`](crate::Lessor::demote)
    Demote,
    /// [`Lessor::hold_expired`](crate::Lessor::hold_expired)
    HoldExpired(bool),
    /// [`Lessor::handle_timeout`](crate::Lessor::handle_timeout)
    Timeout,
}
