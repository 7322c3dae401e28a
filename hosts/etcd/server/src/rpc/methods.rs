//! The methods that are served.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::ready;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _, stream};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::request_op::Request as Operation;
use lessor_etcd::proto::etcdserverpb::{
    DeleteRangeRequest, LeaseKeepAliveRequest, PutRequest, TxnRequest,
};
use prost::Message;
use tokio::sync::oneshot;
use tonic::Status;

use super::handler::{Context, Handler, Method, Requests, Responses, Running, Shape, until};
use crate::admission::budget::large_bytes;
use crate::admission::class::Class::{self, Admin, KeepAlive, Release, Request, Waiting};
use crate::knobs;
use crate::status::status;

/// The timeout for receiving the request of a call that has only one.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// A method of the node that changes nothing, so that its response can still be refused.
macro_rules! read {
    ($method:ident) => {
        |context, requests| {
            async move {
                let response = context.engine.node.$method(single(requests).await?).await;
                respond_if_room(&context, &response.map_err(status)?)
            }
            .boxed()
        }
    };
}

/// A method of the node that writes. If its response may be large, room is reserved before it is proposed.
macro_rules! write {
    ($method:ident) => {
        write!($method, |_| false)
    };
    ($method:ident, $returns_keys:expr) => {
        |context, requests| {
            async move {
                let request = single(requests).await?;
                let _room = if $returns_keys(&request) {
                    Some(context.budget.reserve().await?)
                } else {
                    None
                };
                Ok(respond(
                    &context
                        .service
                        .statistics()
                        .proposal(context.engine.node.$method(request))
                        .await
                        .map_err(status)?,
                ))
            }
            .boxed()
        }
    };
}

/// A method of the node that waits in a queue: a lock or a campaign.
macro_rules! wait {
    ($method:ident) => {
        |context, requests| {
            async move {
                Ok(respond(
                    &context.engine.node.$method(single(requests).await?).await.map_err(status)?,
                ))
            }
            .boxed()
        }
    };
}

/// A method of the server itself.
macro_rules! server {
    ($method:ident) => {
        |context, requests| {
            async move { Ok(respond(&context.$method(single(requests).await?).await?)) }.boxed()
        }
    };
    (stream $method:ident) => {
        |context, requests| {
            async move { Ok(encode(context.$method(single(requests).await?).await?)) }.boxed()
        }
    };
}

#[rustfmt::skip]
pub(crate) static METHODS: &[Method] = &[
    unary("/etcdserverpb.KV/Range", &["kv/range"], Request, read!(range)),
    unary("/etcdserverpb.KV/Put", &["kv/put"], Request, write!(put, |it: &PutRequest| it.prev_kv)),
    unary("/etcdserverpb.KV/DeleteRange", &["kv/deleterange"], Release,
        write!(delete_range, |it: &DeleteRangeRequest| it.prev_kv)),
    unary("/etcdserverpb.KV/Txn", &["kv/txn"], Request, txn),
    unary("/etcdserverpb.KV/Compact", &["kv/compaction"], Release, write!(compact)),
    bidirectional("/etcdserverpb.Watch/Watch", &["watch"], Waiting, watch),
    unary("/etcdserverpb.Lease/LeaseGrant", &["lease/grant"], Request, write!(grant)),
    unary("/etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"], Release, write!(revoke)),
    bidirectional("/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"], KeepAlive, keep_alive),
    unary("/etcdserverpb.Lease/LeaseTimeToLive", &["lease/timetolive", "kv/lease/timetolive"], Request,
        read!(time_to_live)),
    unary("/etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"], Request, read!(leases)),
    unary("/etcdserverpb.Cluster/MemberList", &["cluster/member/list"], Request, server!(member_list)),
    unary("/etcdserverpb.Cluster/MemberAdd", &["cluster/member/add"], Request, server!(member_add)),
    unary("/etcdserverpb.Cluster/MemberRemove", &["cluster/member/remove"], Request, server!(member_remove)),
    unary("/etcdserverpb.Maintenance/Status", &["maintenance/status"], Request, server!(status)),
    unary("/etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"], Request, server!(alarm)),
    unary("/etcdserverpb.Maintenance/HashKV", &["maintenance/hashkv"], Request, read!(hash_kv)),
    unary("/etcdserverpb.Maintenance/MoveLeader", &["maintenance/transfer-leadership"], Request, server!(move_leader)),
    unary("/etcdserverpb.Maintenance/Defragment", &["maintenance/defragment"], Admin, server!(defragment)),
    streaming("/etcdserverpb.Maintenance/Snapshot", &["maintenance/snapshot"], Admin, server!(stream snapshot)),
    unary("/etcdserverpb.Auth/AuthStatus", &["auth/status"], Request, server!(auth_status)),
    unary("/etcdserverpb.Auth/Authenticate", &["auth/authenticate"], Request, server!(authenticate)),
    unary("/grpc.health.v1.Health/Check", &[], Admin, server!(check_health)),
    streaming("/grpc.health.v1.Health/Watch", &[], Waiting, server!(stream watch_health)),
    unary("/v3lockpb.Lock/Lock", &["lock/lock"], Waiting, wait!(lock)),
    unary("/v3lockpb.Lock/Unlock", &["lock/unlock"], Release, write!(unlock)),
    unary("/v3electionpb.Election/Campaign", &["election/campaign"], Waiting, wait!(campaign)),
    unary("/v3electionpb.Election/Proclaim", &["election/proclaim"], Request, write!(proclaim)),
    unary("/v3electionpb.Election/Leader", &["election/leader"], Request, read!(leader)),
    streaming("/v3electionpb.Election/Observe", &["election/observe"], Waiting, observe),
    unary("/v3electionpb.Election/Resign", &["election/resign"], Release, write!(resign)),
];

type Paths = &'static [&'static str];

const fn unary(path: &'static str, json_paths: Paths, class: Class, call: Handler) -> Method {
    Method { path, json_paths, class, shape: Shape::Unary, call }
}

const fn streaming(path: &'static str, json_paths: Paths, class: Class, call: Handler) -> Method {
    Method { shape: Shape::ServerStream, ..unary(path, json_paths, class, call) }
}

const fn bidirectional(
    path: &'static str,
    json_paths: Paths,
    class: Class,
    call: Handler,
) -> Method {
    Method { shape: Shape::Bidirectional, ..unary(path, json_paths, class, call) }
}

fn txn(context: Context, requests: Requests) -> Running {
    async move {
        let request = single(requests).await?;
        let node = &context.engine.node;
        if !has_operation(&request, |it| !matches!(it, Operation::RequestRange(_))) {
            return respond_if_room(&context, &node.txn(request).await.map_err(status)?);
        }
        let returns_keys = has_operation(&request, |it| match it {
            Operation::RequestPut(put) => put.prev_kv,
            Operation::RequestDeleteRange(delete) => delete.prev_kv,
            Operation::RequestRange(_) | Operation::RequestTxn(_) => true,
        });
        let _room = if returns_keys { Some(context.budget.reserve().await?) } else { None };
        Ok(respond(
            &context.service.statistics().proposal(node.txn(request)).await.map_err(status)?,
        ))
    }
    .boxed()
}

/// Whether a top-level operation of the transaction, in either branch, satisfies `is_wanted`.
fn has_operation(txn: &TxnRequest, is_wanted: fn(&Operation) -> bool) -> bool {
    txn.success.iter().chain(&txn.failure).filter_map(|it| it.request.as_ref()).any(is_wanted)
}

fn watch(context: Context, requests: Requests) -> Running {
    async move {
        // A bad request ends the call with an error. Its stream stays open, or the call could end without that error.
        let (failed, failure) = oneshot::channel();
        let mut failed = Some(failed);
        let requests = requests.then(move |request| match request.and_then(decode) {
            Ok(request) => ready(request).left_future(),
            Err(status) => {
                drop(failed.take().map(|failed| failed.send(status)));
                std::future::pending().right_future()
            }
        });
        let failure = async move {
            let Ok(status) = failure.await else { return std::future::pending().await };
            status
        };
        Ok(until(encode(context.engine.node.watch(requests).map_err(status)), failure))
    }
    .boxed()
}

fn keep_alive(context: Context, requests: Requests) -> Running {
    let renew = move |request| {
        let node = context.engine.node.clone();
        let service = context.service.clone();
        async move {
            let request: LeaseKeepAliveRequest = decode(request)?;
            tokio::select! {
                biased;
                renewed = node.keep_alive(request) => renewed.map_err(status),
                () = service.renew_deadlines.exceeded(request.id) => Err(status(Error::Stopped)),
            }
        }
    };
    ready(Ok(pipeline(requests, renew))).boxed()
}

/// Runs renews concurrently. Responses come in any order, so that no lease waits for another; each has its lease's ID.
fn pipeline<T: Message, F: Future<Output = Result<T, Status>> + Send + 'static>(
    requests: Requests,
    renew: impl FnMut(Bytes) -> F + Send + 'static,
) -> Responses {
    encode(requests.map_ok(renew).try_buffer_unordered(knobs::PIPELINED_RENEWS.get()))
}

fn observe(context: Context, requests: Requests) -> Running {
    async move { Ok(encode(context.engine.node.observe(&single(requests).await?).map_err(status))) }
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

fn respond(response: &impl Message) -> Responses {
    stream::iter([Ok(response.encode_to_vec())]).boxed()
}

fn respond_if_room(context: &Context, response: &impl Message) -> Result<Responses, Status> {
    if response.encoded_len() >= large_bytes() {
        context.budget.check_room()?;
    }
    Ok(respond(response))
}

fn encode<T: Message>(
    responses: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> Responses {
    responses.map_ok(|response| response.encode_to_vec()).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_renew_holds_up_no_other() {
        let requests = stream::iter(["stalls", "next"]).map(|it| Ok(it.into())).boxed();
        let mut responses = pipeline(requests, async |request: Bytes| {
            if request == "stalls" { std::future::pending().await } else { Ok(request) }
        });
        let first = responses.next().now_or_never().flatten().unwrap().unwrap();
        assert_eq!(first, Bytes::from("next").encode_to_vec());
    }
}
