//! The unary RPCs, and what each may return.

use lessor_etcd::knobs::refusing::{READ_BYTES, WRITE_BYTES};
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{
    CompactionRequest, LeaseGrantRequest, LeaseRevokeRequest, ResponseHeader, TxnRequest,
    TxnResponse,
};
use lessor_etcd::proto::mvccpb::KeyValue;
use lessor_etcd::proto::store::command::Kind;
use lessor_etcd::proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use lessor_etcd::proto::v3lockpb::LockRequest;
use lessor_etcd::{Error, Node, NodeLimits};

use super::locks::NAME;
use super::log::Log;
use super::spec::{defects, header};

#[derive(Clone, Debug)]
pub(super) enum Rpc {
    Txn(TxnRequest),
    Compact(i64),
    Sync,
    Grant(i64),
    Revoke(i64),
    Lock(i64),
    Campaign(i64, Vec<u8>),
    Leader,
    Proclaim(LeaderKey, Vec<u8>),
    Resign(LeaderKey),
}

/// The parts of all responses that the rules need.
#[derive(Default, Debug)]
pub(super) struct Answer {
    /// 0 for a response without a header.
    pub(super) revision: i64,
    txn: Option<TxnResponse>,
    pub(super) key: Vec<u8>,
    leader: Option<KeyValue>,
}

impl Rpc {
    pub(super) async fn call(self, node: Node) -> Result<Answer, Error> {
        let at = |header: Option<ResponseHeader>| Answer {
            revision: header.unwrap().revision,
            ..Answer::default()
        };
        let name = NAME.to_vec();
        Ok(match self {
            Self::Txn(txn) => {
                let response = node.txn(txn).await?;
                let answer = at(response.header);
                Answer {
                    txn: Some(TxnResponse { header: header(answer.revision), ..response }),
                    ..answer
                }
            }
            Self::Compact(revision) => {
                at(node.compact(CompactionRequest { revision, physical: false }).await?.header)
            }
            Self::Sync => node.sync().await.map(|()| at(node.header()))?,
            Self::Grant(id) => at(node.grant(LeaseGrantRequest { id, ttl: 9 }).await?.header),
            Self::Revoke(id) => at(node.revoke(LeaseRevokeRequest { id }).await?.header),
            Self::Lock(lease) => {
                let response = node.lock(LockRequest { name, lease }).await?;
                Answer { key: response.key, ..at(response.header) }
            }
            Self::Campaign(lease, value) => {
                let response = node.campaign(CampaignRequest { name, lease, value }).await?;
                Answer { key: response.leader.unwrap().key, ..at(response.header) }
            }
            Self::Leader => {
                let response = node.leader(LeaderRequest { name }).await?;
                Answer { leader: response.kv, ..at(response.header) }
            }
            Self::Proclaim(leader, value) => {
                at(node.proclaim(ProclaimRequest { leader: Some(leader), value }).await?.header)
            }
            Self::Resign(leader) => {
                at(node.resign(ResignRequest { leader: Some(leader) }).await?.header)
            }
        })
    }

    /// The lease of a call that waits for its turn in the queue.
    pub(super) fn queued_lease(&self) -> Option<i64> {
        let (Self::Lock(lease) | Self::Campaign(lease, _)) = self else { return None };
        Some(*lease)
    }

    /// Checks a result. The call began when the log ended at `start`, and its member had revealed a revision.
    pub(super) fn check(
        &self,
        log: &Log,
        start: usize,
        revealed: i64,
        result: &Result<Answer, Error>,
    ) {
        let revision = match result {
            Err(Error::NoLeader | Error::Timeout | Error::Lagging) => return,
            Err(Error::Stopped) => panic!("a running member says that it has stopped"),
            Err(_) => None,
            Ok(answer) => Some(answer.revision),
        };
        let latest = log.latest();
        let is_current = revision.is_none_or(|it| it >= log.0[start].state.revision());
        let since = || log.0[start..].iter().map(|entry| &entry.state);
        let was_executed = |kind: Kind, result: Result<&TxnResponse, &Error>| {
            let mut commands = log.0[start + 1..].iter().filter_map(|it| it.command.as_ref());
            commands.any(|(command, found)| *command == kind && found.as_ref() == result)
        };
        let leads = |leader: &LeaderKey, revision| {
            latest
                .keys_at(revision)
                .find(|kv| kv.key == leader.key && kv.create_revision == leader.rev)
        };
        let is_right = match (self, result) {
            (Self::Txn(txn), _) => {
                let result = result.as_ref().map(|answer| answer.txn.as_ref().unwrap());
                let defects = defects(txn, &NodeLimits::default());
                if defects.is_empty() {
                    was_executed(Kind::Txn(txn.clone()), result)
                        || was_read(txn, log, start, revealed, result)
                } else {
                    result.is_err_and(|error| defects.contains(error))
                }
            }
            (Self::Compact(revision), _) => {
                let kind =
                    Kind::Compact(CompactionRequest { revision: *revision, physical: false });
                let response = |it: &Answer| TxnResponse {
                    header: header(it.revision),
                    ..TxnResponse::default()
                };
                was_executed(kind, result.as_ref().map(response).as_ref().map_err(|error| *error))
            }
            (Self::Sync, result) => result.is_ok() && is_current,
            (Self::Grant(id), Ok(_) | Err(Error::LeaseExists)) => {
                since().any(|it| it.leases.contains_key(id))
            }
            (Self::Revoke(id), Ok(_) | Err(Error::LeaseNotFound)) => {
                since().any(|it| !it.leases.contains_key(id))
            }
            (Self::Lock(lease) | Self::Campaign(lease, _), Ok(answer)) => {
                let first = latest.leader_at(answer.revision, NAME);
                is_current && first.is_some_and(|kv| kv.key == answer.key && kv.lease == *lease)
            }
            (
                Self::Lock(lease) | Self::Campaign(lease, _),
                Err(Error::SessionExpired | Error::LeaseNotFound),
            ) => since().any(|it| it.get(&super::locks::key(*lease)).is_none()),
            (Self::Leader, Ok(answer)) => {
                is_current && answer.leader.as_ref() == latest.leader_at(answer.revision, NAME)
            }
            (Self::Leader, Err(Error::NoneElected)) => {
                since().any(|it| it.leader_at(it.revision(), NAME).is_none())
            }
            (Self::Proclaim(leader, value), Ok(answer)) => leads(leader, answer.revision)
                .is_some_and(|kv| kv.value == *value && kv.lease == leader.lease),
            (Self::Proclaim(leader, _), Err(Error::NotElected)) => {
                leads(leader, latest.revision()).is_none()
            }
            (Self::Resign(leader), Ok(answer)) => leads(leader, answer.revision).is_none(),
            (_, result) => matches!(result, Err(Error::NoSpace | Error::TooExpensive)),
        };
        assert!(is_right, "a wrong result: {result:?}, for {self:?}");
    }
}

/// Whether a transaction that only reads has this result in a state that it may see.
fn was_read(
    txn: &TxnRequest,
    log: &Log,
    start: usize,
    revealed: i64,
    result: Result<&TxnResponse, &Error>,
) -> bool {
    let ranges = txn.success.iter().chain(&txn.failure).map(|operation| {
        let Some(Request::RequestRange(range)) = &operation.request else { return None };
        Some(range.serializable)
    });
    let Some(serializable) = ranges.collect::<Option<Vec<_>>>() else { return false };
    let first = if serializable.into_iter().min() == Some(true) { 0 } else { start };
    let mut states = log.0[first..].iter().rev().map(|entry| &entry.state);
    states.any(|state| {
        let has_result = |bytes| state.read(txn, bytes).as_ref() == result;
        state.revision() >= revealed
            && [READ_BYTES.get(), WRITE_BYTES.get()].into_iter().any(has_result)
    })
}
