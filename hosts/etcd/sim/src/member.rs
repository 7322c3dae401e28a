//! The program of a simulated member.

use std::convert::Infallible;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, Response};
use lessor::backend::Backend;
use lessor_etcd::proto::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, CompactionRequest,
};
use lessor_etcd::{KeyStore, Node, Replica, Settings};
use lessor_server::embedded::{self, Handler, Interceptor, Member, Options};
use lessor_sim::server::{Caller, Machine, MachineProgram, ServerSeat};
use tonic::body::Body;

use crate::etcd::{Connection, Etcd};
use crate::rpc_log::{Side, observed};
use crate::{channel, grpc};

pub(crate) fn open(store: Box<dyn Backend>) -> (Box<dyn Backend>, MachineProgram) {
    let replica = Replica::new();
    let store = KeyStore::new(store, replica.clone()).deferring();
    (Box::new(store), Box::new(|seat, machine| Box::pin(run(seat, machine, replica))))
}

async fn run(seat: ServerSeat, machine: Machine, replica: Replica) {
    let ServerSeat { member: id, handle, group, mut connections, stop, compact } = seat;
    let operator = Node::new(handle.clone(), replica.clone(), Settings::default());
    let etcd = Etcd::start(machine, operator.clone(), group.clone());
    tokio::spawn(async move {
        loop {
            compact.notified().await;
            let revision = operator.header().unwrap_or_default().revision;
            // Another member may have been first, or there is no leader.
            let _ = operator.compact(CompactionRequest { revision, ..Default::default() }).await;
        }
    });
    let connections = stream::poll_fn(|cx| connections.poll_recv(cx)).map(|(stream, caller)| {
        let (stream, connection) = etcd.accept(stream, caller.clone());
        (stream, Some(interceptor(format!("member-{id}"), caller, connection)))
    });
    let member = Member { id, client_url: channel::url(id), handle, group, replica };
    // The simulator reports how the engine has ended.
    let _ = embedded::run(Options::for_member(member), connections, |_| {}, stop.notified()).await;
}

/// Reports the calls of a client that cannot do so itself.
fn interceptor(member: String, caller: Caller, connection: Connection) -> Interceptor {
    Arc::new(move |request, handler| {
        if caller.is_observed() {
            return route(&connection, request, &handler);
        }
        let (member, caller, connection) = (member.clone(), caller.clone(), connection.clone());
        Box::pin(async move {
            let observer =
                Arc::new(move |it: &lessor_sim::server::Observation<'_>| caller.observe(it));
            let serve = |request| route(&connection, request, &handler).map(Ok::<_, Infallible>);
            let Ok(response) = observed(observer, &member, Side::Server, request, serve).await;
            response
        })
    })
}

fn route(
    connection: &Connection,
    request: Request<Body>,
    handler: &Handler,
) -> BoxFuture<'static, Response<Body>> {
    if request.uri().path() != "/etcdserverpb.Auth/Authenticate" {
        return connection.route(request, handler);
    }
    // The server has no users, and ignores tokens.
    let authenticate = |_: AuthenticateRequest| async {
        Ok(AuthenticateResponse { header: Some(Default::default()), token: "simulated".into() })
    };
    grpc::serve_unary(request, authenticate).boxed()
}
