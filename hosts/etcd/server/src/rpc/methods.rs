//! The methods that are served.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _, stream};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use lessor_etcd::proto::etcdserverpb::{AlarmRequest, StatusRequest};
use prost::Message;
use tokio::sync::oneshot;
use tonic::Status;

use super::{
    MAX_MESSAGE_BYTES, MAX_STREAMED_BYTES, READ_TIMEOUT, Requests, Responses, status, unimplemented,
};
use crate::admission::Class::{self, KeepAlive, Release, Request, Waiting};
use crate::service::Service;

/// Renews of one stream that are in flight together. They share a ReadIndex round.
const PIPELINED_RENEWS: usize = 1_024;

pub(super) struct Method {
    /// `/<package>.<service>/<method>`
    pub(super) path: &'static str,
    /// Below `/v3/`.
    pub(super) json_paths: &'static [&'static str],
    pub(super) class: Class,
    pub(super) has_request_stream: bool,
    pub(super) call: Handler,
}

type Handler = fn(Arc<Service>, Requests) -> Running;
type Running = BoxFuture<'static, Result<Responses, Status>>;

macro_rules! node {
    ($method:ident) => {
        |service, requests| {
            async move { respond(service.node.$method(single(requests).await?).await) }.boxed()
        }
    };
}

pub(super) static METHODS: &[Method] = &[
    method("/etcdserverpb.KV/Range", &["kv/range"], Request, node!(range)),
    method("/etcdserverpb.KV/Put", &["kv/put"], Request, node!(put)),
    method("/etcdserverpb.KV/DeleteRange", &["kv/deleterange"], Release, node!(delete_range)),
    method("/etcdserverpb.KV/Txn", &["kv/txn"], Request, node!(txn)),
    method("/etcdserverpb.KV/Compact", &["kv/compaction"], Release, node!(compact)),
    Method {
        has_request_stream: true,
        ..method("/etcdserverpb.Watch/Watch", &["watch"], Waiting, watch)
    },
    method("/etcdserverpb.Lease/LeaseGrant", &["lease/grant"], Request, node!(grant)),
    method(
        "/etcdserverpb.Lease/LeaseRevoke",
        &["lease/revoke", "kv/lease/revoke"],
        Release,
        node!(revoke),
    ),
    Method {
        has_request_stream: true,
        ..method("/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"], KeepAlive, keep_alive)
    },
    method(
        "/etcdserverpb.Lease/LeaseTimeToLive",
        &["lease/timetolive", "kv/lease/timetolive"],
        Request,
        node!(time_to_live),
    ),
    method(
        "/etcdserverpb.Lease/LeaseLeases",
        &["lease/leases", "kv/lease/leases"],
        Request,
        node!(leases),
    ),
    method(
        "/etcdserverpb.Cluster/MemberList",
        &["cluster/member/list"],
        Request,
        node!(member_list),
    ),
    method("/etcdserverpb.Maintenance/Status", &["maintenance/status"], Request, report_status),
    method("/etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"], Request, alarm),
    method("/v3lockpb.Lock/Lock", &["lock/lock"], Waiting, node!(lock)),
    method("/v3lockpb.Lock/Unlock", &["lock/unlock"], Release, node!(unlock)),
    method("/v3electionpb.Election/Campaign", &["election/campaign"], Waiting, node!(campaign)),
    method("/v3electionpb.Election/Proclaim", &["election/proclaim"], Request, node!(proclaim)),
    method("/v3electionpb.Election/Leader", &["election/leader"], Request, node!(leader)),
    method("/v3electionpb.Election/Observe", &["election/observe"], Waiting, observe),
    method("/v3electionpb.Election/Resign", &["election/resign"], Release, node!(resign)),
];

impl Method {
    pub(super) fn max_message_bytes(&self) -> usize {
        if self.has_request_stream { MAX_STREAMED_BYTES } else { MAX_MESSAGE_BYTES }
    }
}

const fn method(
    path: &'static str,
    json_paths: &'static [&'static str],
    class: Class,
    call: Handler,
) -> Method {
    Method { path, json_paths, class, has_request_stream: false, call }
}

fn watch(service: Arc<Service>, requests: Requests) -> Running {
    async move {
        // A bad request ends the call; the end of the requests does not.
        let (failed, failure) = oneshot::channel();
        let requests =
            requests.map(|request| decode(request?)).scan(Some(failed), |failed, request| {
                ready(
                    request.map_err(|status| failed.take().map(|failed| failed.send(status))).ok(),
                )
            });
        let failure = async move {
            let Ok(status) = failure.await else { return std::future::pending().await };
            status
        };
        Ok(super::until(encode(service.node.watch(requests)), failure))
    }
    .boxed()
}

fn keep_alive(service: Arc<Service>, requests: Requests) -> Running {
    let renews = requests.map_ok(move |request| {
        let node = service.node.clone();
        async move { Ok(node.keep_alive(decode(request)?).await.map_err(status)?.encode_to_vec()) }
    });
    ready(Ok(renews.try_buffered(PIPELINED_RENEWS).boxed())).boxed()
}

fn observe(service: Arc<Service>, requests: Requests) -> Running {
    async move { Ok(encode(service.node.observe(&single(requests).await?))) }.boxed()
}

fn report_status(service: Arc<Service>, requests: Requests) -> Running {
    async move {
        let StatusRequest {} = single(requests).await?;
        respond(service.report_status().await)
    }
    .boxed()
}

fn alarm(service: Arc<Service>, requests: Requests) -> Running {
    async move {
        if single::<AlarmRequest>(requests).await?.action != i32::from(AlarmAction::Get) {
            return Err(unimplemented("changes of alarms, which end by themselves"));
        }
        respond(service.report_alarms().await)
    }
    .boxed()
}

async fn single<T: Message + Default>(mut requests: Requests) -> Result<T, Status> {
    match tokio::time::timeout(READ_TIMEOUT, requests.next()).await {
        Ok(Some(request)) => decode(request?),
        Ok(None) => Err(Status::invalid_argument("the request has no message")),
        Err(_) => Err(Status::deadline_exceeded(format!(
            "the request did not arrive within {READ_TIMEOUT:?}"
        ))),
    }
}

fn decode<T: Message + Default>(request: Bytes) -> Result<T, Status> {
    T::decode(request).map_err(|error| Status::invalid_argument(error.to_string()))
}

fn respond(response: Result<impl Message, Error>) -> Result<Responses, Status> {
    Ok(stream::iter([Ok(response.map_err(status)?.encode_to_vec())]).boxed())
}

fn encode<T: Message>(
    responses: impl Stream<Item = Result<T, Error>> + Send + 'static,
) -> Responses {
    responses.map(|response| Ok(response.map_err(status)?.encode_to_vec())).boxed()
}
