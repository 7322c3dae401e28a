//! How etcd fails a call at a member without a leader. It reports "no leader" only for keep-alives and lease
//! lookups, and to a call that requires a leader.

use std::future::ready;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, TryFutureExt as _};
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::TxnRequest;
use lessor_etcd::proto::etcdserverpb::request_op::Request::RequestRange;
use tonic::Status;
use tonic::body::Body;

use super::{Connection, has_no_leader};
use crate::describe;
use crate::grpc::{method_name, take_message};

type Responding = BoxFuture<'static, Response<Body>>;

/// Translates the "no leader" error of a call into etcd's. `serve` gives the server's own response.
pub(super) fn serve(
    connection: Connection,
    request: Request<Body>,
    serve: impl FnOnce(Request<Body>) -> Responding + Send + 'static,
) -> Responding {
    match method_name(request.uri().path()) {
        "Range" | "Leader" => translate(connection, serve(request), Access::Read),
        "Put" | "DeleteRange" | "Compact" | "LeaseGrant" | "LeaseRevoke" | "Lock" | "Unlock"
        | "Campaign" | "Proclaim" | "Resign" => {
            translate(connection, serve(request), Access::Write)
        }
        "Txn" => inspect_txn(request)
            .map_ok(|(request, access)| translate(connection, serve(request), access))
            .unwrap_or_else(|status| ready(status.into_http()).boxed())
            .flatten()
            .boxed(),
        "Observe" => serve(request)
            .map(|response| response.map(|body| end_quietly(connection, body)))
            .boxed(),
        _ => serve(request),
    }
}

/// Refuses a call that requires a leader. The server itself would first wait for one.
pub(super) fn refuse(connection: &Connection) -> Responding {
    connection.note("a call that requires a leader fails at once without one");
    ready(Status::unavailable(Error::NoLeader.to_string()).into_http()).boxed()
}

#[derive(Clone, Copy)]
enum Access {
    Read,
    Write,
}

async fn inspect_txn(request: Request<Body>) -> Result<(Request<Body>, Access), Status> {
    let (head, body) = request.into_parts();
    let bytes = body.collect().await?.to_bytes();
    let (_, message) = take_message(&mut bytes.clone().into()).unwrap_or_default();
    let TxnRequest { success, failure, .. } = describe::decode(&message);
    let only_reads =
        success.iter().chain(&failure).all(|it| matches!(it.request, Some(RequestRange(_))));
    Ok((
        Request::from_parts(head, Body::new(Full::new(bytes))),
        if only_reads { Access::Read } else { Access::Write },
    ))
}

fn translate(connection: Connection, response: Responding, access: Access) -> Responding {
    let translate = move |response: Response<Body>| match access {
        _ if !has_no_leader(response.headers()) => response,
        Access::Read => Status::unavailable(Error::Timeout.to_string()).into_http(),
        Access::Write => {
            connection.note("a write without a leader fails with `DeadlineExceeded`");
            Status::deadline_exceeded("context deadline exceeded").into_http()
        }
    };
    response.map(translate).boxed()
}

fn end_quietly(connection: Connection, responses: Body) -> Body {
    Body::new(responses.map_frame(move |mut frame| {
        if let Some(trailers) = frame.trailers_mut().filter(|it| has_no_leader(it)) {
            connection.note("an Observe without a leader ends without an error");
            trailers.clear();
            Status::ok("").add_header(trailers).expect("it has no text");
        }
        frame
    }))
}
