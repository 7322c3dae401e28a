//! A group of peers on a fake network. It checks the log's contract, and that nothing is promised before it is durable.

use std::collections::{BTreeMap, VecDeque};

use lessor::driver::LogEvent;
use lessor::testing::LogChecker;
use lessor::{Command, Confirmation, LeaseId, LogIndex, MemberId, Proposal, StateAt};
use raft::eraftpb::MessageType;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::Settings;
use crate::codec::{self, Control};
use crate::limits::LogLimits;
use crate::peer::{Founding, Output, Peer};
use crate::storage::disk::Batch;
use crate::storage::lineage::Lineage;
use crate::storage::model::Model;
use crate::storage::snapshot::{Job, Spools};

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
    };

    fn open(self, settings: &Settings, log: &Model, applied: u64) -> Peer {
        let mut founding = Founding::default();
        founding.requires_all = self.requires_all;
        founding.stakes.clone_from(&log.stakes);
        let saved = log.load(settings.member);
        let applied = LogIndex(applied);
        let peer =
            Peer::new(settings.clone(), founding, self.limits, Spools::default(), saved, applied);
        let mut peer = peer.expect("a member can open its own store");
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

    /// Starts a machine with an empty disk.
    pub(super) fn start(&mut self, member: u64, founders: Vec<MemberId>) {
        let Setup { group, election_ticks, keep, .. } = self.setup;
        let seed = self.random.next_u64();
        let settings =
            Settings { member: MemberId(member), founders, group, election_ticks, keep, seed };
        self.boot(settings, Model::default(), 0);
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
            peer: self.setup.open(&settings, &log, durable),
            settings,
            log,
            saving: None,
            jobs: VecDeque::new(),
            engine: VecDeque::new(),
            fsync: 0,
            stored: durable,
            durable,
            confirmed: 0,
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
        let peer = &self.machines[&member].peer;
        peer.check();
        if self.end > end && peer.leads() {
            let index = self.end.0;
            let term = peer.node.raft.raft_log.term(index).unwrap();
            let has = |id: &&u64| self.machines.get(id).is_some_and(|it| it.log.has(index, term));
            let is_quorum = |voters: &[u64]| 2 * voters.iter().filter(has).count() > voters.len();
            assert!(
                is_quorum(&voters) || is_quorum(&peer.voters().members.voters),
                "member {member} commits entry {index} before a quorum has saved it"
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
                assert!(machine.saving.replace(batch).is_none(), "two saves are in flight");
            }
            Output::Event(event) => self.handle_event(MemberId(member), event),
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
                assert_eq!(applied.0, before.0 + entries.len() as u64, "member {member}");
                machine.engine.extend(entries.iter().map(|entry| Work::Apply(entry.index)));
            }
            LogEvent::Installed(state) => {
                assert!(applied > before, "member {member} installs an old snapshot");
                assert_eq!(state, snapshot_at(applied));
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
        if ![from, to].into_iter().any(|it| self.cut_off == Some(it)) && self.blocked != Some(to) {
            self.receive(&Packet { from, to, bytes });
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
        panic!("the members exchange messages for ever, without a tick");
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
    assert!(term > message.term || term == message.term && is_saved, "unsaved: {message:?}");
}

fn snapshot_at(applied: LogIndex) -> StateAt {
    let host = (applied.0..applied.0 + 10).flat_map(u64::to_le_bytes).collect();
    StateAt { applied, host, ..StateAt::default() }
}
