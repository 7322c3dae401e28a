//! The size limits of requests, locks and elections. docs/reference/limits.md lists them with the limits in `Config`.

use std::slice;

use crate::{Item, Request};

/// The maximum length of the name of a lock or an election.
pub(crate) const MAX_NAME_BYTES: usize = 1_024;
/// The maximum length of the value that a candidate announces.
pub(crate) const MAX_VALUE_BYTES: usize = 16 << 10;

/// A request exceeds [the limit](crate::driver::Handle::with_max_request_bytes) of its handle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "request of {size} bytes exceeds the limit of {limit} bytes; split it, or raise `max_request_bytes`"
)]
#[non_exhaustive]
pub struct RequestTooLarge {
    /// The size of the request, in bytes.
    pub size: usize,
    /// The limit, in bytes.
    pub limit: usize,
}

pub(crate) fn check_size(request: &Request, limit: usize) -> Result<(), RequestTooLarge> {
    let keys = |items: &[Item]| items.iter().map(|item| item.key().len() + 1).sum::<usize>();
    let size = match request {
        Request::Attach { items, .. }
        | Request::Detach { items, .. }
        | Request::Claim { items, .. } => keys(items),
        Request::Host(command) => keys(&command.items) + command.payload.len(),
        Request::Items { after, .. } => keys(after.as_slice()),
        Request::LeaseOf { item } => keys(slice::from_ref(item)),
        Request::Grant { .. }
        | Request::GrantOnce { .. }
        | Request::Revoke { .. }
        | Request::Renew { .. }
        | Request::Lookup { .. }
        | Request::TimeToLive { .. }
        | Request::Leases { .. }
        | Request::Promote
        | Request::Demote => 0,
    };
    if size > limit { Err(RequestTooLarge { size, limit }) } else { Ok(()) }
}
