//! A group of peers on a fake network. It checks the log's contract, and that nothing is promised before it is durable.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use lessor::driver::LogEvent;
use lessor::testing::LogChecker;
use lessor::{Command, Confirmation, LeaseId, LogIndex, MemberId, Proposal, StateAt};
use raft::eraftpb::MessageType;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::words::describe_message;
use crate::Settings;
use crate::codec::{self, Control};
use crate::limits::LogLimits;
use crate::lineage::Lineage;
use crate::peer::{Founding, Output, Peer};
use crate::storage::disk::Batch;
use crate::storage::model::Model;
use crate::storage::origin::Origin;
use crate::storage::snapshot::{Job, JobResult, Spools};

pub(super) const FOUNDERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

/// What all members of a group are configured with.
#[derive(Clone, Copy, Debug)]
pub(super) struct Setup {
    pub(super) group: u64,
    pub(super) election_ticks: u32,
    pub(super) keep: u64,
    pub(super) limits: LogLimits,
    pub(super) has_addresses: bool,
    pub(super) requires_all: bool,
    /// How long a restored member waits for lock holders, in ticks.
    pub(super) holder_wait: u64,
}

impl Setup {
    /// The limits are so low that windows fill, and a snapshot has several chunks.
    pub(super) const SMALL: Self = Self {
        group: 1,
        election_ticks: 10,
        keep: 8,
        limits: LogLimits { log: 4 << 10 },
        has_addresses: false,
        requires_all: false,
        holder_wait: 0,
    };

    fn open(self, settings: &Settings, origin: Option<Origin>, log: &Model, applied: u64) -> Peer {
        let mut founding = Founding::default();
        founding.requires_all = self.requires_all;
        founding.holders.length = Duration::from_secs(self.holder_wait);
        founding.holders.tick = Duration::from_secs(1);
        founding.holders.waited = log.waited;
        founding.origin = origin;
        founding.has_unique_index = origin.is_some();
        founding.lineage.clone_from(&log.lineage);
        founding.ranks.clone_from(&log.ranks);
        founding.addresses = settings.founders.iter().map(|id| (*id, format!("m{id}:1"))).collect();
        let saved = log.load(settings.member);
        let applied = LogIndex(applied);
        let peer =
            Peer::new(settings.clone(), founding, self.limits, Spools::default(), saved, applied);
        let mut peer = peer.expect("expected a member to open its own store, but it fails");
        peer.set_address(self.has_addresses.then(|| format!("m{}:1", settings.member)));
        peer
    }
}

pub(super) struct Machine {
    settings: Settings,
    pub(super) log: Model,
    pub(super) peer: Peer,
    pub(super) saving: Option<Box<Batch>>,
    pub(super) jobs: VecDeque<Job>,
    /// What the engine has yet to do, in order.
    pub(super) engine: VecDeque<Work>,
    /// The duration of a save in `run`, in ticks.
    pub(super) fsync: u64,
    /// The applied index of the lease store, and the one that is durable.
    pub(super) stored: u64,
    durable: u64,
    /// The last ReadIndex round that has succeeded.
    pub(super) confirmed: u64,
    /// The only peers that the transport must redial, once it has been told.
    pub(super) redialled: Option<Vec<MemberId>>,
}

#[derive(Clone, Copy)]
pub(super) enum Work {
    Apply(LogIndex),
    TakeSnapshot,
}

pub(super) struct Packet {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) bytes: Vec<u8>,
}

pub(super) struct World {
    pub(super) setup: Setup,
    random: ChaCha8Rng,
    pub(super) machines: BTreeMap<u64, Machine>,
    pub(super) network: VecDeque<Packet>,
    /// The origin of each founder that was restored.
    pub(super) origins: BTreeMap<u64, Origin>,
    /// The members at whose addresses another group runs, and the messages that were sent there.
    pub(super) foreign: Vec<u64>,
    pub(super) outbound: Vec<Packet>,
    /// The member that neither sends nor receives.
    pub(super) cut_off: Option<u64>,
    /// The member that sends, but does not receive.
    pub(super) blocked: Option<u64>,
    /// The number of further snapshot chunks that arrive with a flipped bit.
    pub(super) corruptions: u32,
    pub(super) checker: LogChecker,
    /// The last entry that was committed anywhere.
    pub(super) end: LogIndex,
    pub(super) proposals: u64,
    /// The members that have stopped, and why.
    pub(super) ended: BTreeMap<u64, String>,
}

impl World {
    pub(super) fn bootstrap(setup: Setup, founders: &[MemberId], seed: u64) -> Self {
        let mut world = Self {
            setup,
            random: ChaCha8Rng::seed_from_u64(seed),
            machines: BTreeMap::new(),
            network: VecDeque::new(),
            origins: BTreeMap::new(),
            foreign: Vec::new(),
            outbound: Vec::new(),
            cut_off: None,
            blocked: None,
            corruptions: 0,
            checker: LogChecker::new(),
            end: LogIndex(0),
            proposals: 0,
            ended: BTreeMap::new(),
        };
        for member in founders {
            world.start(member.0, founders.into());
        }
        world
    }

    /// Makes this a group that was recovered from another, on other addresses.
    pub(super) fn descend_from(&mut self, lineage: &Lineage) {
        for (member, machine) in &mut self.machines {
            machine.peer.founding.lineage = lineage.clone();
            machine
                .peer
                .set_address(self.setup.has_addresses.then(|| format!("staging{member}:1")));
        }
    }

    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.random.next_u64() % end
    }

    pub(super) fn machine(&mut self, member: u64) -> &mut Machine {
        self.machines.get_mut(&member).unwrap()
    }

    /// The members that have not stopped.
    pub(super) fn running(&self) -> Vec<u64> {
        self.machines.keys().copied().filter(|id| !self.ended.contains_key(id)).collect()
    }

    /// A running member that serves as the leader.
    pub(super) fn leader(&self) -> Option<u64> {
        self.running().into_iter().find(|id| self.machines[id].peer.members().is_ok())
    }

    /// Starts a machine with an empty disk.
    pub(super) fn start(&mut self, member: u64, founders: Vec<MemberId>) {
        let settings = self.settings(member, founders);
        self.boot(settings, Model::default(), 0);
    }

    /// Starts a founder whose store was restored at the index of its lineage.
    pub(super) fn restore(&mut self, member: u64, founders: Vec<MemberId>, lineage: Lineage) {
        let index = lineage.founded_at;
        let origin = Origin { parent: self.setup.group, index, backup: Some(1), is_advanced: true };
        self.origins.insert(member, origin);
        let settings = self.settings(member, founders);
        self.boot(settings, Model { lineage, ..Model::default() }, index);
    }

    fn settings(&mut self, member: u64, founders: Vec<MemberId>) -> Settings {
        let Setup { group, election_ticks, keep, .. } = self.setup;
        let seed = self.random.next_u64();
        Settings { member: MemberId(member), founders, group, election_ticks, keep, seed }
    }

    /// Crashes a process, and restarts it from its disk.
    pub(super) fn restart(&mut self, member: u64) {
        let Machine { mut settings, log, durable, .. } = self.machines.remove(&member).unwrap();
        settings.seed = settings.seed.wrapping_add(1);
        self.ended.remove(&member);
        self.boot(settings, log, durable);
    }

    fn boot(&mut self, settings: Settings, log: Model, durable: u64) {
        let member = settings.member;
        self.checker.start(member, LogIndex(durable));
        let machine = Machine {
            peer: self.setup.open(&settings, self.origins.get(&member.0).copied(), &log, durable),
            settings,
            log,
            saving: None,
            jobs: VecDeque::new(),
            engine: VecDeque::new(),
            fsync: 0,
            stored: durable,
            durable,
            confirmed: 0,
            redialled: None,
        };
        self.machines.insert(member.0, machine);
        self.with(member.0, |_| {});
    }

    /// Gives a peer an input, and takes its outputs.
    pub(super) fn with(&mut self, member: u64, input: impl FnOnce(&mut Machine)) {
        let machine = self.machines.get_mut(&member).unwrap();
        let voters = machine.peer.voters().members.voters.clone();
        let end = self.end;
        input(machine);
        while let Some(output) = self.machine(member).peer.poll_output().unwrap() {
            self.execute(member, output);
        }
        self.assert_wait_is_durable(member);
        let peer = &self.machines[&member].peer;
        peer.check();
        if self.end > end && peer.leads() {
            let index = self.end.0;
            let term = peer.node.raft.raft_log.term(index).unwrap();
            let has = |id: &&u64| self.machines.get(id).is_some_and(|it| it.log.has(index, term));
            let is_quorum = |voters: &[u64]| 2 * voters.iter().filter(has).count() > voters.len();
            assert!(
                is_quorum(&voters) || is_quorum(&peer.voters().members.voters),
                "expected entry {index} on a quorum of {voters:?} when member {member} commits it, but only {:?} have saved it",
                Vec::from_iter(voters.iter().filter(has))
            );
        }
    }

    /// An operator may restart a member as soon as it reports a wait.
    fn assert_wait_is_durable(&self, member: u64) {
        let Machine { settings, log, peer, durable, .. } = &self.machines[&member];
        if let Some(wait) = peer.wait().filter(|_| peer.waits_for_holders()) {
            let origin = self.origins.get(&member).copied();
            assert!(
                self.setup.open(settings, origin, log, *durable).waits_for_holders(),
                "expected member {member} to report only a saved wait, but a restart would end: {wait}"
            );
        }
    }

    fn execute(&mut self, member: u64, output: Output) {
        let machine = self.machine(member);
        match output {
            Output::Send(to, bytes) | Output::Reply(to, bytes) => {
                assert_is_durable(&bytes, &machine.log);
                self.network.push_back(Packet { from: member, to: to.0, bytes });
            }
            Output::SendBulk(to, bytes) => {
                self.network.push_back(Packet { from: member, to: to.0, bytes });
            }
            Output::Job(job) => machine.jobs.push_back(*job),
            Output::Save(batch) => {
                assert!(
                    machine.saving.replace(batch).is_none(),
                    "expected one save in flight, but member {member} starts a second"
                );
            }
            Output::Event(event) => self.handle_event(MemberId(member), event),
            Output::Peers(peers) => {
                let voters = machine.peer.voters();
                let is_listed = |id| id == member || peers.contains(&MemberId(id));
                assert!(
                    voters.has(member) && voters.all().all(is_listed),
                    "expected member {member} to dial its whole group, but it dials only {peers:?}"
                );
                machine.redialled = Some(peers);
            }
            Output::Address(..)
            | Output::Disconnect(_)
            | Output::Accepted(_)
            | Output::Store(..) => {}
        }
    }

    fn handle_event(&mut self, member: MemberId, event: LogEvent) {
        let before = self.checker.applied(member);
        self.checker.handle_event(member, &event).unwrap_or_else(|why| panic!("{why}"));
        let applied = self.checker.applied(member);
        self.end = self.end.max(applied);
        let machine = self.machine(member.0);
        match event {
            LogEvent::Committed(entries) => {
                // A log may repeat entries; this one does not.
                assert!(
                    applied.0 == before.0 + entries.len() as u64,
                    "expected the entries after {before}, but member {member} delivers {} again",
                    entries[0].index
                );
                machine.engine.extend(entries.iter().map(|entry| Work::Apply(entry.index)));
            }
            LogEvent::Installed(state) => {
                assert!(
                    applied > before,
                    "expected a snapshot after {before}, but member {member} installs one at {}",
                    state.applied
                );
                assert!(
                    state == snapshot_at(applied),
                    "expected the snapshot that was taken at {applied}, but member {member} installs other bytes"
                );
                machine.engine.push_back(Work::Apply(applied));
            }
            LogEvent::StateWanted => machine.engine.push_back(Work::TakeSnapshot),
            LogEvent::Confirmed { confirmation, committed: Some(_) } => {
                machine.confirmed = machine.confirmed.max(confirmation.0);
            }
            LogEvent::Role(_) | LogEvent::Confirmed { .. } => {}
        }
    }

    pub(super) fn tick(&mut self, member: u64) {
        self.with(member, |machine| machine.peer.handle_tick(&|_| false));
    }

    /// Finishes the save in flight and all jobs.
    pub(super) fn save(&mut self, member: u64) {
        if self.machine(member).saving.is_some() {
            self.with(member, |machine| {
                machine.write();
                machine.peer.handle_saved();
            });
        }
        while !self.machine(member).jobs.is_empty() {
            self.run_job(member);
        }
    }

    pub(super) fn run_job(&mut self, member: u64) {
        self.with(member, |machine| {
            machine.peer.handle_job(Spools::default().run(machine.jobs.pop_front().unwrap()));
        });
    }

    /// Fails the next job, as on a full disk.
    pub(super) fn fail_job(&mut self, member: u64) {
        let error = io::Error::from(io::ErrorKind::StorageFull);
        let result = match self.machine(member).jobs.pop_front().unwrap() {
            Job::Encode(_) => JobResult::Encoded(Err(error)),
            Job::Read { transfer, offset, .. } => {
                JobResult::Read { transfer, offset, data: Err(error) }
            }
            Job::Append { transfer, .. } => JobResult::Appended { transfer, len: Err(error) },
            Job::Decode { transfer, .. } => JobResult::Decoded { transfer, state: Err(error) },
        };
        self.with(member, |machine| machine.peer.handle_job(result));
    }

    /// Lets a member's engine do up to `count` pieces of its work.
    pub(super) fn apply(&mut self, member: u64, count: usize) {
        for _ in 0..count {
            let Some(work) = self.machine(member).engine.pop_front() else { return };
            self.with(member, |machine| match work {
                Work::Apply(index) => {
                    machine.stored = index.0;
                    machine.peer.handle_applied(index);
                }
                Work::TakeSnapshot => {
                    machine.peer.handle_state(snapshot_at(LogIndex(machine.stored)));
                }
            });
        }
    }

    /// Proposes a command and starts a ReadIndex round, if the member leads.
    pub(super) fn propose(&mut self, member: u64) {
        self.propose_command(member, Command::Revoke { id: LeaseId::new(1).unwrap() });
        self.confirm(member);
    }

    pub(super) fn propose_command(&mut self, member: u64, command: Command) {
        let Some(term) = self.checker.leads(MemberId(member)) else { return };
        self.proposals += 1;
        let proposal = Proposal { term, sequence: self.proposals, command };
        self.checker.propose(&proposal);
        self.with(member, |machine| machine.peer.propose(&proposal));
    }

    pub(super) fn confirm(&mut self, member: u64) {
        if self.checker.leads(MemberId(member)).is_some() {
            self.proposals += 1;
            let confirmation = Confirmation(self.proposals);
            self.checker.confirm(MemberId(member), confirmation);
            self.with(member, |machine| machine.peer.confirm(confirmation));
        }
    }

    pub(super) fn deliver(&mut self, position: usize) {
        let Packet { from, to, mut bytes } = self.network.remove(position).unwrap();
        if self.corruptions > 0
            && let Some(Control::Chunk(chunk)) = codec::decode(&bytes).unwrap().control
            && chunk.offset > 0
        {
            self.corruptions -= 1;
            *bytes.last_mut().unwrap() ^= 1;
        }
        if [from, to].into_iter().any(|it| self.cut_off == Some(it)) || self.blocked == Some(to) {
            return;
        }
        let packet = Packet { from, to, bytes };
        if self.foreign.contains(&to) {
            self.outbound.push(packet);
        } else {
            self.receive(&packet);
        }
    }

    /// Hands a message to its receiver, which stops if it returns an error.
    pub(super) fn receive(&mut self, Packet { from, to, bytes }: &Packet) {
        let Some(machine) = self.machines.get_mut(to).filter(|_| !self.ended.contains_key(to))
        else {
            return;
        };
        match machine.peer.handle_message(MemberId(*from), bytes) {
            Ok(()) => self.with(*to, |_| {}),
            Err(error) => drop(self.ended.insert(*to, error.to_string())),
        }
    }

    /// Runs all members for so many ticks. Within a tick, all messages arrive.
    pub(super) fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.running().into_iter().for_each(|member| self.tick(member));
            self.settle();
        }
    }

    /// Finishes all work that needs no tick.
    pub(super) fn settle(&mut self) {
        for _ in 0..1_000 {
            let mut is_idle = self.network.is_empty();
            for _ in 0..self.network.len() {
                self.deliver(0);
            }
            for member in self.running() {
                let Machine { peer, fsync, saving, jobs, engine, .. } = &self.machines[&member];
                let has_io = saving.is_some() || !jobs.is_empty();
                let is_due = has_io && peer.persistence.save_age(peer.now) >= *fsync;
                is_idle &= !is_due && engine.is_empty();
                if is_due {
                    self.save(member);
                }
                self.apply(member, usize::MAX);
            }
            if is_idle {
                return;
            }
        }
        panic!(
            "expected the members to fall idle between ticks, but they exchange messages for ever"
        );
    }
}

impl Machine {
    /// Makes the batch in flight durable. A checkpoint does the same for the lease store.
    pub(super) fn write(&mut self) {
        let Some(batch) = self.saving.take() else { return };
        self.log.apply(&batch);
        if batch.record().is_none() {
            self.durable = self.stored;
        }
    }
}

/// A vote or an acknowledgement is durable before it is sent, unless a later term has replaced it.
fn assert_is_durable(bytes: &[u8], log: &Model) {
    let Some(message) = codec::decode(bytes).unwrap().message.filter(|it| !it.reject) else {
        return;
    };
    let is_saved = if message.msg_type == MessageType::MsgRequestVote {
        log.hard_state.vote == message.from
    } else if message.msg_type == MessageType::MsgRequestVoteResponse {
        log.hard_state.vote == message.to
    } else if message.msg_type == MessageType::MsgAppendResponse && message.index > 0 {
        // A response without an index acknowledges nothing: it tells a stale leader of the new term.
        log.last() >= message.index
    } else {
        return;
    };
    let term = log.hard_state.term;
    assert!(
        term > message.term || term == message.term && is_saved,
        "expected member {} to save before it sends {}, but its disk has term {term}, vote {} and entries up to {}",
        message.from,
        describe_message(&message),
        log.hard_state.vote,
        log.last()
    );
}

fn snapshot_at(applied: LogIndex) -> StateAt {
    let host = (applied.0..applied.0 + 10).flat_map(u64::to_le_bytes).collect();
    StateAt { applied, host, ..StateAt::default() }
}
