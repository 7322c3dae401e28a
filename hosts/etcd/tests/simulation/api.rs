//! The RPCs, at a node or through a server's front.

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use lessor_etcd::proto::etcdserverpb::*;
use lessor_etcd::proto::v3electionpb::*;
use lessor_etcd::proto::v3lockpb::*;
use lessor_etcd::{Error, Node};

use crate::front::Front;

pub(crate) enum Api {
    Node(Node),
    Front(Front),
}

pub(crate) type Responses<T> = BoxStream<'static, Result<T, Error>>;

impl Api {
    /// For the calls that are no RPCs.
    pub(crate) fn node(&self) -> Option<&Node> {
        if let Self::Node(node) = self { Some(node) } else { None }
    }

    pub(crate) fn watch(
        &self,
        requests: impl Stream<Item = WatchRequest> + Send + 'static,
    ) -> Responses<WatchResponse> {
        match self {
            Self::Node(node) => node.watch(requests).boxed(),
            Self::Front(front) => front.call("etcdserverpb.Watch/Watch", "watch", requests),
        }
    }

    pub(crate) fn observe(&self, request: LeaderRequest) -> Responses<LeaderResponse> {
        match self {
            Self::Node(node) => node.observe(&request).boxed(),
            Self::Front(front) => front.call(
                "v3electionpb.Election/Observe",
                "election/observe",
                stream::iter([request]),
            ),
        }
    }
}

macro_rules! unary {
    ($($name:ident($request:ty) -> $response:ty, $method:literal, $json:literal;)*) => {
        impl Api {$(
            pub(crate) async fn $name(&self, request: $request) -> Result<$response, Error> {
                match self {
                    Self::Node(node) => node.$name(request).await,
                    Self::Front(front) => {
                        let response = front.call($method, $json, stream::iter([request])).next().await;
                        response.expect(concat!($method, " has ended without a response or an error"))
                    }
                }
            }
        )*}
    };
}

unary! {
    range(RangeRequest) -> RangeResponse, "etcdserverpb.KV/Range", "kv/range";
    put(PutRequest) -> PutResponse, "etcdserverpb.KV/Put", "kv/put";
    delete_range(DeleteRangeRequest) -> DeleteRangeResponse, "etcdserverpb.KV/DeleteRange", "kv/deleterange";
    txn(TxnRequest) -> TxnResponse, "etcdserverpb.KV/Txn", "kv/txn";
    compact(CompactionRequest) -> CompactionResponse, "etcdserverpb.KV/Compact", "kv/compaction";
    grant(LeaseGrantRequest) -> LeaseGrantResponse, "etcdserverpb.Lease/LeaseGrant", "lease/grant";
    revoke(LeaseRevokeRequest) -> LeaseRevokeResponse, "etcdserverpb.Lease/LeaseRevoke", "lease/revoke";
    keep_alive(LeaseKeepAliveRequest) -> LeaseKeepAliveResponse, "etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive";
    time_to_live(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse, "etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive";
    leases(LeaseLeasesRequest) -> LeaseLeasesResponse, "etcdserverpb.Lease/LeaseLeases", "lease/leases";
    lock(LockRequest) -> LockResponse, "v3lockpb.Lock/Lock", "lock/lock";
    unlock(UnlockRequest) -> UnlockResponse, "v3lockpb.Lock/Unlock", "lock/unlock";
    campaign(CampaignRequest) -> CampaignResponse, "v3electionpb.Election/Campaign", "election/campaign";
    proclaim(ProclaimRequest) -> ProclaimResponse, "v3electionpb.Election/Proclaim", "election/proclaim";
    resign(ResignRequest) -> ResignResponse, "v3electionpb.Election/Resign", "election/resign";
    leader(LeaderRequest) -> LeaderResponse, "v3electionpb.Election/Leader", "election/leader";
}
