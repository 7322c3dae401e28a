//! The state after each change of the log, and how far each member has come. A position counts changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

use lessor::{Change, LogIndex, MemberId, Transaction, Write};
use lessor_etcd::proto::store::Command;
use lessor_etcd::proto::store::command::Kind;
use lessor_etcd::{Error, Node, Replica, Settings};
use prost::Message as _;

use crate::property::Property::{Agreement, Refusal, Tenure};
use crate::property::{Violation, violated};
use crate::spec::KeySpace;

pub(crate) struct Model {
    /// By position. It has every change that any member has begun to commit.
    pub(crate) states: Vec<KeySpace>,
    log: Vec<Change>,
    /// The position at the end of each member's commits.
    boundaries: BTreeMap<LogIndex, usize>,
    processes: Vec<Process>,
    /// How often each write that a client has sent may still enter the log.
    permits: BTreeMap<Permit, u32>,
    /// Keys with their create revision: those that a lock or campaign has returned, and those that a node has deleted
    /// without a request.
    held: BTreeSet<(Vec<u8>, i64)>,
    withdrawn: BTreeSet<(Vec<u8>, i64)>,
    pub(crate) broken: Option<Violation>,
}

/// One life of a member.
pub(crate) struct Process {
    member: MemberId,
    pub(crate) replica: Replica,
    /// The position at which it started, or last installed a snapshot.
    pub(crate) loaded: Option<usize>,
    pub(crate) has_stopped: bool,
    /// Reads during its commits.
    pub(crate) probe: Weak<Node>,
    /// Those of its server, once that runs.
    pub(crate) server: Option<Settings>,
}

/// A write that a client has asked for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Permit {
    Command(Vec<u8>),
    Grant(i64),
}

impl Permit {
    pub(crate) fn of(command: &Kind) -> Self {
        let mut bytes = Vec::new();
        command.encode(&mut bytes);
        Self::Command(bytes)
    }

    /// Whether the error says that the write has not entered the log, and never will.
    pub(crate) fn is_void_after(&self, error: Error) -> bool {
        use Error::{
            Compacted, FutureRevision, KeyNotFound, LeaseNotFound, NoSpace, NotElected,
            TooExpensive,
        };
        let of_log = [
            KeyNotFound,
            LeaseNotFound,
            Compacted,
            FutureRevision,
            NoSpace,
            TooExpensive,
            NotElected,
        ];
        let may_be_logged = matches!(self, Self::Command(_)) && of_log.contains(&error);
        !(may_be_logged || matches!(error, Error::Timeout | Error::Stopped))
    }
}

impl Default for Model {
    fn default() -> Self {
        let (log, processes, permits, held, withdrawn, broken) = Default::default();
        let (states, boundaries) = (vec![KeySpace::default()], [(LogIndex(0), 0)].into());
        Self { states, log, boundaries, processes, permits, held, withdrawn, broken }
    }
}

impl Model {
    pub(crate) fn position(&self) -> usize {
        self.states.len() - 1
    }

    pub(crate) fn latest(&self) -> &KeySpace {
        &self.states[self.position()]
    }

    pub(crate) fn at(&self, index: LogIndex) -> &KeySpace {
        &self.states[self.position_of(index)]
    }

    /// Keeps the first violation.
    pub(crate) fn check(&mut self, check: impl FnOnce(&mut Self) -> Result<(), Violation>) {
        if self.broken.is_none() {
            self.broken = check(self).err();
        }
    }

    pub(crate) fn add_process(&mut self, member: MemberId, replica: Replica) -> usize {
        let probe = Weak::new();
        self.processes.push(Process {
            member,
            replica,
            loaded: None,
            has_stopped: false,
            probe,
            server: None,
        });
        self.processes.len() - 1
    }

    pub(crate) fn process(&self, process: usize) -> &Process {
        &self.processes[process]
    }

    /// A member's latest process.
    pub(crate) fn replica(&self, member: MemberId) -> Option<(usize, Replica)> {
        let process = self.processes.iter().rposition(|it| it.member == member)?;
        Some((process, self.processes[process].replica.clone()))
    }

    /// The position that a process shows its readers.
    pub(crate) fn applied(&self, process: usize) -> usize {
        self.position_of(self.processes[process].replica.applied())
    }

    pub(crate) fn note_loaded(&mut self, process: usize, is_snapshot: bool) {
        if is_snapshot || self.processes[process].loaded.is_none() {
            self.processes[process].loaded = Some(self.applied(process));
        }
    }

    pub(crate) fn note_stopped(&mut self, process: usize) {
        self.processes[process].has_stopped = true;
    }

    pub(crate) fn set_server(&mut self, process: usize, settings: Settings) {
        self.processes[process].server = Some(settings);
    }

    pub(crate) fn set_probe(&mut self, process: usize, probe: Weak<Node>) {
        self.processes[process].probe = probe;
    }

    pub(crate) fn check_process(&self, process: usize) -> Result<(), Violation> {
        let replica = &self.processes[process].replica;
        let expected = self.at(replica.applied()).revision();
        Agreement.require(replica.revision() == expected, || {
            format!("expected revision {expected}, got {replica:?}")
        })
    }

    pub(crate) fn permit(&mut self, permit: &Permit) {
        *self.permits.entry(permit.clone()).or_default() += 1;
    }

    /// A write has entered the log, or was refused. Each request does only one of these, once. Writes that nodes make
    /// on their own have no permit.
    pub(crate) fn use_up(&mut self, permit: &Permit) -> Result<(), Violation> {
        let Some(count) = self.permits.get_mut(permit) else { return Ok(()) };
        Refusal.require(*count > 0, || {
            let write = match permit {
                Permit::Command(bytes) => format!("{:?}", Command::decode(&**bytes).unwrap().kind),
                Permit::Grant(id) => format!("the grant of {id}"),
            };
            format!("a write is in the log twice, or although it was refused: {write}")
        })?;
        *count -= 1;
        Ok(())
    }

    /// A lock or campaign has returned this key.
    pub(crate) fn note_held(&mut self, key: &[u8], created: i64) -> Result<(), Violation> {
        self.held.insert((key.to_vec(), created));
        self.check_tenure()
    }

    /// Follows a member's transaction. The first member to reach a change applies it.
    pub(crate) fn follow(&mut self, transaction: &Transaction) -> Result<(), Violation> {
        let mut position = self.boundaries[&transaction.after];
        for change in &transaction.changes {
            if position == self.log.len() {
                self.apply(change)?;
            }
            Agreement.require(self.log[position] == *change, || {
                format!("members differ at {change:?}")
            })?;
            position += 1;
        }
        self.boundaries.insert(transaction.applied, position);
        Ok(())
    }

    /// After a violation the model no longer follows the log, and the position does not matter.
    fn position_of(&self, index: LogIndex) -> usize {
        if self.broken.is_some() { 0 } else { self.boundaries[&index] }
    }

    fn apply(&mut self, change: &Change) -> Result<(), Violation> {
        let mut state = self.latest().clone();
        match change {
            Change::Write(Write::PutLease(record)) => {
                let (id, ttl) = (record.id.get(), record.ttl.as_millis() / 1_000);
                // A checkpoint writes the lease again.
                if state.leases.insert(id, ttl.try_into().unwrap()).is_none() {
                    self.use_up(&Permit::Grant(id))?;
                }
            }
            Change::Write(Write::DeleteLease(id)) => state.revoke(id.get()),
            Change::Host(_, host) => {
                let Command { kind, quota, automatic } = Command::decode(&*host.payload).unwrap();
                let (kind, next) = (kind.unwrap(), state.revision() + 1);
                let (permit, _) = (Permit::of(&kind), state.execute(&kind, quota));
                if !automatic {
                    self.use_up(&permit)?;
                }
                if !self.permits.contains_key(&permit) {
                    // Nodes make transactions for locks, but no plain put.
                    Refusal.require(!matches!(kind, Kind::Put(_)), || {
                        format!("no client has sent {kind:?}")
                    })?;
                    let deleted = state.deleted(next);
                    self.withdrawn.extend(deleted.map(|kv| (kv.key.clone(), kv.create_revision)));
                    self.check_tenure()?;
                }
            }
            Change::Write(_) | Change::RangeDelete(_) | Change::HostState(_) => {
                unreachable!("there are no items")
            }
        }
        self.states.push(state);
        self.log.push(change.clone());
        Ok(())
    }

    fn check_tenure(&self) -> Result<(), Violation> {
        let lost = self.held.intersection(&self.withdrawn).next();
        Tenure.require(lost.is_none(), || format!("a clean-up deleted the held key {lost:?}"))
    }
}

/// For the canaries. Revision 2 puts `a` and `b`, 3 puts `a` under lease 7, 4 revokes it, and 5 puts `c`. Each has the
/// position before its number.
pub(crate) fn sample() -> Model {
    let (mut model, mut state) = (Model::default(), KeySpace::default());
    state.leases.insert(7, 2);
    for puts in [&[("a", 0), ("b", 0)][..], &[("a", 7)], &[], &[("c", 0)]] {
        match puts {
            [] => state.revoke(7),
            puts => drop(state.execute(&sample_write(puts), 1 << 30).unwrap()),
        }
        model.states.push(state.clone());
    }
    model.add_process(MemberId(1), Replica::new());
    model
}

/// Puts keys under leases.
pub(crate) fn sample_write(puts: &[(&str, i64)]) -> Kind {
    use lessor_etcd::proto::etcdserverpb::{PutRequest, TxnRequest, request_op::Request};
    let put = |&(key, lease): &(&str, i64)| {
        Request::RequestPut(PutRequest { key: key.into(), lease, ..PutRequest::default() }).into()
    };
    Kind::Txn(TxnRequest { success: puts.iter().map(put).collect(), ..TxnRequest::default() })
}

#[test]
fn canary_wrong_member() {
    let mut model = sample();
    assert_eq!(violated(model.check_process(0)), None);
    model.boundaries.insert(LogIndex(0), 1);
    assert_eq!(violated(model.check_process(0)), Some(Agreement));
}

#[test]
fn canary_refused_write_in_the_log() {
    let (mut model, permit) = (sample(), Permit::Grant(1));
    model.permit(&permit);
    assert_eq!([(); 2].map(|()| violated(model.use_up(&permit))), [None, Some(Refusal)]);
}

#[test]
fn canary_withdrawn_holder() {
    let mut model = Model { withdrawn: [(b"a".to_vec(), 2)].into(), ..sample() };
    assert_eq!(
        [3, 2].map(|created| violated(model.note_held(b"a", created))),
        [None, Some(Tenure)]
    );
}
