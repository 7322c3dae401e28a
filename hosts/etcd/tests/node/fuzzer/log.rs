//! The cluster's log, with the state of the naive key space after each entry.

use std::fmt;

use lessor::{
    Change, LeaseId, LeaseRecord, LogIndex, Request, RequestError, Response, TimeToLive, Ttl, Write,
};
use lessor_etcd::Error;
use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::internal::store::reply::Refusal;
use lessor_etcd::internal::store::{Command, Reply};
use lessor_etcd::proto::etcdserverpb::TxnResponse;
use prost::Message as _;
use test_support::etcd::spec::KeySpace;

use super::words;

/// The TTL that every renew and read finds. It is longer than any case.
pub(super) const TTL_SECS: i64 = 1_000;

pub(super) type Outcome = Result<Response, RequestError>;

/// The entries by index, from an empty one at 0.
pub(super) struct Log(pub(super) Vec<Entry>);

#[derive(Default)]
pub(super) struct Entry {
    pub(super) change: Option<Change>,
    pub(super) command: Option<(Kind, Result<TxnResponse, Error>)>,
    /// Whether the command is a write of a Lock or Campaign call.
    pub(super) is_claim: bool,
    pub(super) state: KeySpace,
}

impl Log {
    pub(super) fn new() -> Self {
        Self(vec![Entry::default()])
    }

    pub(super) fn end(&self) -> usize {
        self.0.len() - 1
    }

    pub(super) fn latest(&self) -> &KeySpace {
        &self.0[self.end()].state
    }

    /// Does what the leader's engine does with a request.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a node sends few kinds of requests")]
    pub(super) fn execute(&mut self, request: &Request) -> Outcome {
        let index = LogIndex(self.0.len() as u64);
        let mut state = self.latest().clone();
        let exists = |id: LeaseId| state.leases.contains_key(&id.get());
        let refused = |error| Err(RequestError::Refused(error));
        let ttl = Ttl::from_secs(TTL_SECS.cast_unsigned());
        match *request {
            Request::GrantOnce { request, ttl } if exists(request.lease()) => {
                Ok(Response::Granted { id: request.lease(), ttl, index: LogIndex(index.0 - 1) })
            }
            Request::GrantOnce { request, ttl } => Ok(self.grant(request.lease(), ttl)),
            Request::Grant { id: Some(id), .. } if exists(id) => {
                refused(lessor::Error::LeaseExists)
            }
            Request::Grant { id: Some(id), ttl } => Ok(self.grant(id, ttl)),
            Request::Revoke { id } | Request::Renew { id } if !exists(id) => {
                refused(lessor::Error::LeaseNotFound)
            }
            Request::Renew { .. } => Ok(Response::Renewed { ttl }),
            Request::TimeToLive { id } => {
                let record = LeaseRecord { id, ttl, remaining: None };
                let found = TimeToLive { record, remaining: ttl.into(), items: 0 };
                Ok(Response::TimeToLive(exists(id).then_some(found)))
            }
            Request::Revoke { id } => {
                state.revoke(id.get());
                let change = Some(Change::Write(Write::DeleteLease(id)));
                self.0.push(Entry { change, command: None, is_claim: false, state });
                Ok(Response::Applied { index })
            }
            Request::Host(ref host) => {
                let Command { kind, quota, claimant, .. } =
                    Command::decode(&*host.payload).unwrap();
                let kind = kind.unwrap();
                let result = state.execute(&kind, quota);
                let reply = reply(&result).encode_to_vec();
                let change = Some(Change::Host(index, host.clone().into()));
                self.0.push(Entry {
                    change,
                    command: Some((kind, result)),
                    is_claim: claimant > Some(0),
                    state,
                });
                Ok(Response::Host { index, reply })
            }
            _ => unreachable!("no call of the fuzzer sends \"{request}\""),
        }
    }

    fn grant(&mut self, id: LeaseId, ttl: Ttl) -> Response {
        let mut state = self.latest().clone();
        state.leases.insert(id.get(), 0);
        let change = Some(Change::Write(Write::PutLease(LeaseRecord { id, ttl, remaining: None })));
        self.0.push(Entry { change, command: None, is_claim: false, state });
        Response::Granted { id, ttl, index: LogIndex(self.end() as u64) }
    }
}

/// The entry's outcome.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.command {
            Some((_, Err(error))) => write!(f, "refused with {error:?}")?,
            Some((Kind::Txn(_), Ok(response))) => f.write_str(&words::response("Txn", response))?,
            _ => write!(f, "revision {}", self.state.revision())?,
        }
        if self.state.compacted > 0 {
            write!(f, ", compacted at {}", self.state.compacted)?;
        }
        Ok(())
    }
}

pub(super) fn reply(result: &Result<TxnResponse, Error>) -> Reply {
    let refusal = match result {
        Ok(_) => Refusal::None,
        Err(Error::KeyNotFound) => Refusal::KeyNotFound,
        Err(Error::LeaseNotFound) => Refusal::LeaseNotFound,
        Err(Error::Compacted) => Refusal::Compacted,
        Err(Error::FutureRevision) => Refusal::FutureRevision,
        Err(Error::NoSpace) => Refusal::NoSpace,
        Err(Error::TooExpensive) => Refusal::TooExpensive,
        Err(error) => unreachable!("{error}"),
    };
    Reply { refusal: refusal.into(), response: result.clone().ok() }
}
