//! The unary RPCs, and their responses.

use std::fmt;

use lessor_etcd::internal::describe;
use lessor_etcd::proto::etcdserverpb::response_op::Response;
use lessor_etcd::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, HashKvRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, Member,
    MemberListRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};
use lessor_etcd::proto::mvccpb::KeyValue;
use lessor_etcd::proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use lessor_etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use lessor_etcd::{Error, Node};
use test_support::etcd::spec::header;

use super::locks::NAME;
use super::log::TTL_SECS;
use super::words::{self, fields};

#[derive(Clone, Debug)]
pub(super) enum Rpc {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(i64),
    CompactAutomatically(i64),
    Hash(i64),
    Sync,
    Grant(i64),
    Revoke(i64),
    KeepAlive(i64),
    TimeToLive(i64),
    Leases,
    Lock(i64),
    Unlock(LeaderKey),
    Campaign(i64, &'static str),
    Leader,
    Proclaim(LeaderKey, &'static str),
    Resign(LeaderKey),
    Publish(Member),
    SetMembership(Vec<Member>),
    MemberList,
}

pub(super) struct Answer {
    /// The revision of the header. A call without one gets that of the node.
    pub(super) revision: i64,
    pub(super) body: Body,
    pub(super) hash: Option<u32>,
}

/// The part of a response that the naive key space can predict.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Body {
    Done,
    /// A single operation counts as a transaction.
    Txn(TxnResponse),
    Hashed {
        compacted: i64,
        revision: i64,
    },
    Ttl(i64),
    Lease {
        ttl: i64,
        keys: Vec<Vec<u8>>,
    },
    Leases(Vec<i64>),
    Held {
        key: Vec<u8>,
    },
    Leader(KeyValue),
    Members(Vec<Member>),
}

impl Rpc {
    pub(super) async fn call(self, node: Node) -> Result<Answer, Error> {
        let name = NAME.to_vec();
        let done = |header| Answer::new(header, Body::Done);
        Ok(match self {
            Self::Range(request) => {
                let response = node.range(request).await?;
                Answer::single(response.header, |header| {
                    Response::ResponseRange(RangeResponse { header, ..response })
                })
            }
            Self::Put(request) => {
                let response = node.put(request).await?;
                Answer::single(response.header, |header| {
                    Response::ResponsePut(PutResponse { header, ..response })
                })
            }
            Self::Delete(request) => {
                let response = node.delete_range(request).await?;
                Answer::single(response.header, |header| {
                    Response::ResponseDeleteRange(DeleteRangeResponse { header, ..response })
                })
            }
            Self::Txn(txn) => Answer::txn(node.txn(txn).await?),
            Self::Compact(revision) => {
                let response =
                    node.compact(CompactionRequest { revision, physical: false }).await?;
                Answer::txn(TxnResponse { header: response.header, ..TxnResponse::default() })
            }
            Self::CompactAutomatically(revision) => {
                node.compact_automatically(revision).await.map(|()| done(node.header()))?
            }
            Self::Hash(revision) => {
                let it = node.hash_kv(HashKvRequest { revision }).await?;
                let body =
                    Body::Hashed { compacted: it.compact_revision, revision: it.hash_revision };
                Answer { hash: Some(it.hash), ..Answer::new(it.header, body) }
            }
            Self::Sync => node.sync().await.map(|()| done(node.header()))?,
            Self::Grant(id) => {
                done(node.grant(LeaseGrantRequest { id, ttl: TTL_SECS }).await?.header)
            }
            Self::Revoke(id) => done(node.revoke(LeaseRevokeRequest { id }).await?.header),
            Self::KeepAlive(id) => {
                let response = node.keep_alive(LeaseKeepAliveRequest { id }).await?;
                Answer::new(response.header, Body::Ttl(response.ttl))
            }
            Self::TimeToLive(id) => {
                let response = node.time_to_live(LeaseTimeToLiveRequest { id, keys: true }).await?;
                Answer::new(response.header, Body::Lease { ttl: response.ttl, keys: response.keys })
            }
            Self::Leases => {
                let response = node.leases(LeaseLeasesRequest {}).await?;
                let ids = response.leases.iter().map(|lease| lease.id).collect();
                Answer::new(response.header, Body::Leases(ids))
            }
            Self::Lock(lease) => {
                let response = node.lock(LockRequest { name, lease }).await?;
                Answer::new(response.header, Body::Held { key: response.key })
            }
            Self::Unlock(held) => done(node.unlock(UnlockRequest { key: held.key }).await?.header),
            Self::Campaign(lease, value) => {
                let value = value.into();
                let response = node.campaign(CampaignRequest { name, lease, value }).await?;
                Answer::new(
                    response.header,
                    Body::Held { key: response.leader.unwrap_or_default().key },
                )
            }
            Self::Leader => {
                let response = node.leader(LeaderRequest { name }).await?;
                Answer::new(response.header, Body::Leader(response.kv.unwrap_or_default()))
            }
            Self::Proclaim(leader, value) => {
                let request = ProclaimRequest { leader: Some(leader), value: value.into() };
                done(node.proclaim(request).await?.header)
            }
            Self::Resign(leader) => {
                done(node.resign(ResignRequest { leader: Some(leader) }).await?.header)
            }
            Self::Publish(member) => node.publish(member).await.map(|()| done(node.header()))?,
            Self::SetMembership(all) => {
                node.set_membership(all).await.map(|()| done(node.header()))?
            }
            Self::MemberList => {
                let response = node.member_list(MemberListRequest { linearizable: true }).await?;
                Answer::new(response.header, Body::Members(response.members))
            }
        })
    }

    /// The lease of a call that waits for its turn in the queue.
    pub(super) fn queued_lease(&self) -> Option<i64> {
        let (Self::Lock(lease) | Self::Campaign(lease, _)) = self else { return None };
        Some(*lease)
    }
}

impl fmt::Display for Rpc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lease = |method, id| words::request(method, &LeaseRevokeRequest { id });
        let queue =
            |method, lease| words::request(method, &LockRequest { name: NAME.into(), lease });
        let held = |it: &LeaderKey| format!("{} of revision {}", describe::key(&it.key), it.rev);
        f.write_str(&match self {
            Self::Range(request) => words::request("Range", request),
            Self::Put(request) => words::request("Put", request),
            Self::Delete(request) => words::request("DeleteRange", request),
            Self::Txn(request) => words::request("Txn", request),
            Self::Compact(revision) => format!("Compact revision {revision}"),
            Self::CompactAutomatically(revision) => {
                format!("Compact revision {revision} automatically")
            }
            Self::Hash(revision) => format!("HashKV revision {revision}"),
            Self::Grant(id) => format!("LeaseGrant lease {id}"),
            Self::Revoke(id) => lease("LeaseRevoke", *id),
            Self::KeepAlive(id) => lease("LeaseKeepAlive", *id),
            Self::TimeToLive(id) => lease("LeaseTimeToLive", *id),
            Self::Lock(id) => queue("Lock", *id),
            Self::Unlock(key) => format!("Unlock {}", describe::key(&key.key)),
            Self::Campaign(id, value) => format!("{} as {value}", queue("Campaign", *id)),
            Self::Proclaim(key, value) => format!("Proclaim {} as {value}", held(key)),
            Self::Resign(key) => format!("Resign {}", held(key)),
            Self::Publish(member) => format!("Publish {}", fields(member)),
            Self::Sync
            | Self::Leases
            | Self::Leader
            | Self::SetMembership(_)
            | Self::MemberList => fields(self),
        })
    }
}

impl Answer {
    fn new(header: Option<ResponseHeader>, body: Body) -> Self {
        Self { revision: header.expect("a response has no header").revision, body, hash: None }
    }

    fn txn(response: TxnResponse) -> Self {
        let header = response.header.and_then(|it| header(it.revision));
        Self::new(header, Body::Txn(TxnResponse { header, ..response }))
    }

    fn single(
        full: Option<ResponseHeader>,
        operation: impl FnOnce(Option<ResponseHeader>) -> Response,
    ) -> Self {
        let header = full.and_then(|it| header(it.revision));
        let responses = vec![ResponseOp { response: Some(operation(header)) }];
        Self::txn(TxnResponse { header, succeeded: true, responses })
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if matches!(self.body, Body::Done | Body::Txn(_)) {
            write!(f, "at revision {}", self.revision)
        } else {
            write!(f, "{} at revision {}", fields(&self.body), self.revision)
        }
    }
}
