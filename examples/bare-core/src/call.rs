//! The clients' requests, and what both hosts do with them alike.

use lessor::driver::{CallError, Runtime as _};
use lessor::{Error, Instant, LeaseStatus, Lessor, Request, RequestError, Response, TimeToLive};
use lessor_sim::host::Seat;
use tokio::sync::{mpsc, oneshot};

/// A client's request. If it is dropped, the client learns that its outcome is unknown.
pub(crate) struct Call {
    pub(crate) request: Request,
    /// When the request entered the inbox.
    pub(crate) arrived: Instant,
    reply: oneshot::Sender<Result<Response, RequestError>>,
}

impl Call {
    pub(crate) fn respond(self, result: Result<Response, Error>) {
        // The client may have given up.
        let _ = self.reply.send(result.map_err(Into::into));
    }

    pub(crate) fn fail(self, error: RequestError) {
        let _ = self.reply.send(Err(error));
    }
}

/// Starts to serve requests, and returns their inbox.
pub(crate) fn serve(seat: &Seat) -> mpsc::UnboundedReceiver<Call> {
    let (sender, inbox) = mpsc::unbounded_channel();
    let clock = seat.runtime();
    seat.serve_with(move |request| {
        let (reply, response) = oneshot::channel();
        let _ = sender.send(Call { request, arrived: clock.now(), reply });
        async { response.await.unwrap_or(Err(RequestError::Unknown)).map_err(CallError::Request) }
    });
    inbox
}

pub(crate) fn has_empty_item(request: &Request) -> bool {
    let (Request::Attach { items, .. } | Request::Claim { items, .. }) = request else {
        return false;
    };
    items.iter().any(|item| item.key().is_empty())
}

/// Serves a request that changes nothing.
pub(crate) fn read(lessor: &Lessor, now: Instant, request: &Request) -> Response {
    let time_to_live = |id| {
        let lease = lessor.lookup(id)?;
        let remaining = lessor.remaining(now, id)?;
        Some(TimeToLive { record: lease.record, remaining, items: lease.items })
    };
    match *request {
        Request::TimeToLive { id } => Response::TimeToLive(time_to_live(id)),
        Request::Lookup { id } => Response::Lookup(time_to_live(id).map(|it| {
            let items = lessor.items(id).cloned().collect();
            LeaseStatus { record: it.record, remaining: it.remaining, items }
        })),
        Request::Items { id, ref after, limit } => {
            let page = lessor.items_after(id, after.as_ref()).take(limit).cloned();
            Response::Items(lessor.lookup(id).map(|_| page.collect()))
        }
        Request::Leases { order, after, limit } => {
            Response::Leases(lessor.leases(order, after.as_ref(), limit))
        }
        Request::LeaseOf { ref item } => Response::LeaseOf(lessor.lease_of(item)),
        _ => unreachable!("{request} is no read"),
    }
}
