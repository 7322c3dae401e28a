//! raft-rs in lessor's terms, without I/O. Comments name the rules of docs/reference/contracts.md.

use std::collections::VecDeque;
use std::mem::take;
use std::time::Duration;

use lessor::{
    Confirmation, Entry, Instant, LogEvent, LogIndex, MemberId, Proposal, Role, StateAt, Term,
};
use protobuf::Message as _;
use raft::prelude::{Message, MessageType, Snapshot};
use raft::{INVALID_ID, RawNode, SnapshotStatus, StateRole, Storage as _};

use crate::Error;
use crate::raft_storage::{RaftStorage, Record};

const TICK: Duration = Duration::from_millis(200);
const ELECTION_TICKS: usize = 5;
/// How many applied entries stay for a lagging member. One that lags further gets a snapshot.
const KEPT_ENTRIES: u64 = 5_000;

/// What [`Consensus`] asks of its caller.
pub enum Task {
    Send(MemberId, Vec<u8>),
    /// Make this durable, and then call [`Consensus::handle_saved`].
    Save(Record),
    Report(LogEvent),
}

pub struct Consensus {
    node: RawNode<RaftStorage>,
    kept_entries: u64,
    next_tick: Instant,
    /// The role that was last reported.
    role: Role,
    tasks: VecDeque<Task>,
    /// The number of the `Ready` that is being saved, and the tasks that wait for it.
    saving: Option<(u64, Vec<Task>)>,
}

impl Consensus {
    /// Rebuilds the log from its saved records. It will deliver the entries after `applied`.
    pub fn open(
        member: MemberId,
        members: &[MemberId],
        records: &[Record],
        applied: LogIndex,
    ) -> Result<Self, Error> {
        let mut storage = RaftStorage::default();
        storage.voters.voters = members.iter().map(|member| member.0).collect();
        for record in records {
            storage.apply(record)?;
        }
        if applied.0 > storage.last_index()? {
            return Err(format!("the store is at {applied}, past the log; start a new log").into());
        }
        let mut tasks = VecDeque::new();
        // `no-gaps`: the last process may have saved a snapshot, and died before the lease store had it.
        if storage.snapshot.get_metadata().index > applied.0 {
            tasks.push_back(install(&storage.snapshot)?);
        }
        storage.hard_state.commit = storage.hard_state.commit.max(applied.0);
        // Each member has its own fixed timeout, because a random one would not replay from a seed.
        let timeout = ELECTION_TICKS + members.iter().filter(|other| **other <= member).count();
        let config = raft::Config {
            id: member.0,
            applied: applied.0.max(storage.first_index()? - 1),
            heartbeat_tick: 1,
            election_tick: ELECTION_TICKS,
            min_election_tick: timeout,
            max_election_tick: timeout + 1,
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: 1 << 20,
            ..raft::Config::default()
        };
        let node = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?;
        let role = Role::Follower { leader: None };
        Ok(Self {
            node,
            kept_entries: KEPT_ENTRIES,
            next_tick: Instant::ZERO,
            role,
            tasks,
            saving: None,
        })
    }

    /// Keeps so few entries that a test reaches snapshots. In production, a slow follower would get one after another.
    pub fn compact_eagerly(&mut self) {
        self.kept_entries = 4;
    }

    pub fn propose(&mut self, proposal: &Proposal) {
        // `own-term`: raft-rs would forward the proposal, or append it in a later term.
        if matches!(self.role, Role::Leader { term, .. } if term == proposal.term) {
            let data = postcard::to_stdvec(proposal).expect("a proposal can be encoded");
            // A refused proposal counts as lost.
            let _ = self.node.propose(Vec::new(), data);
        }
    }

    pub fn confirm(&mut self, confirmation: Confirmation) {
        // `read-index`: raft-rs would give a follower the leader's index.
        if matches!(self.role, Role::Leader { .. }) {
            self.node.read_index(confirmation.0.to_be_bytes().into());
            self.report_changes();
        } else {
            self.report(LogEvent::Confirmed { confirmation, committed: None });
        }
    }

    pub fn campaign(&mut self) {
        if self.node.raft.leader_id != INVALID_ID {
            self.node.transfer_leader(self.node.raft.id);
        } else if self.is_saved() {
            let _ = self.node.campaign();
        }
        self.report_changes();
    }

    pub fn resign(&mut self) {
        if self.node.raft.state == StateRole::Leader {
            let term = self.node.raft.term;
            self.node.raft.become_follower(term, INVALID_ID);
            self.report_changes();
        }
    }

    /// Notes that the lease store has everything up to `applied`.
    pub fn applied(&mut self, applied: LogIndex) {
        self.node.mut_store().compact(applied.0.saturating_sub(self.kept_entries));
    }

    /// Takes the snapshot that `LogEvent::StateWanted` has asked for.
    pub fn state(&mut self, state: &StateAt) {
        // `snapshot`: the store may trail the delivered entries, so the label is the store's own index.
        let index = state.applied.0;
        let storage = self.node.mut_store();
        let Ok(term) = storage.term(index) else { return };
        storage.snapshot.data = postcard::to_stdvec(state).expect("a state can be encoded").into();
        let metadata = storage.snapshot.mut_metadata();
        metadata.index = index;
        metadata.term = term;
        metadata.set_conf_state(storage.voters.clone());
    }

    pub fn handle_message(&mut self, bytes: &[u8]) {
        // A message that cannot be decoded or is refused counts as lost.
        if let Ok(message) = Message::parse_from_bytes(bytes) {
            let _ = self.node.step(message);
            self.report_changes();
        }
    }

    pub fn handle_saved(&mut self) {
        let (number, waiting) = self.saving.take().expect("a record is being saved");
        self.node.on_persist_ready(number);
        self.node.advance_apply();
        self.tasks.extend(waiting);
        self.report_changes();
    }

    pub fn handle_timeout(&mut self, now: Instant) {
        if now < self.next_tick {
            return;
        }
        self.next_tick = now.saturating_add(TICK);
        if self.node.raft.state == StateRole::Leader || self.is_saved() {
            self.node.tick();
            self.report_changes();
        }
    }

    pub fn poll_timeout(&self) -> Instant {
        self.next_tick
    }

    pub fn poll_task(&mut self) -> Result<Option<Task>, Error> {
        while self.tasks.is_empty() && self.saving.is_none() && self.node.has_ready() {
            self.take_ready()?;
        }
        Ok(self.tasks.pop_front())
    }

    fn take_ready(&mut self) -> Result<(), Error> {
        let mut ready = self.node.ready();
        let record = self.node.store().record(&ready)?;
        self.node.mut_store().apply(&record)?;
        let mut waiting = Vec::new();
        if !ready.snapshot().is_empty() {
            waiting.push(install(ready.snapshot())?);
        }
        if !ready.committed_entries().is_empty() {
            let entries = ready.committed_entries().iter().map(decode).collect::<Result<_, _>>()?;
            waiting.push(Task::Report(LogEvent::Committed(entries)));
        }
        let messages = [ready.take_messages(), ready.take_persisted_messages()];
        let number = ready.number();
        let must_sync = ready.must_sync();
        self.node.advance_append_async(ready);
        for message in messages.into_iter().flatten() {
            if message.msg_type == MessageType::MsgSnapshot {
                // If the snapshot is lost, the follower rejects the next append, and gets another.
                self.node.report_snapshot(message.to, SnapshotStatus::Finish);
            }
            waiting.push(Task::Send(MemberId(message.to), message.write_to_bytes()?));
        }
        self.saving = Some((number, waiting));
        if must_sync {
            self.tasks.push_back(Task::Save(record));
        } else {
            self.handle_saved();
        }
        Ok(())
    }

    /// Reports what need not wait for the disk.
    fn report_changes(&mut self) {
        for read in take(&mut self.node.raft.read_states) {
            let number = read.request_ctx.try_into().expect("`confirm` has made the context");
            let confirmation = Confirmation(u64::from_be_bytes(number));
            self.report(LogEvent::Confirmed {
                confirmation,
                committed: Some(LogIndex(read.index)),
            });
        }
        let role = self.current_role();
        if role != self.role {
            self.role = role;
            self.report(LogEvent::Role(role));
        }
        if self.node.store().wants_snapshot.take() {
            self.report(LogEvent::StateWanted);
        }
    }

    fn current_role(&self) -> Role {
        let raft = &self.node.raft;
        // `new-term`, `confirm`: until a leader's first entry commits, its term may not be durable, and raft-rs drops
        // ReadIndex requests.
        if raft.state != StateRole::Leader || !raft.commit_to_current_term() {
            let is_known = ![INVALID_ID, raft.id].contains(&raft.leader_id);
            return Role::Follower { leader: is_known.then_some(MemberId(raft.leader_id)) };
        }
        if matches!(self.role, Role::Leader { .. }) {
            return self.role;
        }
        // `barrier`: that first entry is still the last.
        Role::Leader { term: Term(raft.term), barrier: LogIndex(raft.raft_log.last_index() - 1) }
    }

    fn report(&mut self, event: LogEvent) {
        self.tasks.push_back(Task::Report(event));
    }

    /// raft-rs panics if a member wins an election while it has unsaved entries.
    fn is_saved(&self) -> bool {
        self.node.raft.raft_log.persisted == self.node.raft.raft_log.last_index()
    }
}

fn install(snapshot: &Snapshot) -> Result<Task, Error> {
    Ok(Task::Report(LogEvent::Installed(postcard::from_bytes(&snapshot.data)?)))
}

/// `no-gaps`: the empty entry that starts a term is delivered too.
fn decode(entry: &raft::prelude::Entry) -> Result<Entry, Error> {
    let proposal =
        (!entry.data.is_empty()).then(|| postcard::from_bytes(&entry.data)).transpose()?;
    Ok(Entry { index: LogIndex(entry.index), term: Term(entry.term), proposal })
}
