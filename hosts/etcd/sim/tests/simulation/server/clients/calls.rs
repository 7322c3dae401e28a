//! Each unary RPC with its check. Each method returns `None` unless its RPC succeeds.

use lessor_etcd::Error;
use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::response_op::Response;
use lessor_etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest,
    ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use lessor_etcd::proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use lessor_etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use test_support::etcd::spec;

use crate::server::checkers::election::{self, Acquired};
use crate::server::checkers::kv::{self, Outcome};
use crate::server::checkers::lease;
use crate::server::connection::Connection;
use crate::server::model::Permit;
use crate::server::property::Property::Validation;

impl Connection<'_> {
    pub(super) async fn range(&self, request: RangeRequest) -> Option<()> {
        // Only in a transaction does a negative revision count as compacted.
        let same = RangeRequest { revision: request.revision.max(0), ..request.clone() };
        self.kv(Kind::Txn(Request::RequestRange(same).into()), async {
            let mut response = self.api.range(request).await?;
            Ok(only(split(&mut response.header), Response::ResponseRange(response)))
        })
        .await
    }

    pub(super) async fn put(&self, request: PutRequest) -> Option<()> {
        self.kv(Kind::Put(request.clone()), async {
            let mut response = self.api.put(request).await?;
            Ok(only(split(&mut response.header), Response::ResponsePut(response)))
        })
        .await
    }

    pub(super) async fn delete(&self, request: DeleteRangeRequest) -> Option<()> {
        self.kv(Kind::Txn(Request::RequestDeleteRange(request.clone()).into()), async {
            let mut response = self.api.delete_range(request).await?;
            Ok(only(split(&mut response.header), Response::ResponseDeleteRange(response)))
        })
        .await
    }

    pub(super) async fn txn(&self, request: TxnRequest) -> Option<()> {
        self.kv(Kind::Txn(request.clone()), self.api.txn(request)).await
    }

    pub(super) async fn compact(&self, revision: i64) -> Option<()> {
        let request = CompactionRequest { revision, physical: self.client.one_in(2) };
        self.kv(Kind::Compact(request), async {
            let header = self.api.compact(request).await?.header;
            Ok(TxnResponse { header, ..TxnResponse::default() })
        })
        .await
    }

    pub(super) async fn grant(&self, id: i64, ttl: i64) -> Option<i64> {
        let request = LeaseGrantRequest { ttl, id };
        // Nodes grant the reserved lease themselves.
        let permit = (![0, spec::RESERVED_LEASE].contains(&id)).then_some(Permit::Grant(id));
        let (call, result) = self.call(permit, self.api.grant(request)).await?;
        self.client.check(|model| lease::grant(model, &call, request, &result));
        Some(result.ok()?.id)
    }

    pub(super) async fn revoke(&self, id: i64) -> Option<()> {
        let (call, result) = self.call(None, self.api.revoke(LeaseRevokeRequest { id })).await?;
        self.client.check(|model| lease::revoke(model, &call, id, &result));
        result.ok().map(drop)
    }

    pub(super) async fn keep_alive(&self, id: i64) -> Option<()> {
        let (call, result) =
            self.call(None, self.api.keep_alive(LeaseKeepAliveRequest { id })).await?;
        self.client.check(|model| lease::keep_alive(model, &call, id, &result));
        result.ok().map(drop)
    }

    pub(super) async fn time_to_live(&self, id: i64, keys: bool) -> Option<()> {
        let request = LeaseTimeToLiveRequest { id, keys };
        let (call, result) = self.call(None, self.api.time_to_live(request)).await?;
        self.client.check(|model| lease::time_to_live(model, &call, request, &result));
        result.ok().map(drop)
    }

    pub(super) async fn leases(&self) -> Option<()> {
        let (call, result) = self.call(None, self.api.leases(LeaseLeasesRequest {})).await?;
        self.client.check(|model| lease::leases(model, &call, &result));
        result.ok().map(drop)
    }

    pub(super) async fn lock(&self, name: &[u8], lease: i64) -> Option<Acquired> {
        self.acquire(CampaignRequest { name: name.into(), lease, value: Vec::new() }, async {
            let response = self.api.lock(LockRequest { name: name.into(), lease }).await?;
            Ok(Acquired { revision: revision(response.header), key: response.key, leader: None })
        })
        .await
    }

    pub(super) async fn campaign(&self, name: &[u8], lease: i64) -> Option<Acquired> {
        let value = self.leader_value();
        let request = CampaignRequest { name: name.into(), lease, value };
        self.acquire(request.clone(), async {
            let response = self.api.campaign(request).await?;
            let key = response.leader.as_ref().unwrap().key.clone();
            Ok(Acquired { revision: revision(response.header), key, leader: response.leader })
        })
        .await
    }

    pub(super) async fn unlock(&self, key: Vec<u8>) -> Option<()> {
        let txn = delete(&key).into();
        let unlock = async { Ok(self.api.unlock(UnlockRequest { key }).await?.header) };
        self.recipe(Some(txn), unlock, |_| Ok(())).await
    }

    pub(super) async fn proclaim(&self, leader: Option<LeaderKey>) -> Option<()> {
        let value = self.leader_value();
        let txn = leader.as_ref().map(|leader| {
            let key = leader.key.clone();
            let value = value.clone();
            let put = PutRequest { key, value, ignore_lease: true, ..PutRequest::default() };
            if_leads(leader, Request::RequestPut(put))
        });
        let proclaim =
            async { Ok(self.api.proclaim(ProclaimRequest { leader, value }).await?.header) };
        self.recipe(txn, proclaim, |leads| leads.then_some(()).ok_or(Error::NotElected)).await
    }

    pub(super) async fn resign(&self, leader: Option<LeaderKey>) -> Option<()> {
        let txn = leader.as_ref().map(|leader| if_leads(leader, delete(&leader.key)));
        let resign = async { Ok(self.api.resign(ResignRequest { leader }).await?.header) };
        self.recipe(txn, resign, |_| Ok(())).await
    }

    pub(super) async fn leader(&self, name: &[u8]) -> Option<()> {
        let (call, result) =
            self.call(None, self.api.leader(LeaderRequest { name: name.into() })).await?;
        self.client.check(|model| election::leader(model, &call, name, &result));
        result.ok().map(drop)
    }

    async fn kv(&self, command: Kind, request: impl Future<Output = Outcome>) -> Option<()> {
        let permit = kv::as_read(&command).is_none().then(|| Permit::of(&command));
        let (call, mut outcome) = self.call(permit, request).await?;
        if let Ok(response) = &mut outcome {
            let revision = revision(split(&mut response.header));
            self.client.model(|model| {
                let revealed = &mut model.process_mut(self.process).revealed;
                *revealed = revision.max(*revealed);
            });
        }
        self.client.check(|model| kv::response(model, &call, &command, &outcome));
        outcome.ok().map(drop)
    }

    fn leader_value(&self) -> Vec<u8> {
        let value = Vec::from(self.client.below(1_000).to_string());
        self.client.model(|model| model.proclaimed.insert(value.clone()));
        value
    }

    async fn acquire(
        &self,
        request: CampaignRequest,
        acquire: impl Future<Output = Result<Acquired, Error>>,
    ) -> Option<Acquired> {
        let (call, result) = self.call(None, acquire).await?;
        self.client.check(|model| election::acquire(model, &call, &request, &result));
        result.ok()
    }

    /// Checks a call that must act like `txn`, and whose result follows from whether `txn` succeeded. `txn` is `None`
    /// for a request without a leader key.
    async fn recipe(
        &self,
        txn: Option<TxnRequest>,
        request: impl Future<Output = Result<Option<ResponseHeader>, Error>>,
        result_of: impl Fn(bool) -> Result<(), Error>,
    ) -> Option<()> {
        let command = txn.map(Kind::Txn);
        let (call, result) = self.call(command.as_ref().map(Permit::of), request).await?;
        let result = result.map(revision);
        self.client.check(|model| match &command {
            Some(command) => kv::write(model, &call, command, &result, |outcome| {
                outcome.and_then(|it| result_of(it.succeeded).map(|()| revision(it.header)))
            }),
            None => Validation.require(result == Err(Error::MissingLeaderKey), || {
                format!("a request without a leader key got {result:?}")
            }),
        });
        result.ok().map(drop)
    }
}

fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap().revision
}

/// Takes a header, and leaves only its revision.
fn split(header: &mut Option<ResponseHeader>) -> Option<ResponseHeader> {
    std::mem::replace(header, spec::header(revision(*header)))
}

/// The response of the transaction that has only this operation.
fn only(header: Option<ResponseHeader>, response: Response) -> TxnResponse {
    TxnResponse {
        header,
        succeeded: true,
        responses: vec![ResponseOp { response: Some(response) }],
    }
}

fn delete(key: &[u8]) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest { key: key.into(), ..Default::default() })
}

fn if_leads(leader: &LeaderKey, request: Request) -> TxnRequest {
    let leads = Compare {
        key: leader.key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(leader.rev)),
        ..Compare::default()
    };
    TxnRequest { compare: vec![leads], ..request.into() }
}
