//! Lock and Campaign as etcd builds them from KV calls. A waiter watches only the key before its own, and the clean-up
//! of a cancelled call deletes a key that other calls with its lease share.

use futures_util::{StreamExt as _, stream};
use http::{Request, Response};
use lessor_etcd::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use lessor_etcd::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse, WatchCreateRequest,
    WatchRequest, WatchResponse, request_op,
};
use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_etcd::proto::v3electionpb::{CampaignRequest, CampaignResponse, LeaderKey};
use lessor_etcd::proto::v3lockpb::{LockRequest, LockResponse};
use tonic::Status;
use tonic::body::Body;

use super::Connection;
use crate::grpc::{Server, serve_unary};

/// In seconds, for a call without a lease.
const SESSION_TTL: i64 = 60;

pub(super) async fn lock(
    connection: Connection,
    server: Server,
    request: Request<Body>,
) -> Response<Body> {
    let respond = |LockRequest { name, lease }| {
        let waiter = Waiter::enqueue(connection.clone(), server.clone(), name, lease, Vec::new());
        async move {
            let mut waiter = waiter.await?;
            let header = waiter.wait().await?;
            if !waiter.has_key().await? {
                return Err(Status::unknown("mutex: session is expired"));
            }
            Ok(LockResponse { header, key: waiter.place.key.clone() })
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
        let waiter = Waiter::enqueue(connection.clone(), server.clone(), name, lease, value);
        async move {
            let mut waiter = waiter.await?;
            let header = waiter.wait().await?;
            // etcd does not look, so only the report depends on this.
            if matches!(waiter.has_key().await, Ok(false)) {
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
    /// Whether to delete the key on drop.
    is_waiting: bool,
}

impl Waiter {
    async fn enqueue(
        connection: Connection,
        server: Server,
        name: Vec<u8>,
        mut lease: i64,
        value: Vec<u8>,
    ) -> Result<Self, Status> {
        if lease == 0 {
            let grant = LeaseGrantRequest { ttl: SESSION_TTL, id: 0 };
            lease = server.call::<_, LeaseGrantResponse>("Lease/LeaseGrant", grant).await?.id;
        }
        let sign = if lease < 0 { "-" } else { "" };
        let key = [&name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
        let put =
            PutRequest { key: key.clone(), value, lease, prev_kv: true, ..Default::default() };
        let PutResponse { header, prev_kv } = server.call("KV/Put", put).await?;
        let rev = prev_kv.map_or(header.unwrap_or_default().revision, |it| it.create_revision);
        Ok(Self {
            connection,
            server,
            place: LeaderKey { name, key, rev, lease },
            is_waiting: true,
        })
    }

    /// Returns when no older key is left.
    async fn wait(&mut self) -> Result<Option<ResponseHeader>, Status> {
        let LeaderKey { name, rev, .. } = &self.place;
        let previous = RangeRequest {
            key: [name, &b"/"[..]].concat(),
            range_end: [name, &b"0"[..]].concat(),
            limit: 1,
            max_create_revision: rev - 1,
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Descend.into(),
            ..Default::default()
        };
        loop {
            let RangeResponse { header, mut kvs, .. } =
                self.server.call("KV/Range", previous.clone()).await?;
            let Some(kv) = kvs.pop() else {
                self.is_waiting = false;
                return Ok(header);
            };
            self.wait_for_delete(kv.key, header.unwrap_or_default().revision + 1).await?;
        }
    }

    /// Also returns if a compaction cancels the watch.
    async fn wait_for_delete(&self, key: Vec<u8>, start_revision: i64) -> Result<(), Status> {
        let create = WatchCreateRequest { key, start_revision, ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = stream::iter([request]).chain(stream::pending());
        let mut responses = self.server.stream("Watch/Watch", requests).await?;
        while let Some(WatchResponse { events, canceled: false, .. }) = responses.message().await?
            && !events.iter().any(|event| event.r#type() == EventType::Delete)
        {}
        Ok(())
    }

    async fn has_key(&self) -> Result<bool, Status> {
        let own = RangeRequest { key: self.place.key.clone(), ..Default::default() };
        Ok(self.server.call::<_, RangeResponse>("KV/Range", own).await?.count > 0)
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        // The member's runtime may be gone.
        let (true, Ok(runtime)) = (self.is_waiting, tokio::runtime::Handle::try_current()) else {
            return;
        };
        let LeaderKey { key, rev, .. } = self.place.clone();
        let is_same = Compare {
            key: key.clone(),
            target: CompareTarget::Create.into(),
            target_union: Some(TargetUnion::CreateRevision(rev)),
            ..Default::default()
        };
        let delete = request_op::Request::RequestDeleteRange(DeleteRangeRequest {
            key,
            ..Default::default()
        });
        let txn = TxnRequest {
            compare: vec![is_same],
            success: vec![delete.into()],
            ..Default::default()
        };
        let (connection, server) = (self.connection.clone(), self.server.without_metadata());
        runtime.spawn(async move {
            if server.call("KV/Txn", txn).await.is_ok_and(|it: TxnResponse| it.succeeded) {
                connection.note(
                    "a cancelled Lock or Campaign deletes the key of all calls with its lease",
                );
            }
        });
    }
}
