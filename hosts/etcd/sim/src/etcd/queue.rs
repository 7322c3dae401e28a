//! Lock and Campaign as etcd builds them from KV calls. A waiter watches only the key before its own, and the clean-up
//! of a cancelled call deletes a key that other calls with its lease share.

use futures_util::{StreamExt as _, stream};
use http::{Request, Response};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use lessor_etcd::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use lessor_etcd::proto::etcdserverpb::request_op::Request::{
    RequestDeleteRange, RequestPut, RequestRange,
};
use lessor_etcd::proto::etcdserverpb::response_op::Response::ResponseRange;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse, PutRequest, RangeRequest,
    RangeResponse, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse, request_op,
};
use lessor_etcd::proto::mvccpb::KeyValue;
use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_etcd::proto::v3electionpb::{CampaignRequest, CampaignResponse, LeaderKey};
use lessor_etcd::proto::v3lockpb::{LockRequest, LockResponse};
use tonic::Status;
use tonic::body::Body;

use super::Connection;
use crate::grpc::{Server, serve_unary};

/// The TTL, in seconds, of the lease that is granted for a call without one.
const SESSION_TTL: i64 = 60;

pub(super) async fn lock(
    connection: Connection,
    server: Server,
    request: Request<Body>,
) -> Response<Body> {
    let respond = |LockRequest { name, lease }| {
        let enqueued = Waiter::enqueue(connection.clone(), server.clone(), name, lease, Vec::new());
        async move {
            let (mut waiter, Enqueued { header, is_first, .. }) = enqueued.await?;
            let key = waiter.place.key.clone();
            if is_first {
                return Ok(LockResponse { header, key });
            }
            // After any error a lock deletes its key, even if a later call has created that anew.
            waiter.clean_up = Some(waiter.delete().into());
            waiter.wait().await?;
            let RangeResponse { header, count, .. } = waiter.read_key().await?;
            waiter.clean_up = None;
            if count == 0 {
                return Err(Status::unknown(Error::SessionExpired.to_string()));
            }
            Ok(LockResponse { header, key })
        }
    };
    serve_unary(request, respond).await
}

pub(super) async fn campaign(
    connection: Connection,
    server: Server,
    request: Request<Body>,
) -> Response<Body> {
    let respond = |CampaignRequest { name, lease, value }| {
        let enqueued =
            Waiter::enqueue(connection.clone(), server.clone(), name, lease, value.clone());
        async move {
            let (mut waiter, Enqueued { header, existing, .. }) = enqueued.await?;
            waiter.clean_up = Some(waiter.if_created(waiter.place.rev, waiter.delete()));
            if existing.is_some_and(|existing| existing.value != value) {
                let proclaim = waiter.if_created(waiter.place.rev, waiter.put(value));
                if !waiter.server.call::<_, TxnResponse>("KV/Txn", proclaim).await?.succeeded {
                    return Err(Status::unknown(Error::NotElected.to_string()));
                }
            }
            // A campaign resigns if it is cancelled, but not if its wait fails.
            let waited = waiter.wait().await;
            waiter.clean_up = None;
            waited.inspect_err(|_| {
                waiter.connection.note("a Campaign that fails leaves its key in the queue");
            })?;
            // etcd does not check that the key still exists, so only the report depends on this read.
            if waiter.is_key_gone_here().await {
                waiter.connection.note("a Campaign wins although its key is gone");
            }
            Ok(CampaignResponse { header, leader: Some(waiter.place.clone()) })
        }
    };
    serve_unary(request, respond).await
}

struct Waiter {
    connection: Connection,
    server: Server,
    place: LeaderKey,
    /// The transaction that is sent when the waiter is dropped.
    clean_up: Option<TxnRequest>,
}

/// What the first transaction of a call has found.
struct Enqueued {
    header: Option<ResponseHeader>,
    /// The key, if an earlier call has written it.
    existing: Option<KeyValue>,
    is_first: bool,
}

impl Waiter {
    /// Writes the key unless it exists. If the call requires a leader, that applies only to this step.
    async fn enqueue(
        connection: Connection,
        server: Server,
        name: Vec<u8>,
        mut lease: i64,
        value: Vec<u8>,
    ) -> Result<(Self, Enqueued), Status> {
        if lease == 0 {
            let grant = LeaseGrantRequest { ttl: SESSION_TTL, id: 0 };
            lease = server.call::<_, LeaseGrantResponse>("Lease/LeaseGrant", grant).await?.id;
        }
        let sign = if lease < 0 { "-" } else { "" };
        let key = [&name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
        let place = LeaderKey { name, key, rev: 0, lease };
        let mut waiter =
            Self { connection, server: server.without_metadata(), place, clean_up: None };

        let first = RequestRange(waiter.queue(SortOrder::Ascend));
        let mut txn = waiter.if_created(0, waiter.put(value));
        txn.success.push(first.clone().into());
        txn.failure = vec![RequestRange(waiter.own_key()).into(), first.into()];
        let TxnResponse { header, responses, .. } = server.call("KV/Txn", txn).await?;
        let found = |position: usize| {
            let Some(ResponseRange(range)) = &responses.get(position)?.response else {
                return None;
            };
            range.kvs.first().cloned()
        };
        let existing = found(0);
        waiter.place.rev =
            existing.as_ref().map_or(header.unwrap_or_default().revision, |it| it.create_revision);
        let is_first = found(1).is_none_or(|first| first.create_revision == waiter.place.rev);
        Ok((waiter, Enqueued { header, existing, is_first }))
    }

    /// Returns when no older key is left.
    async fn wait(&self) -> Result<(), Status> {
        let previous = RangeRequest {
            max_create_revision: self.place.rev - 1,
            ..self.queue(SortOrder::Descend)
        };
        loop {
            let RangeResponse { header, mut kvs, .. } =
                self.server.call("KV/Range", previous.clone()).await?;
            let Some(kv) = kvs.pop() else { return Ok(()) };
            self.wait_for_delete(kv.key, header.unwrap_or_default().revision).await?;
        }
    }

    async fn wait_for_delete(&self, key: Vec<u8>, start_revision: i64) -> Result<(), Status> {
        let create = WatchCreateRequest { key, start_revision, ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([request]).chain(stream::pending());
        let mut responses = self.server.stream("Watch/Watch", requests).await?;
        while let Some(WatchResponse { events, canceled, .. }) = responses.message().await? {
            if canceled {
                return Err(Status::unknown(Error::Compacted.to_string()));
            } else if events.iter().any(|event| event.r#type() == EventType::Delete) {
                return Ok(());
            }
        }
        Err(Status::unknown("lost watcher waiting for delete"))
    }

    async fn read_key(&self) -> Result<RangeResponse, Status> {
        self.server.call("KV/Range", self.own_key()).await
    }

    async fn is_key_gone_here(&self) -> bool {
        let local = RangeRequest { serializable: true, ..self.own_key() };
        self.server.call("KV/Range", local).await.is_ok_and(|it: RangeResponse| it.count == 0)
    }

    fn own_key(&self) -> RangeRequest {
        RangeRequest { key: self.place.key.clone(), ..Default::default() }
    }

    /// Returns a request for the oldest or the newest key of the queue.
    fn queue(&self, order: SortOrder) -> RangeRequest {
        let name = &self.place.name;
        RangeRequest {
            key: [name, &b"/"[..]].concat(),
            range_end: [name, &b"0"[..]].concat(),
            limit: 1,
            sort_target: SortTarget::Create.into(),
            sort_order: order.into(),
            ..Default::default()
        }
    }

    fn put(&self, value: Vec<u8>) -> request_op::Request {
        let LeaderKey { key, lease, .. } = self.place.clone();
        RequestPut(PutRequest { key, value, lease, ..Default::default() })
    }

    fn delete(&self) -> request_op::Request {
        RequestDeleteRange(DeleteRangeRequest { key: self.place.key.clone(), ..Default::default() })
    }

    /// Returns a transaction that runs `request` if the key was created at `revision`. With 0, the key must not exist.
    fn if_created(&self, revision: i64, request: request_op::Request) -> TxnRequest {
        let compare = Compare {
            key: self.place.key.clone(),
            target: CompareTarget::Create.into(),
            target_union: Some(TargetUnion::CreateRevision(revision)),
            ..Default::default()
        };
        TxnRequest { compare: vec![compare], ..request.into() }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // The member's runtime may be gone.
        let (Some(txn), Ok(runtime)) =
            (self.clean_up.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let connection = self.connection.clone();
        let server = self.server.clone();
        runtime.spawn(async move {
            if server.call("KV/Txn", txn).await.is_ok_and(|it: TxnResponse| it.succeeded) {
                connection.note(
                    "a cancelled Lock or Campaign deletes the key of all calls with its lease",
                );
            }
        });
    }
}
