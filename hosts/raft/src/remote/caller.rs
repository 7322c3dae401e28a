//! The caller of a request or a watch, as the router sees it.

use lessor::driver::{Rejection, RejectionKind};
use lessor::internal::proxy::{CauseSender, Responder, Watcher};
use lessor::{LogIndex, Request, RequestError, Response};

pub(super) enum Caller {
    Request(Request, Responder, CauseSender),
    Watch { watcher: Watcher, has_begun: bool },
}

impl Caller {
    pub(super) fn respond(self, response: Result<Response, RequestError>) {
        let Self::Request(request, responder, _) = self else { return };
        let _ = responder.send(match response {
            // A handle panics at a response of another kind.
            Ok(response) if !fits(&request, &response) => Err(RequestError::Unknown),
            response => response,
        });
    }

    pub(super) fn reject(self, why: Rejection) {
        match self {
            // The caller may have cancelled. The responder must outlive the send.
            Self::Request(_, _responder, cause) => drop(cause.send(why)),
            Self::Watch { watcher, .. } => watcher.fail(why),
        }
    }

    /// Fails a call at its deadline. A refused connection is the error only if the call has had no effect.
    pub(super) fn time_out(self, error: RequestError, why: Rejection) {
        let is_outage = why.kind() == RejectionKind::Unavailable;
        match self {
            Self::Request(_, responder, cause) if is_outage || error == RequestError::Unknown => {
                // The caller may have cancelled.
                let _ = cause.send(why);
                let _ = responder.send(Err(error));
            }
            caller @ (Self::Request(..) | Self::Watch { .. }) => caller.reject(why),
        }
    }

    pub(super) fn has_begun(&self) -> bool {
        matches!(self, Self::Watch { has_begun: true, .. })
    }

    /// Whether this is a watch that waits for an index that the client has seen.
    pub(super) fn is_resuming(&self) -> bool {
        matches!(self, Self::Watch { watcher, has_begun: false } if watcher.min_index > LogIndex(0))
    }

    pub(super) fn queue(&self) -> usize {
        match self {
            Self::Request(Request::Renew { .. }, ..) => 0,
            Self::Request(..) => 1,
            Self::Watch { .. } => 2,
        }
    }

    pub(super) fn is_write(&self) -> bool {
        matches!(self, Self::Request(request, ..) if is_write(request))
    }
}

/// Whether a retry could have an effect of its own. A renew is safe to retry, because its TTL counts from the first
/// attempt.
fn is_write(request: &Request) -> bool {
    use Request::{Items, LeaseOf, Leases, Lookup, Renew, TimeToLive};
    !matches!(
        request,
        Renew { .. }
            | Lookup { .. }
            | TimeToLive { .. }
            | Items { .. }
            | Leases { .. }
            | LeaseOf { .. }
    )
}

fn fits(request: &Request, response: &Response) -> bool {
    match request {
        Request::Grant { .. } | Request::GrantOnce { .. } => {
            matches!(response, Response::Granted { .. })
        }
        Request::Revoke { .. }
        | Request::Attach { .. }
        | Request::Detach { .. }
        | Request::Claim { .. } => {
            matches!(response, Response::Applied { .. })
        }
        Request::Renew { .. } => matches!(response, Response::Renewed { .. }),
        Request::Lookup { .. } => matches!(response, Response::Lookup(_)),
        Request::TimeToLive { .. } => matches!(response, Response::TimeToLive(_)),
        Request::Items { .. } => matches!(response, Response::Items(_)),
        Request::Leases { .. } => matches!(response, Response::Leases(_)),
        Request::LeaseOf { .. } => matches!(response, Response::LeaseOf(_)),
        Request::Promote | Request::Demote => matches!(response, Response::Done),
        Request::Host(_) => matches!(response, Response::Host { .. }),
    }
}
