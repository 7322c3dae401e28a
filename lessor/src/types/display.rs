//! Human-readable forms of commands and requests.

use core::fmt::{self, Display};

use crate::{Checkpoint, Command, HostCommand, Item, LeaseOrder, Request};

/// For example: `grant lease 7, ttl 10s`. Long lists show six elements and the total.
impl Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Grant { id, ttl } => write!(f, "grant lease {id}, ttl {ttl}"),
            Self::Revoke { id } => write!(f, "revoke lease {id}"),
            Self::Attach { id, items } => write!(f, "attach {} to lease {id}", keys(items)),
            Self::Detach { id, items } => write!(f, "detach {} from lease {id}", keys(items)),
            Self::Claim { id, items } => write!(f, "claim {} for lease {id}", keys(items)),
            Self::Checkpoint { checkpoints } => {
                write!(f, "checkpoint {}", list(checkpoints, "no leases"))
            }
            Self::Host(command) => command.fmt(f),
        }
    }
}

/// For example: `host command of 20 bytes, a, b under lease 7`.
impl Display for HostCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host command of {} bytes, {} under ", self.payload.len(), keys(&self.items))?;
        match self.lease {
            Some(id) => write!(f, "lease {id}"),
            None => f.write_str("no lease"),
        }
    }
}

/// For example: `lease 7 5s left`, or `lease 7 reset`.
impl Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.remaining {
            Some(left) => write!(f, "lease {} {left} left", self.id),
            None => write!(f, "lease {} reset", self.id),
        }
    }
}

/// For example: `grant a lease, ttl 10s`. Long lists show six elements and the total.
impl Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Grant { id: Some(id), ttl } => write!(f, "grant lease {id}, ttl {ttl}"),
            Self::Grant { id: None, ttl } => write!(f, "grant a lease, ttl {ttl}"),
            Self::GrantOnce { request, ttl } => {
                write!(f, "grant the lease of request {request}, ttl {ttl}")
            }
            Self::Revoke { id } => write!(f, "revoke lease {id}"),
            Self::Renew { id } => write!(f, "renew lease {id}"),
            Self::Attach { id, items } => write!(f, "attach {} to lease {id}", keys(items)),
            Self::Detach { id, items } => write!(f, "detach {} from lease {id}", keys(items)),
            Self::Claim { id, items } => write!(f, "claim {} for lease {id}", keys(items)),
            Self::Host(command) => command.fmt(f),
            Self::Lookup { id } => write!(f, "look up lease {id}"),
            Self::TimeToLive { id } => write!(f, "how long has lease {id}"),
            Self::Items { id, after: None, limit } => write!(f, "list {limit} items of lease {id}"),
            Self::Items { id, after: Some(after), limit } => {
                write!(f, "list {limit} items of lease {id} behind {after}")
            }
            Self::Leases { order: LeaseOrder::Id, limit, .. } => {
                write!(f, "list {limit} leases by id")
            }
            Self::Leases { order: LeaseOrder::Expiry, limit, .. } => {
                write!(f, "list {limit} leases by expiry")
            }
            Self::Leases { order: LeaseOrder::ExpiryUntil(latest), limit, .. } => {
                write!(f, "list {limit} leases that expire by {latest}")
            }
            Self::LeaseOf { item } => write!(f, "who holds {item}"),
            Self::Promote => f.write_str("promote"),
            Self::Demote => f.write_str("demote"),
        }
    }
}

fn keys(items: &[Item]) -> impl Display {
    list(items, "no items")
}

pub(crate) fn list<T: Display>(words: &[T], nothing: &'static str) -> impl Display {
    fmt::from_fn(move |f| {
        if words.is_empty() {
            return f.write_str(nothing);
        }
        for (position, word) in words.iter().take(SHOWN).enumerate() {
            let comma = if position == 0 { "" } else { ", " };
            write!(f, "{comma}{word}")?;
        }
        if words.len() > SHOWN { write!(f, ", … {} in all", words.len()) } else { Ok(()) }
    })
}

/// The maximum number of list elements that are shown.
const SHOWN: usize = 6;
