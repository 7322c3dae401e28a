//! Up to five peers under lost and reordered messages, crashes, membership changes and outside processes. Besides the
//! rules of the [`World`], no member stops by mistake, and once the faults end every caller gets its answer.
//! Some seeds run a [`Conflict`] instead.

use lessor::{Command, Item, LeaseId, LogIndex, MemberId};
use test_support::fuzz::{Case, Fuzzer, Offers, when};

use super::calls::{Call, REMOVED};
use super::conflict::{self, Conflict};
use super::words::{describe_job, describe_member, describe_packet, describe_setup};
use super::world::{FOUNDERS, Packet, Setup, Work, World};
use crate::limits::LogLimits;
use crate::lineage::Lineage;

const FUZZER: Fuzzer = Fuzzer {
    seeds: 380,
    steps: 150,
    situations: &[
        "added",
        "removed",
        "backup",
        "crash within a snapshot",
        "crash within a change",
        "vote within a save",
        "two leaders",
        "outsider",
        "staging",
        "registered",
        "failed job",
        "superseded",
        "still serving",
        "both clusters serve",
        "a conflicting cluster waits",
        "resumed",
        "waited for holders",
        "waits for holders again",
    ],
};
/// How many election timeouts the group may take to recover, once the faults have ended.
const RECOVERY_TIMEOUTS: u64 = 60;
pub(super) const MAX_MEMBERS: u64 = 5;
const SMALLEST_LOG_BYTES: u64 = 64;

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        lessor::internal::knobs::set(lessor::internal::knobs::draw(crate::knobs::ALL, || {
            case.bits()
        }));
        if case.one_in(8) {
            return Conflict::fuzz(case);
        }
        let mut group = Group::new(case);
        while let Some(step) = case.next(|offers| group.offer(offers)) {
            group.take(case, step);
            group.poll_calls(case);
        }
        group.finish(case);
    });
}

/// What can happen next, mostly at one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Deliver(u64),
    DeliverAll(u64),
    Reorder(u64),
    Duplicate(u64),
    Lose(u64),
    Save(u64),
    RunJob(u64),
    FailJob(u64),
    Apply(u64),
    Defer(u64),
    Tick(u64),
    Timeout(u64),
    Propose(u64),
    Confirm(u64),
    Campaign(u64),
    Resign(u64),
    Add(u64),
    Remove(u64),
    Backup(u64),
    Crash(u64),
    Isolate(u64),
    Meet(u64),
    /// A tick passes, and all work finishes, except for one member's saves.
    Settle,
    /// The next chunk of a snapshot arrives with a flipped bit.
    Corrupt,
    Conflict(conflict::Step),
}

struct Group {
    world: World,
    /// Another group with the same IDs, which may be recovered from this one, or processes that have those IDs and no data.
    outside: Option<World>,
    calls: Vec<(u64, Call)>,
}

impl Group {
    fn new(case: &Case<Step>) -> Self {
        let setup = Setup {
            group: 1,
            election_ticks: case.pick(&[3, 4, 6]),
            keep: case.pick(&[0, 1, 2, 8]),
            limits: LogLimits { log: case.pick(&[SMALLEST_LOG_BYTES, 4 << 10, 1 << 20]) },
            has_addresses: case.one_in(2),
            requires_all: case.one_in(2),
            holder_wait: 0,
        };
        let founders = &FOUNDERS[..case.pick(&[1, 2, 3, 3, 3])];
        case.say(|| format!("{} founders with {}", founders.len(), describe_setup(setup)));
        let mut world = World::bootstrap(setup, founders, case.bits());
        if !case.one_in(4) {
            case.say(|| "member 1 is elected".to_owned());
            world.settle();
            world.with(1, |machine| machine.peer.campaign());
            world.settle();
        }
        Self { world, outside: None, calls: Vec::new() }
    }

    fn offer(&self, offers: &mut Offers<Step>) {
        let world = &self.world;
        offers.optional(12, Step::Settle);
        offers.optional(when(world.corruptions == 0, 1), Step::Corrupt);
        for (&at, machine) in &world.machines {
            if world.ended.contains_key(&at) {
                continue;
            }
            let has_mail = world.network.iter().any(|packet| packet.to == at);
            let leads = world.checker.leads(MemberId(at)).is_some();
            let is_free = self.calls.iter().all(|(member, _)| *member != at);
            offers.add(when(has_mail, 30), Step::Deliver(at));
            offers.add(when(has_mail, 30), Step::DeliverAll(at));
            offers.add(when(machine.saving.is_some(), 30), Step::Save(at));
            offers.add(when(!machine.jobs.is_empty(), 40), Step::RunJob(at));
            offers.add(when(!machine.engine.is_empty(), 20), Step::Apply(at));
            offers.add(if leads { 8 } else { 3 }, Step::Tick(at));
            offers.add(when(leads, 15), Step::Propose(at));
            offers.optional(when(has_mail, 5), Step::Reorder(at));
            offers.optional(when(has_mail, 3), Step::Duplicate(at));
            offers.optional(when(has_mail, 4), Step::Lose(at));
            offers.optional(when(!machine.engine.is_empty(), 4), Step::Defer(at));
            offers.optional(when(!machine.jobs.is_empty(), 8), Step::FailJob(at));
            offers.optional(1, Step::Timeout(at));
            offers.optional(when(leads, 8), Step::Confirm(at));
            offers.optional(when(!leads, 1), Step::Campaign(at));
            offers.optional(when(leads, 2), Step::Resign(at));
            offers.optional(when(leads && is_free, 8), Step::Add(at));
            offers.optional(when(leads && is_free, 6), Step::Remove(at));
            offers.optional(when(is_free, 1), Step::Backup(at));
            offers.optional(if machine.peer.is_restoring() { 8 } else { 1 }, Step::Crash(at));
            offers.optional(1, Step::Isolate(at));
            // A member without entries joins any group that asks it to.
            offers.optional(when(machine.peer.outbox.stores.has_entries, 1), Step::Meet(at));
        }
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        let world = &mut self.world;
        match step {
            Step::Deliver(at) | Step::DeliverAll(at) | Step::Reorder(at) | Step::Duplicate(at) => {
                let count = if step == Step::DeliverAll(at) { mail(world, at).len() } else { 1 };
                (0..count).for_each(|_| deliver(case, world, at, step));
            }
            Step::Lose(at) => {
                let packet = world.network.remove(case.pick(&mail(world, at))).unwrap();
                case.say(|| format!("lost: {}", describe_packet(&packet)));
                if case.one_in(2) && !world.ended.contains_key(&packet.from) {
                    world.with(packet.from, |it| it.peer.handle_unreachable(MemberId(at)));
                }
            }
            Step::Save(at) => world.with(at, |machine| {
                let is_skipped = machine.saving.take_if(|it| it.is_optional && case.one_in(2));
                case.say(|| {
                    format!("member {at} {} its batch", is_skipped.map_or("saves", |_| "skips"))
                });
                machine.write();
                machine.peer.handle_saved();
            }),
            Step::RunJob(at) => {
                case.say(|| format!("member {at} finishes {}", describe_job(&world.machines[&at])));
                world.run_job(at);
            }
            Step::FailJob(at) => {
                case.say(|| format!("member {at} fails at {}", describe_job(&world.machines[&at])));
                case.reach("failed job", true);
                world.fail_job(at);
            }
            Step::Corrupt => {
                case.say(|| "a bit will flip in a chunk of a snapshot".to_owned());
                world.corruptions = 1;
            }
            Step::Apply(at) => {
                world.apply(at, case.pick(&[1, 2, 100]));
                case.say(|| format!("member {at} stores up to {}", world.machines[&at].stored));
            }
            Step::Defer(at) => world.with(at, |machine| {
                if let Some(Work::Apply(index)) = machine.engine.front()
                    && !machine.peer.is_restoring()
                {
                    case.say(|| format!("member {at} applies {index}, only in memory"));
                    machine.peer.handle_deferred(*index);
                }
            }),
            Step::Tick(at) | Step::Timeout(at) => {
                let ticks = if step == Step::Tick(at) { 1 } else { 2 * world.setup.election_ticks };
                let is_sending = case.one_in(8);
                let transport = if is_sending { ", while its transport is busy" } else { "" };
                case.say(|| format!("member {at} gets {ticks} ticks{transport}"));
                (0..ticks).for_each(|_| world.with(at, |it| it.peer.handle_tick(&|_| is_sending)));
            }
            Step::Propose(at) => {
                for _ in 0..case.pick(&[1, 1, 3]) {
                    let bytes = case.pick(&[0, 1, 100, 600]);
                    case.say(|| format!("member {at} proposes an item of {bytes} bytes"));
                    let items = vec![Item::from("i".repeat(bytes))];
                    world.propose_command(
                        at,
                        Command::Attach { id: LeaseId::new(1).unwrap(), items },
                    );
                }
            }
            Step::Confirm(at) => {
                case.say(|| format!("member {at} starts a ReadIndex round"));
                world.confirm(at);
            }
            Step::Campaign(at) => {
                case.say(|| format!("member {at} campaigns"));
                world.with(at, |machine| machine.peer.campaign());
            }
            Step::Resign(at) => {
                case.say(|| format!("member {at} resigns"));
                world.with(at, |machine| machine.peer.resign(case.pick(&[0, 10])));
            }
            Step::Add(at) | Step::Remove(at) | Step::Backup(at) => {
                let call = Call::draw(case, world, at, step);
                case.say(|| format!("member {at} is asked {call}"));
                self.calls.push((at, call));
            }
            Step::Crash(at) => {
                let machine = world.machine(at);
                let is_written = machine.saving.is_some() && case.one_in(2);
                case.say(|| {
                    let fate = if is_written { "written" } else { "lost" };
                    format!("member {at} crashes and restarts; any batch in flight is {fate}")
                });
                case.reach("crash within a snapshot", machine.peer.is_restoring());
                case.reach("crash within a change", machine.peer.node.raft.has_pending_conf());
                if is_written {
                    machine.write();
                }
                self.restart(at);
            }
            Step::Isolate(at) => {
                let fault = if case.one_in(3) { &mut world.blocked } else { &mut world.cut_off };
                *fault = fault.is_none().then_some(at);
                let name =
                    |it: Option<u64>| it.map_or("no member".into(), |at| format!("member {at}"));
                case.say(|| {
                    format!(
                        "{} is cut off, and {} only sends",
                        name(world.cut_off),
                        name(world.blocked)
                    )
                });
            }
            Step::Conflict(_) => unreachable!("only a conflict offers it"),
            Step::Meet(at) => self.meet(case, at),
            Step::Settle => {
                let slow = case.below(2 * MAX_MEMBERS);
                case.say(|| {
                    let but =
                        world.machines.get(&slow).map(|_| format!(" but member {slow}'s saves"));
                    format!("a tick passes, and all work finishes{}", but.unwrap_or_default())
                });
                world.machines.entry(slow).and_modify(|machine| machine.fsync = u64::MAX);
                world.run(1);
                world.machines.entry(slow).and_modify(|machine| machine.fsync = 0);
            }
        }
        let world = &self.world;
        assert_none_has_stopped(world);
        case.reach("two leaders", world.machines.values().filter(|it| it.peer.leads()).count() > 1);
    }

    fn restart(&mut self, at: u64) {
        self.calls.retain(|(member, _)| *member != at);
        self.world.restart(at);
    }

    /// A member reaches an outside process at a peer's address, and the two exchange their messages.
    fn meet(&mut self, case: &Case<Step>, at: u64) {
        let world = &mut self.world;
        let outside = self.outside.get_or_insert_with(|| {
            let setup = Setup { group: case.pick(&[1, 2]), ..world.setup };
            let mut outside = World::bootstrap(setup, &FOUNDERS, case.bits());
            let has_data = case.one_in(2);
            case.say(|| {
                let data = if has_data { "with" } else { "without" };
                format!("outside processes of group {} run {data} data", setup.group)
            });
            if has_data && setup.has_addresses && case.one_in(2) {
                case.say(|| "they were recovered from this group".to_owned());
                outside.descend_from(&Lineage::recovered_from(
                    &world.machines[&at].peer.outbox.stores,
                ));
            }
            outside.settle();
            if has_data {
                outside.with(1, |machine| machine.peer.campaign());
                outside.settle();
            }
            outside
        });
        let other = 1 + case.below(3);
        let peer = &world.machines[&at].peer;
        let stores = peer.outbox.stores.clone();
        // A member accepts the first store that it meets under an ID.
        if other == at || !stores.by_member.contains_key(&other) || !peer.persistence.has_started()
        {
            return;
        }
        // Until a member's address is committed, a recovered process with its ID may have taken its place.
        let is_staging = outside.machines[&other].peer.founding.lineage.founded_at > 0;
        if is_staging && peer.directory.address(other).is_none() {
            return;
        }
        case.reach("staging", is_staging);
        case.say(|| format!("member {at} meets an outside process with the ID {other}"));
        let end = outside.end;
        world.with(at, |machine| machine.peer.gossip());
        let outgoing = |it: &&Packet| (it.from, it.to) == (at, other);
        world.network.iter().filter(outgoing).for_each(|packet| outside.receive(packet));
        if !outside.ended.contains_key(&other) {
            outside.tick(other);
        }
        for packet in outside.network.drain(..).filter(|it| (it.from, it.to) == (other, at)) {
            case.reach("outsider", true);
            world.receive(&packet);
        }
        let peer = &world.machines[&at].peer;
        assert!(
            outside.end == end,
            "expected the outsider to stay at {end}, but it takes entries up to {}",
            outside.end
        );
        assert!(
            peer.outbox.stores == stores,
            "expected member {at} to refuse the outsider, but it adopts its store IDs"
        );
        assert!(
            !peer.is_waiting(),
            "expected member {at} to ignore the outsider, but it stops voting"
        );
    }

    fn poll_calls(&mut self, case: &Case<Step>) {
        let world = &mut self.world;
        self.calls
            .retain(|(at, call)| !world.ended.contains_key(at) && !call.poll(case, world, *at));
    }

    /// Ends the faults. The group must answer all calls, commit, confirm a read and catch up.
    fn finish(&mut self, case: &Case<Step>) {
        case.say(|| "the faults end".to_owned());
        self.world.cut_off = None;
        self.world.blocked = None;
        let first_round = self.world.proposals + 1;
        // A follower catches up only if the writes do not outrun the log, and one entry outruns the smallest.
        let takes_load = self.world.setup.limits.log > SMALLEST_LOG_BYTES;
        let mut pending = None;
        for _ in 0..RECOVERY_TIMEOUTS * u64::from(self.world.setup.election_ticks) {
            // A backup must finish under load, so it is polled while the next entry is in flight.
            let has_backup = self.calls.iter().any(|(_, call)| matches!(call, Call::Flush { .. }));
            for member in self.world.running() {
                if has_backup && takes_load || self.world.machines[&member].confirmed < first_round
                {
                    self.world.propose(member);
                }
            }
            self.poll_calls(case);
            self.world.run(1);
            assert_none_has_stopped(&self.world);
            pending = self.pending(first_round);
            if pending.is_none() {
                return;
            }
        }
        for member in self.world.machines.keys() {
            case.say(|| format!("    {}", describe_member(&self.world, *member)));
        }
        panic!("{RECOVERY_TIMEOUTS} election timeouts after the faults, {}", pending.unwrap());
    }

    /// What the group has yet to do.
    fn pending(&self, first_round: u64) -> Option<String> {
        let world = &self.world;
        if let Some((at, call)) = self.calls.first() {
            return Some(format!(
                "expected an answer from member {at}, which was asked {call}, but got none"
            ));
        }
        let serving = |id| Some((id, world.machines[&id].peer.members().ok()?));
        let Some((leader, members)) = world.running().into_iter().find_map(serving) else {
            return Some("expected a leader, but no member leads".to_owned());
        };
        if world.machines[&leader].confirmed < first_round {
            return Some(format!(
                "expected leader {leader} to confirm a read, but each round fails"
            ));
        }
        let is_behind = |it: &&crate::GroupMember| {
            !it.votes || LogIndex(world.machines[&it.member.0].stored) != world.end
        };
        let behind = members.iter().find(is_behind)?;
        let role = if behind.votes { "voter" } else { "learner" };
        Some(format!(
            "expected member {} to be a voter at {}, but it is a {role} at #{}",
            behind.member, world.end, world.machines[&behind.member.0].stored
        ))
    }
}

fn assert_none_has_stopped(world: &World) {
    if let Some((member, why)) = world.ended.iter().find(|(_, why)| *why != REMOVED) {
        panic!("expected member {member} to keep running, but it stops: {why}");
    }
}

/// The positions of the messages to a member.
fn mail(world: &World, to: u64) -> Vec<usize> {
    (0..world.network.len()).filter(|position| world.network[*position].to == to).collect()
}

fn deliver(case: &Case<Step>, world: &mut World, at: u64, step: Step) {
    let mail = mail(world, at);
    let mut position = case.pick(&mail);
    if step != Step::Reorder(at) {
        let from = world.network[position].from;
        position = *mail.iter().find(|it| world.network[**it].from == from).unwrap();
    }
    let packet = &world.network[position];
    case.say(|| describe_packet(packet));
    let is_saving = world.machines[&at].saving.is_some();
    let vote = world.machines[&at].peer.node.raft.vote;
    if step == Step::Duplicate(at) {
        case.say(|| "    a copy stays in the network".to_owned());
        world.network.push_back(Packet { bytes: packet.bytes.clone(), ..*packet });
    }
    world.deliver(position);
    case.reach("vote within a save", is_saving && world.machine(at).peer.node.raft.vote != vote);
}
