//! The state after each change of the log, and how far each member has come. A position counts changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Instant;

use futures_util::FutureExt as _;
use lessor::{Change, LogIndex, MemberId, Transaction, Write};
use lessor_etcd::internal::store::Command;
use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::proto::etcdserverpb::MemberListRequest;
use lessor_etcd::{Error, Node, Replica};
use lessor_etcd_sim::internal::describe;
use lessor_sim::internal::server::{Machine, Note, NoteKind};
use prost::Message as _;
use test_support::etcd::spec::{KeySpace, RESERVED_LEASE};

use crate::server::checkers::compactor;
use crate::server::profile::Profile;
use crate::server::program::Server;
use crate::server::property::Property::{Agreement, Membership, Refusal, Tenure};
use crate::server::property::{Violation, violated};

pub(crate) struct Model {
    /// The state at each position. It includes every change that any member has begun to commit.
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
    /// The values that clients have sent in a campaign or a proclaim.
    pub(crate) proclaimed: BTreeSet<Vec<u8>>,
    /// When each revision after the first was reached.
    reached: Vec<Instant>,
    /// The leader of each term, as members have reported it.
    pub(crate) leaders: BTreeMap<u64, u64>,
    /// The hash for each compaction revision and revision, as members have reported it.
    pub(crate) hashes: BTreeMap<(i64, i64), u32>,
    /// Drawn by the first process that needs it.
    profile: Option<Profile>,
    /// Whether the audit has begun.
    pub(crate) is_calm: bool,
    pub(crate) broken: Option<Violation>,
}

/// One process of a member, from its start to its exit.
pub(crate) struct Process {
    pub(crate) member: MemberId,
    pub(crate) replica: Replica,
    /// The position at which the process started, or last installed a snapshot.
    pub(crate) loaded: Option<usize>,
    pub(crate) has_stopped: bool,
    /// The node that reads during the process's commits.
    pub(crate) probe: Weak<Node>,
    pub(crate) server: Option<Server>,
    /// The machine through which the model shows its writes in the trace.
    pub(crate) machine: Weak<Machine>,
    /// The highest revision in the process's KV responses, and the highest term in any of its responses.
    pub(crate) revealed: i64,
    pub(crate) term: u64,
    pub(crate) traffic: Traffic,
}

/// What the clients have exchanged with a process.
#[derive(Default)]
pub(crate) struct Traffic {
    pub(crate) requests: usize,
    pub(crate) response_bytes: usize,
    /// The number of calls for each method path and gRPC code.
    pub(crate) outcomes: BTreeMap<(String, i32), usize>,
}

/// The cluster ID and the term that a process already knew. Its later headers must not report older ones.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    pub(crate) cluster_id: u64,
    pub(crate) term: u64,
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
        let (reached, leaders, hashes, profile, is_calm) = Default::default();
        let states = vec![KeySpace::default()];
        let boundaries = [(LogIndex(0), 0)].into();
        Self {
            states,
            log,
            boundaries,
            processes,
            permits,
            held,
            withdrawn,
            proclaimed: BTreeSet::new(),
            reached,
            leaders,
            hashes,
            profile,
            is_calm,
            broken,
        }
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

    pub(crate) fn profile(&mut self, random: &dyn Fn() -> u64) -> Profile {
        *self.profile.get_or_insert_with(|| Profile::draw(random))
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
            machine: Weak::new(),
            revealed: 0,
            term: 0,
            traffic: Traffic::default(),
        });
        self.processes.len() - 1
    }

    pub(crate) fn process(&self, process: usize) -> &Process {
        &self.processes[process]
    }

    pub(crate) fn process_mut(&mut self, process: usize) -> &mut Process {
        &mut self.processes[process]
    }

    pub(crate) fn last_process(&self, member: MemberId) -> Option<usize> {
        self.processes.iter().rposition(|it| it.member == member)
    }

    pub(crate) fn known_of(&self, process: usize) -> Known {
        let cluster_id = self.states[self.applied(process)].cluster_id;
        Known { cluster_id, term: self.processes[process].term }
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

    pub(crate) fn check_process(&self, process: usize) -> Result<(), Violation> {
        let replica = &self.processes[process].replica;
        let state = self.at(replica.applied());
        Agreement.require(replica.revision() == state.revision(), || {
            format!("expected revision {}, got {replica:?}", state.revision())
        })?;
        // This checks the stored member list. The server's RPC takes the roles from Raft instead.
        let Some(node) = self.processes[process].probe.upgrade() else { return Ok(()) };
        let list =
            node.member_list(MemberListRequest::default()).now_or_never().and_then(Result::ok);
        Membership
            .require(list.as_ref().is_none_or(|it| state.members.values().eq(&it.members)), || {
                format!("expected the members {:?}, got {list:?}", state.members)
            })
    }

    pub(crate) fn permit(&mut self, permit: &Permit) {
        *self.permits.entry(permit.clone()).or_default() += 1;
    }

    /// Consumes a permit when a write enters the log or is refused. Each request does only one of these, once. Writes
    /// that nodes make on their own have no permit.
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

    /// Records that a lock or campaign has returned this key.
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
    pub(crate) fn position_of(&self, index: LogIndex) -> usize {
        if self.broken.is_some() { 0 } else { self.boundaries[&index] }
    }

    fn apply(&mut self, change: &Change) -> Result<(), Violation> {
        let mut state = self.latest().clone();
        match change {
            Change::Write(Write::PutLease(record)) => {
                let id = record.id.get();
                let ttl = record.ttl.as_millis() / 1_000;
                // A checkpoint writes the lease again.
                if state.leases.insert(id, ttl.try_into().unwrap()).is_none() {
                    state.grants += u64::from(id != RESERVED_LEASE);
                    self.use_up(&Permit::Grant(id))?;
                }
            }
            Change::Write(Write::DeleteLease(id)) => {
                state.revoke(id.get());
                self.show_change(&state);
            }
            Change::Host(_, host) => {
                let Command { kind, quota, automatic, .. } =
                    Command::decode(&*host.payload).unwrap();
                let kind = kind.unwrap();
                let next = state.revision() + 1;
                let permit = Permit::of(&kind);
                let requested = state.compacted_on_request;
                let _ = state.execute(&kind, quota);
                self.show_change(&state);
                if let (true, Kind::Compact(request)) = (automatic, &kind) {
                    state.compacted_on_request = requested;
                    let retention = self.profile.and_then(|it| it.retention);
                    compactor::retention(
                        retention,
                        &self.reached,
                        request.revision,
                        Instant::now(),
                    )?;
                } else {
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
            Change::Write(Write::PutItem(item, _)) => _ = state.items.insert(item.key().to_vec()),
            Change::Write(Write::DeleteItem(item)) => _ = state.items.remove(item.key()),
            Change::RangeDelete(delete) => {
                delete.items.iter().for_each(|item| _ = state.items.remove(item.key()));
            }
            Change::HostState(_) => {
                unreachable!("only a snapshot has {change:?}")
            }
        }
        self.reached.resize(usize::try_from(state.revision() - 1).unwrap(), Instant::now());
        self.states.push(state);
        self.log.push(change.clone());
        Ok(())
    }

    /// Shows the revisions and the compaction by which `next` follows the latest state.
    fn show_change(&self, next: &KeySpace) {
        let Some(machine) = self.processes.iter().find_map(|it| it.machine.upgrade()) else {
            return;
        };
        for revision in self.latest().revision() + 1..=next.revision() {
            let events = Vec::from_iter(next.events(revision).cloned());
            machine.note_write(describe::write(revision, &events));
        }
        if next.compacted != self.latest().compacted {
            let text = format!("etcd compacts up to revision {}", next.compacted);
            machine.note_write(Note::new(NoteKind::Compaction, text));
        }
    }

    fn check_tenure(&self) -> Result<(), Violation> {
        let Some((key, created)) = self.held.intersection(&self.withdrawn).next() else {
            return Ok(());
        };
        let message = format!(
            "a clean-up deleted the held key {key:?}, which was created at revision {created}"
        );
        Err(Violation::new(Tenure, message).about(key))
    }
}

/// For the canaries. Revision 2 puts `a` and `b`, 3 puts `a` under lease 7, 4 revokes it, and 5 puts `c`. Revision N is
/// at position N - 1.
pub(crate) fn sample() -> Model {
    let mut model = Model::default();
    let mut state = KeySpace::default();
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
    let mut model = sample();
    let permit = Permit::Grant(1);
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
