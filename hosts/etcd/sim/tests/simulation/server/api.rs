//! The RPCs whose errors are those of the key space.

use futures_util::stream::LocalBoxStream;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::*;
use lessor_etcd::proto::health::*;
use lessor_etcd::proto::v3electionpb::*;
use lessor_etcd::proto::v3lockpb::*;

use crate::server::front::{Front, Method, Replies, error_of};

pub(crate) const WATCH: Method = Method("etcdserverpb.Watch/Watch", &["watch"]);

pub(crate) type Responses<T> = LocalBoxStream<'static, Result<T, Error>>;

impl Front {
    pub(crate) fn watch(
        &self,
        requests: impl Stream<Item = WatchRequest> + Send + 'static,
    ) -> Responses<WatchResponse> {
        known(self.stream(WATCH, requests))
    }

    pub(crate) fn observe(&self, request: &LeaderRequest) -> Responses<LeaderResponse> {
        known(self.call(
            Method("v3electionpb.Election/Observe", &["election/observe"]),
            request,
            None,
        ))
    }

    pub(crate) fn watch_health(
        &self,
        request: &HealthCheckRequest,
    ) -> Responses<HealthCheckResponse> {
        known(self.call(Method("grpc.health.v1.Health/Watch", &[]), request, None))
    }
}

fn known<T: 'static>(replies: Replies<T>) -> Responses<T> {
    let error = |status| {
        error_of(&status).unwrap_or_else(|| panic!("the server sends an unexpected {status}"))
    };
    replies.map_err(error).boxed_local()
}

macro_rules! unary {
    ($($name:ident($request:ty) -> $response:ty, $path:literal, $json:expr;)*) => {
        impl Front {$(
            pub(crate) async fn $name(&self, request: $request) -> Result<$response, Error> {
                let response = known(self.call(Method($path, &$json), &request, None)).next().await;
                response.expect(concat!($path, " has ended without a response or an error"))
            }
        )*}
    };
}

unary! {
    range(RangeRequest) -> RangeResponse, "etcdserverpb.KV/Range", ["kv/range"];
    put(PutRequest) -> PutResponse, "etcdserverpb.KV/Put", ["kv/put"];
    delete_range(DeleteRangeRequest) -> DeleteRangeResponse, "etcdserverpb.KV/DeleteRange", ["kv/deleterange"];
    txn(TxnRequest) -> TxnResponse, "etcdserverpb.KV/Txn", ["kv/txn"];
    compact(CompactionRequest) -> CompactionResponse, "etcdserverpb.KV/Compact", ["kv/compaction"];
    grant(LeaseGrantRequest) -> LeaseGrantResponse, "etcdserverpb.Lease/LeaseGrant", ["lease/grant"];
    revoke(LeaseRevokeRequest) -> LeaseRevokeResponse, "etcdserverpb.Lease/LeaseRevoke", ["lease/revoke", "kv/lease/revoke"];
    keep_alive(LeaseKeepAliveRequest) -> LeaseKeepAliveResponse, "etcdserverpb.Lease/LeaseKeepAlive", ["lease/keepalive"];
    time_to_live(LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse, "etcdserverpb.Lease/LeaseTimeToLive", ["lease/timetolive", "kv/lease/timetolive"];
    leases(LeaseLeasesRequest) -> LeaseLeasesResponse, "etcdserverpb.Lease/LeaseLeases", ["lease/leases", "kv/lease/leases"];
    lock(LockRequest) -> LockResponse, "v3lockpb.Lock/Lock", ["lock/lock"];
    unlock(UnlockRequest) -> UnlockResponse, "v3lockpb.Lock/Unlock", ["lock/unlock"];
    campaign(CampaignRequest) -> CampaignResponse, "v3electionpb.Election/Campaign", ["election/campaign"];
    proclaim(ProclaimRequest) -> ProclaimResponse, "v3electionpb.Election/Proclaim", ["election/proclaim"];
    resign(ResignRequest) -> ResignResponse, "v3electionpb.Election/Resign", ["election/resign"];
    leader(LeaderRequest) -> LeaderResponse, "v3electionpb.Election/Leader", ["election/leader"];
    member_list(MemberListRequest) -> MemberListResponse, "etcdserverpb.Cluster/MemberList", ["cluster/member/list"];
    status(StatusRequest) -> StatusResponse, "etcdserverpb.Maintenance/Status", ["maintenance/status"];
    hash_kv(HashKvRequest) -> HashKvResponse, "etcdserverpb.Maintenance/HashKV", ["maintenance/hashkv"];
    alarms(AlarmRequest) -> AlarmResponse, "etcdserverpb.Maintenance/Alarm", ["maintenance/alarm"];
    auth_status(AuthStatusRequest) -> AuthStatusResponse, "etcdserverpb.Auth/AuthStatus", ["auth/status"];
    check_health(HealthCheckRequest) -> HealthCheckResponse, "grpc.health.v1.Health/Check", [];
}
