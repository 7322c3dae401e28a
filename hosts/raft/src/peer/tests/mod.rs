//! Scripted situations in a group of peers. [`fuzzer`] draws random ones.

use lessor::{Command, LeaseId, LogIndex, MemberId};

use self::world::{FOUNDERS, Setup, World};
use super::Peer;
use crate::codec::{self, Control};
use crate::identity::Standing;
use crate::{GroupError, MemberState};

mod calls;
mod conflict;
mod fuzzer;
mod ranks;
mod words;
mod world;

impl World {
    fn new(seed: u64) -> Self {
        Self::bootstrap(Setup::SMALL, &FOUNDERS, seed)
    }

    /// Ends the isolation of a member, and runs until the group has settled.
    fn heal(&mut self) {
        self.cut_off = None;
        self.run(200);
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
        world.run(200);
        let end = world.end;

        world.cut_off = Some(leader);
        world.network.clear();
        let founders = if seed % 2 == 0 { FOUNDERS.into() } else { Vec::new() };
        world.start(loses, founders);
        world.run(200);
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
    world.run(200);
    assert!(world.ended.is_empty(), "it has data, so it waits: {:?}", world.ended);
    assert_eq!(world.machines[&3].peer.status().leader, None);
    // A new member was given another list.
    world.setup.group = 2;
    world.start(4, (1..=4).map(MemberId).collect());
    world.run(200);
    assert!(world.ended[&4].contains("different list of members"), "{:?}", world.ended);
    assert_eq!(world.ended.len(), 1);
}

#[test]
fn empty_member_ignores_a_group_on_other_addresses() {
    let stops = |group, founders: &[MemberId], own: &str, peers: &str| {
        let mut world =
            World::bootstrap(Setup { has_addresses: true, ..Setup::SMALL }, &FOUNDERS, 1);
        world.heal();
        world.setup.group = group;
        world.start(3, founders.into());
        let peer = &mut world.machine(3).peer;
        peer.set_address(Some(format!("{own}3:1")));
        peer.founding.addresses = FOUNDERS.map(|id| (id, format!("{peers}{id}:1"))).into();
        world.run(200);
        world.ended.contains_key(&3)
    };
    // The empty member is a founder with the same list, a founder with another list, or a joiner.
    for (group, founders) in [(1, &FOUNDERS[..]), (2, &FOUNDERS), (1, &[])] {
        assert!(!stops(group, founders, "other", "other"), "only the IDs are the same");
        assert!(stops(group, founders, "other", "m"), "the member lists the group's addresses");
        assert!(stops(group, founders, "m", "tunnel"), "the group lists the member's address");
    }
}

/// The loser of two conflicting clusters stops only if it has served. Otherwise it waits, and takes over when the winner restarts.
#[test]
fn leader_for_less_than_a_tick_has_served() {
    let mut world = World::bootstrap(Setup::SMALL, &FOUNDERS[..1], 1);
    world.settle();
    assert!(world.machines[&1].peer.standing() < Standing::Electing);
    world.with(1, |machine| machine.peer.campaign());
    world.settle();
    assert_eq!(world.leader(), Some(1));
    world.with(1, |machine| machine.peer.resign(0));
    assert_eq!(world.machines[&1].peer.standing(), Standing::Electing);
}

#[test]
fn only_a_member_with_a_leader_stops_dialling_other_ids() {
    let mut world = World::new(1);
    world.heal();
    world.cut_off = Some(3);
    world.restart(3);
    world.start(4, Vec::new());
    world.run(200);
    assert_eq!(world.machines[&1].redialled, Some(vec![MemberId(2), MemberId(3)]));
    assert_eq!(world.machines[&3].redialled, None);
    assert_eq!(world.machines[&4].redialled, None);
}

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
    for _ in 1..20 {
        let command =
            Command::Grant { id: LeaseId::new(1).unwrap(), ttl: lessor::Ttl::from_secs(5) };
        world.propose_command(leader, command);
        let mut messages = 0;
        while !world.network.is_empty() {
            world.deliver(0);
            FOUNDERS.iter().for_each(|member| world.save(member.0));
            messages += 1;
        }
        assert_eq!(messages, 3 * (FOUNDERS.len() - 1), "an append, its response, and the commit");
        assert!(FOUNDERS.iter().all(|member| world.checker.applied(*member) == world.end));
        world.apply(leader, 1);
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
            while !world.machine(follower).jobs.is_empty() {
                world.run_job(follower);
            }
        }
        assert!(world.machine(follower).peer.receiver.is_installing());
        for step in 0..steps {
            if step == 1 {
                world.apply(follower, usize::MAX);
            } else {
                world.save(follower);
            }
        }
        world.restart(follower);
        world.propose(leader);
        world.run(50);
        assert_eq!(world.checker.applied(MemberId(follower)), world.end, "after {steps} steps");
        assert_eq!(world.machine(leader).peer.stats().snapshots_sent, 1);
    }
}

/// The entry that the rejection asks for is compacted, and a snapshot could not raise the follower's match index.
#[test]
fn stale_rejection_starts_no_snapshot() {
    let (mut world, leader, follower) = World::settled(1);
    for _ in 0..40 {
        world.propose(leader);
        world.run(1);
    }
    world.foreign.push(leader);
    world.run(2);
    world.foreign.clear();
    let mut packet = world.outbound.drain(..).rfind(|it| it.from == follower).unwrap();
    let envelope = codec::decode(&packet.bytes).unwrap();
    let progress = world.machine(leader).peer.node.raft.mut_prs().get_mut(follower).unwrap();
    progress.become_probe();
    let mut rejection = envelope.message.unwrap();
    rejection.msg_type = raft::eraftpb::MessageType::MsgAppendResponse;
    rejection.reject = true;
    rejection.index = progress.matched;
    packet.bytes = codec::encode(&envelope.stores, None, Some(&rejection));
    world.receive(&packet);
    world.propose(leader);
    world.run(30);
    assert_eq!(world.machine(leader).peer.stats().snapshots_sent, 0);
    assert_eq!(world.checker.applied(MemberId(follower)), world.end);
}

#[test]
fn corrupt_chunk_is_resent() {
    let (mut world, leader, follower) = World::with_lagging_follower();
    world.corruptions = 3;
    world.run(30);
    assert_eq!((world.corruptions, world.checker.applied(MemberId(follower))), (0, world.end));
    assert_eq!(world.machine(leader).peer.stats().snapshots_sent, 1);
}

/// Release 0.1.10 sends one to a member that it has not heard.
#[test]
fn whole_snapshot_is_installed() {
    let (mut world, leader, follower) = World::with_lagging_follower();
    world.foreign.extend([follower]);
    let mut data = Vec::new();
    for _ in 0..30 {
        world.run(1);
        for mut packet in std::mem::take(&mut world.outbound) {
            let envelope = codec::decode(&packet.bytes).unwrap();
            if let Some(Control::Chunk(chunk)) = envelope.control {
                data.extend(chunk.data.verify().unwrap());
                if (data.len() as u64) < chunk.header.len {
                    continue;
                }
                let whole = chunk.header.message(leader, follower, data.clone().into());
                packet.bytes = codec::encode(&envelope.stores, None, Some(&whole));
            }
            world.receive(&packet);
        }
    }
    assert!(!data.is_empty());
    assert_eq!(world.checker.applied(MemberId(follower)), world.end);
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
    assert_eq!(world.machine(4).peer.status().state, MemberState::Removed);
}

#[test]
fn removal_is_reported_once_durable() {
    for is_cut_off in [true, false] {
        let (mut world, leader, removed) = World::settled(1);
        world.cut_off = is_cut_off.then_some(removed);
        world.machine(removed).fsync = u64::MAX;
        for _ in 0..5 {
            world.with(leader, |machine| _ = machine.peer.poll_remove(MemberId(removed), 0));
            world.run(1);
        }
        world.heal();
        let state = |world: &World| world.machines[&removed].peer.status().state;
        assert!(world.machine(removed).peer.directory.is_removed(removed));
        assert_eq!(state(&world), MemberState::Voter);
        while state(&world) == MemberState::Voter {
            assert!(world.machine(removed).saving.is_some(), "the removal is never reported");
            world.save(removed);
        }
        assert_eq!(state(&world), MemberState::Removed);
        world.restart(removed);
        assert_eq!(state(&world), MemberState::Removed);
    }
}

/// All members tick at once here, so one failover in ten splits the vote. From five members on, a candidate can also
/// be rejected by a majority.
#[test]
fn split_vote_is_not_repeated() {
    for (size, settles) in [(3, true), (3, false), (5, false), (6, false)] {
        let founders: Vec<_> = (1..=size).map(MemberId).collect();
        let mut world = World::bootstrap(Setup::SMALL, &founders, 1);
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
