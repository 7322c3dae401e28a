//! Requests to a member, and its responses.

use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::{
    Error, HostCommand, Item, Lease, LeaseId, LeaseOrder, LeaseRecord, LogIndex, MemberId,
    RequestId, Ttl,
};

/// A request to a member.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Request {
    /// Create a lease.
    Grant {
        /// Its ID. The member picks one if it is `None`.
        id: Option<LeaseId>,
        /// Its TTL, raised to [`Config::min_ttl`](crate::Config::min_ttl).
        ttl: Ttl,
    },
    /// Create the lease of a request ID, or find it if it exists, so that retrying is safe. If that lease has ended
    /// meanwhile, a new one with the same ID is granted.
    GrantOnce {
        /// Determines the ID ([`RequestId::lease`]).
        request: RequestId,
        /// Its TTL, raised to [`Config::min_ttl`](crate::Config::min_ttl). A lease that exists keeps its own.
        ttl: Ttl,
    },
    /// Remove a lease and all its items.
    Revoke {
        /// The lease.
        id: LeaseId,
    },
    /// Extend a lease to its full TTL, counted from now.
    Renew {
        /// The lease.
        id: LeaseId,
    },
    /// Attach items to a lease; an item that another lease holds moves.
    Attach {
        /// The lease.
        id: LeaseId,
        /// The items.
        items: Vec<Item>,
    },
    /// Detach items from a lease.
    Detach {
        /// The lease.
        id: LeaseId,
        /// The items.
        items: Vec<Item>,
    },
    /// Attach items to a lease if no other lease holds any of them.
    Claim {
        /// The lease.
        id: LeaseId,
        /// The items.
        items: Vec<Item>,
    },
    /// Read one lease with its remaining time and *all* its items. This takes time linear in the items, a
    /// tenth of a second for a million. [`TimeToLive`](Self::TimeToLive) and [`Items`](Self::Items) do not.
    Lookup {
        /// The lease.
        id: LeaseId,
    },
    /// Read one lease with its remaining time and the number of its items, in constant time.
    TimeToLive {
        /// The lease.
        id: LeaseId,
    },
    /// Read a page of the items of one lease, in the order of their keys.
    Items {
        /// The lease.
        id: LeaseId,
        /// The last item of the previous page. The lease need not hold it any more.
        after: Option<Item>,
        /// The most items to return.
        limit: usize,
    },
    /// Read a page of leases.
    Leases {
        /// The order.
        order: LeaseOrder,
        /// The last lease of the previous page.
        after: Option<Lease>,
        /// The most leases to return.
        limit: usize,
    },
    /// Read which lease holds an item.
    LeaseOf {
        /// The item.
        item: Item,
    },
    /// Become the primary. A member that is the primary already extends all leases.
    Promote,
    /// Stop being the primary.
    Demote,
    /// Execute a host command.
    Host(HostCommand),
}

impl Request {
    /// Returns the lease that this request refers to, if it names one.
    #[must_use]
    pub fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Grant { id, .. } => *id,
            Self::GrantOnce { request, .. } => Some(request.lease()),
            Self::Revoke { id }
            | Self::Renew { id }
            | Self::Attach { id, .. }
            | Self::Detach { id, .. }
            | Self::Claim { id, .. }
            | Self::Lookup { id }
            | Self::TimeToLive { id }
            | Self::Items { id, .. } => Some(*id),
            Self::Host(command) => command.lease,
            Self::Leases { .. } | Self::LeaseOf { .. } | Self::Promote | Self::Demote => None,
        }
    }

    /// Whether this request is a write, which is proposed to the log as a command.
    #[cfg(feature = "tokio")]
    pub(crate) fn is_change(&self) -> bool {
        match self {
            Self::Grant { .. }
            | Self::GrantOnce { .. }
            | Self::Revoke { .. }
            | Self::Attach { .. }
            | Self::Detach { .. }
            | Self::Claim { .. }
            | Self::Host(_) => true,
            Self::Renew { .. }
            | Self::Lookup { .. }
            | Self::TimeToLive { .. }
            | Self::Items { .. }
            | Self::Leases { .. }
            | Self::LeaseOf { .. }
            | Self::Promote
            | Self::Demote => false,
        }
    }
}

/// A member's response to a request that succeeded.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
pub enum Response {
    /// A lease was granted.
    Granted {
        /// Its ID.
        id: LeaseId,
        /// Its TTL.
        ttl: Ttl,
        /// The log index of the grant. If a [`Request::GrantOnce`] found the lease, an index at which it
        /// existed.
        index: LogIndex,
    },
    /// A change was applied at this log index. Indexes rise, and no two changes share one.
    Applied {
        /// The log index.
        index: LogIndex,
    },
    /// A lease was renewed.
    Renewed {
        /// Its TTL, counted from the request.
        ttl: Ttl,
    },
    /// The promotion or demotion is done.
    Done,
    /// The lease, if it exists.
    Lookup(Option<LeaseStatus>),
    /// The lease without its items, if it exists.
    TimeToLive(Option<TimeToLive>),
    /// The items of the page, if the lease exists.
    Items(Option<Vec<Item>>),
    /// The leases of the page.
    Leases(Vec<Lease>),
    /// The lease that holds the item, if there is one.
    LeaseOf(Option<LeaseId>),
    /// A host command was executed.
    Host {
        /// Its log index, by the rules of [`Applied`](Self::Applied).
        index: LogIndex,
        /// What the host replied. A member leaves it empty, and its driver fills in what the store has returned
        /// for this index.
        reply: Vec<u8>,
    },
}

/// A granted lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Granted {
    /// Its ID.
    pub id: LeaseId,
    /// The lease's TTL: the requested one, raised to [`Config::min_ttl`](crate::Config::min_ttl). A lease that already
    /// existed keeps its own TTL.
    pub ttl: Ttl,
    /// The log index of the grant. If the lease existed already, an index at which it existed.
    pub index: LogIndex,
}

/// One lease with all its items, as the primary knows it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LeaseStatus {
    /// The replicated part.
    pub record: LeaseRecord,
    /// The time until it expires, zero if it has expired and waits for its revoke.
    pub remaining: Duration,
    /// Its items, in the order of their keys.
    pub items: Vec<Item>,
}

/// One lease without its items, as the primary knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct TimeToLive {
    /// The replicated part.
    pub record: LeaseRecord,
    /// The time until it expires, zero if it has expired and waits for its revoke. After a promotion it may be more
    /// than the TTL.
    pub remaining: Duration,
    /// The number of its items.
    pub items: usize,
}

/// Why a request did not succeed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "kebab-case"))]
#[non_exhaustive]
pub enum RequestError {
    /// The lessor rejected the request.
    Refused(Error),
    /// This member is not the primary. Nothing was done.
    NotPrimary {
        /// The member that is probably the primary, if it is known.
        leader: Option<MemberId>,
    },
    /// The request may have been applied, or may still be: leadership was lost, or no response came within
    /// [`Config::request_timeout`](crate::Config::request_timeout). Retrying is safe, except for a grant without an ID,
    /// which may leave an unknown lease until it expires. Use [`Request::GrantOnce`] instead.
    Unknown,
    /// The member was stopped. Nothing was done.
    Stopped,
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(error) => fmt::Display::fmt(error, f),
            Self::NotPrimary { leader: Some(leader) } => {
                write!(f, "not a primary lessor, member {leader} leads")
            }
            Self::NotPrimary { leader: None } => f.write_str("not a primary lessor"),
            Self::Unknown => f.write_str("outcome unknown: the request may have been applied"),
            Self::Stopped => f.write_str("the member was stopped"),
        }
    }
}

impl core::error::Error for RequestError {}

/// A rejection of the core. `NotPrimary` becomes [`RequestError::NotPrimary`] without a leader.
impl From<Error> for RequestError {
    fn from(error: Error) -> Self {
        match error {
            Error::NotPrimary => Self::NotPrimary { leader: None },
            Error::LeaseNotFound
            | Error::LeaseExists
            | Error::TtlTooLarge
            | Error::EmptyItem
            | Error::ItemHeld(_) => Self::Refused(error),
        }
    }
}

/// Returns the error for a request that is invalid in any state, so that no member would propose it.
pub(crate) fn refusal(request: &Request) -> Option<Error> {
    let has_empty = |items: &[Item]| items.iter().any(|item| item.key().is_empty());
    match request {
        Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } => {
            (*ttl > Ttl::MAX).then_some(Error::TtlTooLarge)
        }
        Request::Attach { items, .. } | Request::Claim { items, .. } => {
            has_empty(items).then_some(Error::EmptyItem)
        }
        Request::Host(command) => has_empty(&command.items).then_some(Error::EmptyItem),
        Request::Revoke { .. }
        | Request::Renew { .. }
        | Request::Detach { .. }
        | Request::Lookup { .. }
        | Request::TimeToLive { .. }
        | Request::Items { .. }
        | Request::Leases { .. }
        | Request::LeaseOf { .. }
        | Request::Promote
        | Request::Demote => None,
    }
}
