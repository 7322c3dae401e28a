//! The program of a simulated member.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::{Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use lessor::backend::Backend;
use lessor_etcd::proto::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, CompactionRequest,
};
use lessor_etcd::{KeyStore, Node, Replica, Settings};
use lessor_server::internal::embedded::{self, Handler, Interceptor, Member, Options};
use lessor_sim::internal::server::{Caller, Machine, MachineProgram, Observation, ServerSeat};
use tonic::body::Body;

use crate::etcd::{Connection, Etcd};
use crate::monitor::EtcdMonitor;
use crate::{channel, grpc, monitor};

pub(crate) fn open(store: Box<dyn Backend>) -> (Box<dyn Backend>, MachineProgram) {
    let replica = Replica::new();
    let store = KeyStore::new(store, replica.clone()).deferring();
    (Box::new(store), Box::new(|seat, machine| Box::pin(run(seat, machine, replica))))
}

async fn run(seat: ServerSeat, machine: Machine, replica: Replica) {
    let ServerSeat { member: id, handle, group, mut connections, stop, compact } = seat;
    let operator = Node::new(handle.clone(), replica.clone(), Settings::default());
    tokio::spawn(monitor::follow_writes(machine.clone(), operator.clone()));
    let monitor = EtcdMonitor::of(&machine);
    let etcd = Etcd::start(machine, operator.clone(), group.clone());
    tokio::spawn(async move {
        loop {
            compact.notified().await;
            let revision = operator.header().unwrap_or_default().revision;
            // Another member may have compacted first, or there may be no leader.
            let _ = operator.compact(CompactionRequest { revision, ..Default::default() }).await;
        }
    });
    let connections = stream::poll_fn(|cx| connections.poll_recv(cx)).map(|(stream, caller)| {
        let (stream, connection) = etcd.accept(stream, caller.clone());
        (stream, Some(interceptor(caller, connection, monitor.clone())))
    });
    let member = Member { id, client_url: channel::url(id), handle, group, replica };
    // The simulator reports how the engine has ended.
    let _ = embedded::run(Options::for_member(member), connections, |_| {}, stop.notified()).await;
}

/// Tells the simulator when a response is in flight, for the faults that wait for one, and slows busy loops.
fn interceptor(
    caller: Caller,
    connection: Connection,
    monitor: Option<Arc<EtcdMonitor>>,
) -> Interceptor {
    Arc::new(move |request, handler| {
        let caller = caller.clone();
        let method = grpc::method_name(request.uri().path()).to_owned();
        let request = match monitor.clone() {
            Some(monitor) => {
                request.map(|body| slowed(body, monitor, caller.clone(), method.clone()))
            }
            None => request,
        };
        let observe = move |body: Body| {
            Body::new(body.map_frame(move |frame| {
                if frame.is_data() {
                    caller.observe(&Observation::Response(&method));
                }
                frame
            }))
        };
        route(&connection, request, &handler).map(|response| response.map(observe)).boxed()
    })
}

fn slowed(body: Body, monitor: Arc<EtcdMonitor>, caller: Caller, method: String) -> Body {
    let slow = move |frame: Result<Frame<Bytes>, _>| {
        let bytes = frame.as_ref().ok().and_then(Frame::data_ref);
        let delay = bytes.map(|bytes| monitor.delay(&caller, &method, bytes));
        async move {
            if let Some(delay) = delay.filter(|it| !it.is_zero()) {
                tokio::time::sleep(delay).await;
            }
            frame
        }
    };
    Body::new(StreamBody::new(BodyStream::new(body).then(slow)))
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
