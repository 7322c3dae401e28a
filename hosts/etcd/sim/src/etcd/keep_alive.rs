//! A leader whose disk hangs serves no renew, although the others elect a new one and expire leases.

use std::future::ready;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{Request, Response};
use lessor_etcd::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tonic::body::Body;
use tonic::{Status, Streaming};

use super::Connection;
use crate::grpc::{Server, serve_stream};

/// How long etcd's leader tries to confirm its leadership.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// Serves a keep-alive stream. As in etcd, its renews run one at a time.
pub(super) async fn serve(
    connection: Connection,
    server: Server,
    request: Request<Body>,
) -> Response<Body> {
    let respond = |requests: Streaming<_>| {
        let connection = connection.clone();
        let server = server.clone();
        async move {
            // Each renew is a call of its own. This idle stream fails whenever the client's stream would, for example
            // without a leader.
            let idle = server
                .stream("Lease/LeaseKeepAlive", stream::pending::<LeaseKeepAliveRequest>())
                .await?;
            let renews = requests.and_then(move |it| renew(connection.clone(), server.clone(), it));
            let until_end = renews.map(Some).chain(stream::iter([None]));
            Ok(stream::select(until_end, idle.map(Some)).scan((), |(), response| ready(response)))
        }
    };
    serve_stream(request, respond).await
}

async fn renew(
    connection: Connection,
    server: Server,
    request: LeaseKeepAliveRequest,
) -> Result<LeaseKeepAliveResponse, Status> {
    let etcd = &connection.etcd;
    let hang = connection.etcd.machine.disk_hang();
    if !hang.is_zero() && etcd.believes_it_leads.load(Ordering::Relaxed) {
        connection.note("a leader whose fsync hangs holds a renew for 7 s, and then fails it");
        tokio::time::sleep(hang.min(REQUEST_TIMEOUT)).await;
        if hang > REQUEST_TIMEOUT {
            return Err(Status::unknown("not a primary lessor"));
        }
    }
    server.call("Lease/LeaseKeepAlive", request).await
}
