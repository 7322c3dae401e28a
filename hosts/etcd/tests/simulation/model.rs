//! A naive key space that keeps a full copy for each revision. It knows only the requests that the clients make.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Change, LogIndex, Transaction, Write};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::compare::TargetUnion;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest};
use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_etcd::proto::mvccpb::{Event, KeyValue};
use lessor_etcd::proto::store::Command;
use lessor_etcd::proto::store::command::Kind;
use prost::Message as _;

use crate::property::Property::{Agreement, Exclusion, KeyLifetime, Linearizable};
use crate::property::{Violation, violated};

type Keys = BTreeMap<Vec<u8>, KeyValue>;

/// The revision after a command, and whether its comparisons held.
pub(crate) type Outcome = Result<(i64, bool), Error>;

pub(crate) struct Model {
    /// From revision 1 on.
    states: Vec<Keys>,
    pub(crate) events: Vec<Event>,
    pub(crate) compacted: i64,
    leases: BTreeSet<i64>,
    log: Vec<Change>,
    /// The length of `log` and the revision at the end of each member's commits.
    boundaries: BTreeMap<LogIndex, (usize, i64)>,
    /// The revision after each change of `log`.
    revisions: Vec<i64>,
    outcomes: Vec<(Kind, Outcome)>,
    /// The highest revision that any client has seen.
    revealed: i64,
    pub(crate) broken: Option<Violation>,
}

/// What was known when a request began.
#[derive(Clone, Copy)]
pub(crate) struct Start {
    commands: usize,
    revealed: i64,
}

impl Default for Model {
    fn default() -> Self {
        let (events, leases, log, revisions, outcomes, broken) = Default::default();
        let (states, boundaries) = (vec![Keys::new()], [(LogIndex(0), (0, 1))].into());
        Self {
            states,
            events,
            compacted: -1,
            leases,
            log,
            boundaries,
            revisions,
            outcomes,
            revealed: 1,
            broken,
        }
    }
}

impl Model {
    pub(crate) fn revision(&self) -> i64 {
        self.states.len().try_into().unwrap()
    }

    pub(crate) fn start(&self) -> Start {
        Start { commands: self.outcomes.len(), revealed: self.revealed }
    }

    pub(crate) fn reveal(&mut self, revision: i64) {
        self.revealed = self.revealed.max(revision);
    }

    /// Keeps the first violation.
    pub(crate) fn check(&mut self, check: impl FnOnce(&mut Self) -> Result<(), Violation>) {
        if self.broken.is_none() {
            self.broken = check(self).err();
        }
    }

    /// Follows a member's transaction. The first member to reach a change applies it.
    pub(crate) fn follow(&mut self, transaction: &Transaction) -> Result<(), Violation> {
        let mut position = self.boundaries[&transaction.after].0;
        for change in &transaction.changes {
            if position == self.log.len() {
                self.apply(change)?;
            }
            Agreement.require(self.log[position] == *change, || {
                format!("members differ at {change:?}")
            })?;
            position += 1;
        }
        let revision = self.revisions[..position].last().copied().unwrap_or(1);
        self.boundaries.insert(transaction.applied, (position, revision));
        Ok(())
    }

    pub(crate) fn check_member(&self, applied: LogIndex, revision: i64) -> Result<(), Violation> {
        let expected = self.boundaries[&applied].1;
        Agreement.require(revision == expected, || {
            format!("expected revision {expected} at {applied}, got {revision}")
        })
    }

    /// A write took effect between its start and its response, with that result.
    pub(crate) fn check_write(
        &mut self,
        start: Start,
        command: Kind,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        if matches!(outcome, Err(Error::Timeout | Error::NoLeader | Error::Stopped)) {
            return Ok(());
        }
        self.reveal(outcome.map_or(0, |(revision, _)| revision));
        let write = (command, outcome);
        Linearizable.require(self.outcomes[start.commands..].contains(&write), || {
            format!("the log has no {write:?}")
        })
    }

    pub(crate) fn check_read(
        &mut self,
        start: Start,
        request: &RangeRequest,
        response: Result<RangeResponse, Error>,
    ) -> Result<(), Violation> {
        let oldest = if request.serializable { 1 } else { start.revealed };
        let is_plausible = match &response {
            Ok(response) => (oldest..=self.revision()).contains(&response.header.unwrap().revision),
            Err(Error::Compacted) => request.revision < self.compacted,
            Err(Error::FutureRevision) => request.revision > oldest,
            Err(error) => error.code() == Error::Timeout.code(),
        };
        Linearizable.require(is_plausible, || {
            format!("after revision {oldest}, {request:?} got {response:?}")
        })?;
        let Ok(RangeResponse { header: Some(header), kvs, .. }) = response else { return Ok(()) };
        self.reveal(header.revision);
        let revision = if request.revision > 0 { request.revision } else { header.revision };
        let expected =
            Vec::from_iter(self.range(revision, &request.key, &request.range_end).cloned());
        let mut different =
            kvs.iter().chain(&expected).filter(|kv| kvs.contains(kv) != expected.contains(kv));
        let property = if different.any(|kv| kv.lease != 0) { KeyLifetime } else { Linearizable };
        property.require(kvs == expected, || {
            format!("expected {expected:?} at revision {revision}, got {kvs:?}")
        })
    }

    /// When a lock was granted, its key was the oldest.
    pub(crate) fn check_lock(&self, revision: i64, key: &[u8]) -> Result<(), Violation> {
        let first = self.range(revision, b"lock/", b"lock0").min_by_key(|kv| kv.create_revision);
        Exclusion.require(first.is_some_and(|kv| kv.key == key), || {
            format!("{key:?} got the lock of {first:?} at {revision}")
        })
    }

    fn range(&self, revision: i64, key: &[u8], end: &[u8]) -> impl Iterator<Item = &KeyValue> {
        let state = self.states.get(usize::try_from(revision - 1).unwrap());
        state.into_iter().flat_map(Keys::values).filter(move |kv| contains(key, end, &kv.key))
    }

    pub(crate) fn apply(&mut self, change: &Change) -> Result<(), Violation> {
        let (mut keys, before) = (self.states.last().unwrap().clone(), self.events.len());
        let mut command = None;
        match change {
            Change::Write(Write::PutLease(record)) => drop(self.leases.insert(record.id.get())),
            Change::Write(Write::DeleteLease(id)) => {
                self.leases.remove(&id.get());
                self.delete(&mut keys, |kv| kv.lease == id.get());
            }
            Change::Host(_, host) => {
                let kind = Command::decode(&*host.payload).unwrap().kind.unwrap();
                let is_repeated = matches!(kind, Kind::Put(_))
                    && self.outcomes.iter().any(|(old, _)| *old == kind);
                Linearizable.require(!is_repeated, || format!("{kind:?} is in the log twice"))?;
                command = Some((self.execute(&mut keys, &kind), kind));
            }
            Change::Write(_) | Change::RangeDelete(_) | Change::HostState(_) => {
                unreachable!("there are no items")
            }
        }
        if self.events.len() > before {
            self.states.push(keys);
        }
        let revision = self.revision();
        self.outcomes.extend(
            command.map(|(result, kind)| (kind, result.map(|succeeded| (revision, succeeded)))),
        );
        self.log.push(change.clone());
        self.revisions.push(revision);
        Ok(())
    }

    fn execute(&mut self, keys: &mut Keys, command: &Kind) -> Result<bool, Error> {
        match command {
            Kind::Put(put) => self.txn(keys, &Request::RequestPut(put.clone()).into()),
            Kind::Txn(txn) => self.txn(keys, txn),
            Kind::Compact(request) if request.revision <= self.compacted => Err(Error::Compacted),
            Kind::Compact(request) if request.revision > self.revision() => {
                Err(Error::FutureRevision)
            }
            Kind::Compact(request) => {
                self.compacted = request.revision;
                Ok(true)
            }
            Kind::Publish(_) | Kind::Membership(_) => Ok(true),
        }
    }

    fn txn(&mut self, keys: &mut Keys, txn: &TxnRequest) -> Result<bool, Error> {
        let succeeded = txn.compare.iter().all(|compare| {
            let revision = keys.get(&compare.key).map_or(0, |kv| kv.mod_revision);
            let created = keys.get(&compare.key).map_or(0, |kv| kv.create_revision);
            [TargetUnion::ModRevision(revision), TargetUnion::CreateRevision(created)]
                .map(Some)
                .contains(&compare.target_union)
        });
        let requests = if succeeded { &txn.success } else { &txn.failure }
            .iter()
            .filter_map(|it| it.request.as_ref());
        let lacks_lease = |it: &Request| matches!(it, Request::RequestPut(put) if put.lease != 0 && !self.leases.contains(&put.lease));
        if requests.clone().any(lacks_lease) {
            return Err(Error::LeaseNotFound);
        }
        for request in requests {
            match request {
                Request::RequestPut(put) => {
                    let (prev_kv, mod_revision) =
                        (keys.get(&put.key).cloned(), self.revision() + 1);
                    let (create_revision, version) = prev_kv
                        .as_ref()
                        .map_or((mod_revision, 1), |kv| (kv.create_revision, kv.version + 1));
                    let lease = prev_kv
                        .as_ref()
                        .filter(|_| put.ignore_lease)
                        .map_or(put.lease, |kv| kv.lease);
                    let (key, value) = (put.key.clone(), put.value.clone());
                    let kv = KeyValue { key, create_revision, mod_revision, version, value, lease };
                    keys.insert(kv.key.clone(), kv.clone());
                    self.events.push(Event {
                        r#type: EventType::Put.into(),
                        kv: Some(kv),
                        prev_kv,
                    });
                }
                Request::RequestDeleteRange(it) => {
                    self.delete(keys, |kv| contains(&it.key, &it.range_end, &kv.key));
                }
                Request::RequestRange(_) | Request::RequestTxn(_) => {}
            }
        }
        Ok(succeeded)
    }

    fn delete(&mut self, keys: &mut Keys, matches: impl Fn(&KeyValue) -> bool) {
        for (key, previous) in keys.extract_if(.., |_, kv| matches(kv)) {
            let kv = KeyValue { key, mod_revision: self.revision() + 1, ..KeyValue::default() };
            self.events.push(Event {
                r#type: EventType::Delete.into(),
                kv: Some(kv),
                prev_kv: Some(previous),
            });
        }
    }
}

pub(crate) fn contains(start: &[u8], end: &[u8], key: &[u8]) -> bool {
    if end.is_empty() { key == start } else { start <= key && key < end }
}

/// For the canaries. Revision 2 puts `a` and `b`, 3 puts `a` under lease 7, 4 revokes it, and 5 puts `c`.
pub(crate) fn sample() -> Model {
    use lessor_etcd::proto::etcdserverpb::PutRequest;
    let put = |key: &str, lease| {
        Request::RequestPut(PutRequest { key: key.into(), lease, ..PutRequest::default() })
    };
    let txn = |requests: &[Request]| {
        let success = requests.iter().cloned().map(Into::into).collect();
        let payload = Command {
            kind: Some(Kind::Txn(TxnRequest { success, ..TxnRequest::default() })),
            quota: 0,
        };
        Change::Host(
            LogIndex(1),
            Box::new(lessor::HostCommand {
                payload: payload.encode_to_vec(),
                ..Default::default()
            }),
        )
    };
    let mut model = Model { leases: [7].into(), ..Model::default() };
    let revoke = Change::Write(Write::DeleteLease(lessor::LeaseId::new(7).unwrap()));
    for change in
        [txn(&[put("a", 0), put("b", 0)]), txn(&[put("a", 7)]), revoke, txn(&[put("c", 0)])]
    {
        model.apply(&change).unwrap();
    }
    model
}

#[test]
fn canary_stale_and_wrong_reads() {
    let read = |revealed, revision, of| {
        let (mut model, request) =
            (sample(), RangeRequest { key: "a".into(), ..RangeRequest::default() });
        let header = Some(lessor_etcd::proto::etcdserverpb::ResponseHeader {
            revision,
            ..Default::default()
        });
        let response = RangeResponse {
            header,
            kvs: model.range(of, b"a", b"").cloned().collect(),
            ..Default::default()
        };
        violated(model.check_read(Start { commands: 0, revealed }, &request, Ok(response)))
    };
    assert_eq!(read(3, 3, 3), None);
    assert_eq!(read(4, 3, 3), Some(Linearizable));
    assert_eq!(read(1, 2, 1), Some(Linearizable));
    assert_eq!(read(1, 4, 3), Some(KeyLifetime), "it outlives its lease");
    assert_eq!(read(1, 3, 4), Some(KeyLifetime), "it ends before its lease");
}

#[test]
fn canary_writes_that_the_log_does_not_have() {
    let write = |commands, revision| {
        let mut model = sample();
        violated(model.check_write(
            Start { commands, revealed: 1 },
            model.outcomes[0].0.clone(),
            Ok((revision, true)),
        ))
    };
    assert_eq!(
        [write(0, 2), write(0, 3), write(1, 2)],
        [None, Some(Linearizable), Some(Linearizable)]
    );
}

#[test]
fn canary_wrong_members_and_lock_holders() {
    assert_eq!(violated(sample().check_member(LogIndex(0), 2)), Some(Agreement));
    assert_eq!(violated(sample().check_lock(2, b"lock/7")), Some(Exclusion));
}
