//! Clusters of peers on a fake network. Messages are lost, duplicated and reordered, processes crash between any two
//! steps, and the membership changes. There is always one history and at most one leader per term, and after healing
//! every member catches up.

use std::collections::{BTreeMap, VecDeque};

use lessor::driver::LogEvent;
use lessor::testing::LogChecker;
use lessor::{Command, Confirmation, LeaseId, LogIndex, MemberId, Proposal, StateAt};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use redb::Database;
use redb::backends::InMemoryBackend;

use super::{Output, Peer};
use crate::codec::{self, Control};
use crate::limits::LogLimits;
use crate::storage::disk::{self, Batch, Saved};
use crate::storage::snapshot::{Job, Spools};
use crate::{GroupError, MemberState, Settings};

/// Opens a peer with limits so low that windows fill, and a snapshot has several chunks.
fn open(settings: &Settings, saved: Option<Saved>, applied: u64) -> Peer {
    let limits = LogLimits { log: 4 << 10 };
    Peer::new(
        settings.clone(),
        super::Founding::default(),
        limits,
        Spools::default(),
        saved,
        LogIndex(applied),
    )
    .unwrap()
}

fn snapshot_at(applied: LogIndex) -> StateAt {
    let host = (applied.0..applied.0 + 10).flat_map(u64::to_le_bytes).collect();
    StateAt { applied, host, ..StateAt::default() }
}

struct Machine {
    settings: Settings,
    database: Database,
    peer: Peer,
    saving: Option<Box<Batch>>,
    jobs: VecDeque<Job>,
    /// The duration of a save in `run`, in ticks.
    fsync: u64,
    /// The applied index that is durable in its lease store.
    durable: u64,
}

struct World {
    random: ChaCha8Rng,
    machines: BTreeMap<u64, Machine>,
    network: Vec<(u64, u64, Vec<u8>)>,
    /// The member that neither sends nor receives.
    cut_off: Option<u64>,
    /// The member that sends, but does not receive.
    blocked: Option<u64>,
    /// The number of further snapshot chunks that arrive with a flipped bit.
    corruptions: u32,
    checker: LogChecker,
    /// The last entry that was committed anywhere.
    end: LogIndex,
    proposals: u64,
    changes: u32,
    /// The members that have stopped with an error, and the errors.
    ended: BTreeMap<u64, String>,
}

impl World {
    fn new(seed: u64) -> Self {
        Self::bootstrap(&FOUNDERS, seed)
    }

    fn bootstrap(founders: &[MemberId], seed: u64) -> Self {
        let mut world = Self {
            random: ChaCha8Rng::seed_from_u64(seed),
            machines: BTreeMap::new(),
            network: Vec::new(),
            cut_off: None,
            blocked: None,
            corruptions: 0,
            checker: LogChecker::new(),
            end: LogIndex(0),
            proposals: 0,
            changes: 0,
            ended: BTreeMap::new(),
        };
        for member in founders {
            world.start(member.0, founders.into());
        }
        world
    }

    fn below(&mut self, end: u64) -> u64 {
        self.random.next_u64() % end
    }

    /// Starts a machine with an empty disk.
    fn start(&mut self, member: u64, founders: Vec<MemberId>) {
        let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
        let seed = self.random.next_u64();
        let member = MemberId(member);
        let settings = Settings { member, founders, group: 1, election_ticks: 10, keep: 8, seed };
        let peer = open(&settings, None, 0);
        let machine = Machine {
            settings,
            database,
            peer,
            saving: None,
            jobs: VecDeque::new(),
            fsync: 0,
            durable: 0,
        };
        self.machines.insert(member.0, machine);
        self.work(member.0);
    }

    /// Crashes a process, and restarts it from its disk.
    fn restart(&mut self, member: u64) {
        let machine = self.machines.get_mut(&member).unwrap();
        machine.settings.seed += 1;
        machine.saving = None;
        self.checker.start(MemberId(member), LogIndex(machine.durable));
        let saved = disk::load(&machine.database, None).unwrap();
        machine.peer = open(&machine.settings, saved, machine.durable);
        machine.jobs.clear();
        self.work(member);
    }

    /// Executes a peer's pending work.
    fn work(&mut self, member: u64) {
        let machine = self.machines.get_mut(&member).unwrap();
        while let Some(output) = machine.peer.poll_output().unwrap() {
            match output {
                Output::Send(to, message)
                | Output::SendBulk(to, message)
                | Output::Reply(to, message) => {
                    self.network.push((member, to.0, message));
                }
                Output::Job(job) => machine.jobs.push_back(*job),
                Output::Address(..)
                | Output::Disconnect(_)
                | Output::Accepted(_)
                | Output::Store(..) => {}
                Output::Save(batch) => machine.saving = Some(batch),
                Output::Event(event) => {
                    let before = self.checker.applied(MemberId(member));
                    self.checker.handle_event(MemberId(member), &event).unwrap();
                    let applied = self.checker.applied(MemberId(member));
                    match event {
                        // A log may repeat entries; this one does not.
                        LogEvent::Committed(entries) => {
                            assert_eq!(applied.0, before.0 + entries.len() as u64, "{member}");
                            self.end = self.end.max(applied);
                        }
                        LogEvent::Installed(state) => {
                            assert!(applied > before, "{member}");
                            assert_eq!(state, snapshot_at(applied));
                        }
                        LogEvent::StateWanted => {
                            machine.peer.handle_state(snapshot_at(applied));
                        }
                        LogEvent::Role(_) | LogEvent::Confirmed { .. } => {}
                    }
                }
            }
        }
        machine.peer.check();
    }

    fn with(&mut self, member: u64, does: impl FnOnce(&mut Machine)) {
        does(self.machines.get_mut(&member).unwrap());
        self.work(member);
    }

    fn save(&mut self, member: u64) {
        self.with(member, |machine| {
            if let Some(batch) = machine.saving.take() {
                disk::save(&machine.database, machine.settings.member, &batch, None).unwrap();
                machine.peer.handle_saved();
            }
            while let Some(job) = machine.jobs.pop_front() {
                machine.peer.handle_job(Spools::default().run(job));
            }
        });
    }

    /// Makes more of a member's applied entries durable.
    fn persist(&mut self, member: u64, up_to: u64) {
        let applied = self.checker.applied(MemberId(member)).0;
        self.with(member, |machine| {
            // A snapshot is committed as a whole.
            let is_installing = machine.peer.receiver.is_installing();
            let lag = applied - machine.durable;
            machine.durable += if is_installing { lag } else { up_to % (lag + 1) };
            machine.peer.handle_applied(LogIndex(machine.durable));
        });
    }

    fn propose(&mut self, member: u64) {
        self.proposals += 1;
        let sequence = self.proposals;
        let command = Command::Revoke { id: LeaseId::new(1).unwrap() };
        let Some(term) = self.checker.leads(MemberId(member)) else { return };
        let proposal = Proposal { term, sequence, command };
        self.checker.propose(&proposal);
        self.checker.confirm(MemberId(member), Confirmation(sequence));
        self.with(member, |machine| {
            machine.peer.propose(&proposal);
            machine.peer.confirm(Confirmation(sequence));
        });
    }

    fn deliver(&mut self, position: usize) {
        let (from, to, mut message) = self.network.remove(position);
        if self.corruptions > 0
            && let Some(Control::Chunk(chunk)) = codec::decode(&message).unwrap().control
            && chunk.offset > 0
        {
            self.corruptions -= 1;
            *message.last_mut().unwrap() ^= 1;
        }
        let is_there = |member| self.cut_off != Some(member) && !self.ended.contains_key(&member);
        if !is_there(from) || !is_there(to) || self.blocked == Some(to) {
            return;
        }
        let mut refusal = None;
        self.with(to, |machine| {
            refusal = machine.peer.handle_message(MemberId(from), &message).err();
        });
        self.ended.extend(refusal.map(|error| (to, error.to_string())));
    }

    /// Adds a member, or removes one.
    fn change(&mut self, member: u64) {
        let newest = *self.machines.keys().last().unwrap();
        let adds = self.below(2) == 0;
        let other = if adds { newest } else { 1 + self.below(newest) };
        if adds && newest < 9 && self.below(4) == 0 {
            self.start(newest + 1, Vec::new());
        }
        let mut changed = false;
        self.with(member, |machine| {
            let peer = &mut machine.peer;
            let other = MemberId(other);
            let since = peer.now().saturating_sub(100);
            changed = (if adds { peer.poll_add(other) } else { peer.poll_remove(other, since) })
                == Ok(false);
        });
        self.changes += u32::from(changed);
    }

    fn step(&mut self) {
        let member = 1 + self.below(self.machines.len() as u64);
        match self.below(1_000) {
            0..450 if !self.network.is_empty() => {
                let position = self.below(self.network.len() as u64);
                let position = usize::try_from(position).unwrap();
                match self.below(20) {
                    0 => drop(self.network.swap_remove(position)),
                    1 => self.network.push(self.network[position].clone()),
                    _ => self.deliver(position),
                }
            }
            450..550 => self.save(member),
            550..600 => {
                let up_to = self.random.next_u64();
                self.persist(member, up_to);
            }
            600..650 => self.propose(member),
            650..680 => self.change(member),
            680..686 => self.restart(member),
            686..687 => self.cut_off = Some(member).filter(|_| self.cut_off.is_none()),
            687..689 => self.with(member, |machine| machine.peer.campaign()),
            689 => self.with(member, |machine| machine.peer.resign(50)),
            _ => self.with(member, |machine| machine.peer.handle_tick(&|_| false)),
        }
    }

    /// Ends all faults.
    fn heal(&mut self) {
        self.cut_off = None;
        self.resume_apply();
    }

    fn resume_apply(&mut self) {
        self.run(200);
    }

    fn run(&mut self, ticks: u64) {
        for _ in 0..ticks {
            let members: Vec<u64> = self.machines.keys().copied().collect();
            for member in &members {
                self.with(*member, |machine| machine.peer.handle_tick(&|_| false));
            }
            for _ in 0..20 {
                while !self.network.is_empty() {
                    self.deliver(0);
                }
                for member in &members {
                    let Machine { peer, fsync, .. } = &self.machines[member];
                    if peer.persistence.save_age(peer.now) >= *fsync {
                        self.save(*member);
                    }
                    self.persist(*member, 1);
                }
            }
        }
    }

    /// Returns the leader among the members that are not cut off.
    fn run_until_elected(&mut self) -> u64 {
        for _ in 0..200 {
            let mut connected = self.machines.iter().filter(|(id, _)| self.cut_off != Some(**id));
            if let Some((id, _)) = connected.find(|(_, machine)| machine.peer.members().is_ok()) {
                return *id;
            }
            self.run(1);
        }
        panic!("no leader within 20 s");
    }

    /// The final leader, and the members of its cluster.
    fn group(&mut self) -> (u64, Vec<u64>) {
        let mut groups = Vec::new();
        for (member, machine) in &self.machines {
            if let Ok(members) = machine.peer.members() {
                assert!(
                    members.iter().all(|member| member.votes && member.is_heard),
                    "{members:?}"
                );
                groups.push((*member, members.iter().map(|member| member.member.0).collect()));
            }
        }
        assert_eq!(groups.len(), 1, "one leads: {groups:?}");
        groups.remove(0)
    }
}

#[test]
fn single_history_under_membership_churn() {
    let mut changes = 0;
    let mut sizes = BTreeMap::new();
    for seed in 0..100 {
        let mut world = World::new(seed);
        for _ in 0..6_000 {
            world.step();
        }
        world.heal();
        let (leader, members) = world.group();
        world.propose(leader);
        world.heal();
        assert_eq!(world.ended, BTreeMap::new());
        for member in &members {
            let applied = world.checker.applied(MemberId(*member));
            assert_eq!(applied, world.end, "seed {seed}, member {member}");
        }
        changes += world.changes;
        *sizes.entry(members.len()).or_insert(0) += 1;
    }
    assert!(changes > 100 && sizes.len() > 2, "{changes} changes, groups of {sizes:?} members");
}

/// After a wipe, the entries that the member acknowledged are only on the leader. If it were accepted, it could form a
/// quorum with a lagging member and lose them.
#[test]
fn wiped_member_is_ignored() {
    for seed in 0..50 {
        let mut world = World::new(seed);
        world.heal();
        let (leader, members) = world.group();
        let others: Vec<_> = members.into_iter().filter(|member| *member != leader).collect();
        let away = others[0];
        let loses = others[1];
        world.cut_off = Some(away);
        world.propose(leader);
        world.resume_apply();
        let end = world.end;

        world.cut_off = Some(leader);
        world.network.clear();
        let founders = if seed % 2 == 0 { FOUNDERS.into() } else { Vec::new() };
        world.checker.start(MemberId(loses), LogIndex(0));
        world.start(loses, founders);
        world.resume_apply();
        let leads = |member| world.checker.leads(MemberId(member)).is_some();
        assert!(!leads(away) && !leads(loses), "seed {seed}");

        world.heal();
        assert!(world.ended[&loses].contains("knows another store of member"), "{:?}", world.ended);
        assert_eq!(world.ended.len(), 1);
        assert_eq!(world.checker.applied(MemberId(away)), world.end, "seed {seed}");
        assert!(world.end > end, "the others go on");
    }
}

#[test]
fn mismatched_bootstrap_or_cluster_rejected() {
    let mut world = World::new(1);
    world.heal();
    let mut other = World::new(2);
    other.heal();
    // A store of the other cluster replaces that of member 3.
    world.machines.insert(3, other.machines.remove(&3).unwrap());
    world.restart(3);
    world.resume_apply();
    assert!(world.ended[&3].contains("another store of member 3"), "{:?}", world.ended);
    // A new member was given another list.
    world.start(4, (1..=4).map(MemberId).collect());
    let settings = &mut world.machines.get_mut(&4).unwrap().settings;
    settings.group = 2;
    let peer = open(settings, None, 0);
    world.machines.get_mut(&4).unwrap().peer = peer;
    world.resume_apply();
    assert!(world.ended[&4].contains("different list of members"), "{:?}", world.ended);
    assert_eq!(world.ended.len(), 2);
}

const FOUNDERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

#[test]
fn proposal_survives_failed_transfer() {
    let mut world = World::new(1);
    world.heal();
    let (leader, members) = world.group();
    let next = members.into_iter().find(|member| *member != leader).unwrap();
    world.with(next, |machine| machine.peer.campaign());
    world.deliver(0);
    // The leader's TimeoutNow message is lost.
    assert_eq!(world.network.len(), 1);
    world.network.clear();
    let end = world.end;
    world.propose(leader);
    world.heal();
    assert_eq!((world.group().0, world.end), (leader, LogIndex(end.0 + 1)));
}

impl World {
    fn machine(&mut self, member: u64) -> &mut Machine {
        self.machines.get_mut(&member).unwrap()
    }

    /// A cluster, its leader, and a follower that needs a snapshot.
    fn with_lagging_follower() -> (Self, u64, u64) {
        let (mut world, leader, follower) = Self::settled(1);
        world.cut_off = Some(follower);
        for _ in 0..40 {
            world.propose(leader);
            world.run(1);
        }
        world.cut_off = None;
        (world, leader, follower)
    }

    /// A settled cluster, its leader, and a follower.
    fn settled(seed: u64) -> (Self, u64, u64) {
        let mut world = Self::new(seed);
        world.run(60);
        let leader = world.group().0;
        (world, leader, leader % 3 + 1)
    }
}

#[test]
fn followers_learn_each_commit_without_a_tick_or_a_response() {
    let mut world = World::new(1);
    let leader = world.run_until_elected();
    world.run(5);
    for sequence in 1..20 {
        let term = world.checker.leads(MemberId(leader)).unwrap();
        let command =
            Command::Grant { id: LeaseId::new(1).unwrap(), ttl: lessor::Ttl::from_secs(5) };
        let proposal = Proposal { term, sequence, command };
        world.checker.propose(&proposal);
        world.with(leader, |machine| machine.peer.propose(&proposal));
        let mut messages = 0;
        while !world.network.is_empty() {
            world.deliver(0);
            FOUNDERS.iter().for_each(|member| world.save(member.0));
            messages += 1;
        }
        assert_eq!(messages, 3 * (FOUNDERS.len() - 1), "an append, its response, and the commit");
        assert!(FOUNDERS.iter().all(|member| world.checker.applied(*member) == world.end));
        world.persist(leader, 1);
    }
}

#[test]
fn leader_steps_down_without_quorum() {
    for phase in 0..10 {
        let (mut world, leader, _) = World::settled(1);
        world.run(phase);
        world.blocked = Some(leader);
        world.run(9);
        assert!(world.machine(leader).peer.leads(), "phase {phase}");
        world.run(1);
        assert!(!world.machine(leader).peer.leads(), "phase {phase}");
    }
}

#[test]
fn hung_fsync_leader_is_replaced() {
    let (mut world, leader, _) = World::settled(1);
    world.machine(leader).fsync = u64::MAX;
    world.propose(leader);
    world.run(20);
    let successor = world.machine(leader).peer.status().leader.unwrap();
    assert!(successor.0 != leader && world.checker.leads(successor).is_some());
    assert_eq!(world.machine(leader).peer.stats().disk_stalls, 1);
}

#[test]
fn hung_leader_replaced_after_quorum_returns() {
    let (mut world, leader, follower) = World::settled(1);
    world.cut_off = Some(follower);
    world.machine(leader).fsync = u64::MAX;
    world.propose(leader);
    world.run(100);
    world.cut_off = None;
    world.run(30);
    let successor = world.machine(leader).peer.status().leader.unwrap();
    assert!(successor.0 != leader && world.checker.leads(successor).is_some());
}

#[test]
fn idle_leader_hung_in_snapshot() {
    let (mut world, leader, follower) = World::with_lagging_follower();
    world.machine(leader).fsync = u64::MAX;
    world.run(40);
    assert!(world.checker.leads(MemberId(6 - leader - follower)).is_some());
}

#[test]
fn slightly_slow_leader_stops_probing() {
    let (mut world, leader, _) = World::settled(1);
    for member in 1..=3 {
        world.machine(member).fsync = if member == leader { 35 } else { 20 };
    }
    world.propose(leader);
    world.run(200);
    let end = world.end;
    world.run(200);
    assert_eq!((world.end, world.group().0), (end, leader));
}

#[test]
fn slow_disks_keep_and_elect_leader() {
    for seed in 0..20 {
        let (mut world, leader, _) = World::settled(seed);
        let term = world.checker.leads(MemberId(leader));
        for member in 1..=3 {
            world.machine(member).fsync = 20 + world.below(20);
        }
        for _ in 0..100 {
            world.propose(leader);
            world.run(3);
        }
        assert_eq!(world.checker.leads(MemberId(leader)), term, "seed {seed}");
        world.cut_off = Some(leader);
        world.run(1_500);
        assert!((1..=3).any(|member| world.checker.leads(MemberId(member)) > term), "seed {seed}");
    }
}

#[test]
fn crash_during_snapshot_install() {
    for steps in 0..4 {
        let (mut world, leader, follower) = World::with_lagging_follower();
        // The follower runs jobs but saves nothing, so it stops before the first durable step.
        world.machine(follower).fsync = u64::MAX;
        for _ in 0..30 {
            world.run(1);
            while let Some(job) = world.machine(follower).jobs.pop_front() {
                world.with(follower, |machine| machine.peer.handle_job(Spools::default().run(job)));
            }
        }
        assert!(world.machine(follower).peer.receiver.is_installing());
        for step in 0..steps {
            if step == 1 {
                world.persist(follower, 0);
            } else {
                world.save(follower);
            }
        }
        world.restart(follower);
        world.machine(follower).fsync = 0;
        world.propose(leader);
        world.run(50);
        assert_eq!(world.checker.applied(MemberId(follower)), world.end, "after {steps} steps");
        assert_eq!(world.machine(leader).peer.stats().snapshots_sent, 1);
    }
}

#[test]
fn corrupt_chunk_is_resent() {
    let (mut world, leader, follower) = World::with_lagging_follower();
    world.corruptions = 3;
    world.run(30);
    assert_eq!((world.corruptions, world.checker.applied(MemberId(follower))), (0, world.end));
    assert_eq!(world.machine(leader).peer.stats().snapshots_sent, 1);
}

#[test]
fn stalled_follower_is_flow_controlled() {
    let (mut world, leader, follower) = World::settled(1);
    world.machine(follower).fsync = u64::MAX;
    for _ in 0..100 {
        world.propose(leader);
        world.run(1);
    }
    let Peer { node, limits, .. } = &world.machines[&follower].peer;
    assert!(node.store().bytes_after(node.raft.raft_log.persisted) < 2 * limits.window());
    assert!(
        world.machines[&leader].peer.stats().log_bytes <= limits.pinned_log() + limits.window()
    );
}

/// In an idle group, a member with a hung disk responds and is not behind.
#[test]
fn hung_follower_does_not_count() {
    for offset in [0, 1] {
        let (mut world, leader, _) = World::settled(1);
        let hung = (leader + offset) % 3 + 1;
        let healthy = MemberId(6 - leader - hung);
        world.machine(hung).fsync = u64::MAX;
        world.with(leader, |machine| machine.peer.resign(50));
        world.run(1);
        assert!(world.checker.leads(healthy).is_some());

        let (mut world, ..) = World::settled(1);
        world.machine(hung).fsync = u64::MAX;
        let since = world.machine(leader).peer.now();
        let mut result = Ok(false);
        while result == Ok(false) {
            world.with(leader, |machine| result = machine.peer.poll_remove(healthy, since));
            world.run(1);
        }
        assert_eq!(result, Err(GroupError::NoMajority(healthy)));
    }
}

#[test]
fn stateless_learner_learns_of_removal() {
    let (mut world, leader, _) = World::settled(1);
    world.start(4, Vec::new());
    world.cut_off = Some(4);
    world.with(leader, |machine| assert_eq!(machine.peer.poll_add(MemberId(4)), Ok(false)));
    world.run(1);
    world.with(leader, |machine| assert_eq!(machine.peer.poll_remove(MemberId(4), 0), Ok(false)));
    world.run(1);
    world.heal();
    assert_eq!(world.machine(4).peer.status().state, Some(MemberState::Removed));
}

/// All members tick at once here, so one failover in ten splits the vote. From five members on, a candidate can also
/// be rejected by a majority.
#[test]
fn split_vote_is_not_repeated() {
    for (size, settles) in [(3, true), (3, false), (5, false), (6, false)] {
        let founders: Vec<_> = (1..=size).map(MemberId).collect();
        let mut world = World::bootstrap(&founders, 1);
        for failover in 0..500 {
            world.cut_off = None;
            world.run(if settles { 30 } else { 10 });
            let old = if settles { world.group().0 } else { world.run_until_elected() };
            let term = world.machines[&old].peer.node.raft.term;
            world.cut_off = Some(old);
            let start = world.machines[&old].peer.now();
            let new = world.run_until_elected();
            let new = &world.machines[&new].peer;
            let case = format!("failover {failover} of {size} members");
            // The longest election timeout, and one retry.
            assert!(new.now() - start <= 20 + 9, "{case} takes over 2.9 s");
            assert!(new.node.raft.term <= term + 2, "{case} splits twice");
        }
    }
}
