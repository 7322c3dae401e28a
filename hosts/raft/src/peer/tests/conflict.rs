//! A cluster, and another that was recovered from it at the address of member 1, under writes, restarts and partitions.
//!
//! The rules are those under "Who meets whom" in docs/internals/raft.md. A member stops only if its cluster has no
//! rank, has the lower one, or has served and lost a tie, and only after it has yielded for a while. No cluster starts
//! to serve beside another that it reaches. In the end one cluster serves, unless both have the highest rank, and then
//! both report that. The new one waits for the holders of lost locks before its first election, and again after it has stood
//! back for the old cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Command, LeaseId, MemberId, Ttl};
use test_support::fuzz::{Case, Offers, when};

use super::fuzzer;
use super::ranks::{OldRank, describe_rank};
use super::words::describe_member;
use super::world::{Setup, World};
use crate::RaftError;
use crate::lineage::Lineage;
use crate::rank::Rank;
use crate::storage::ranks::Ranks;

/// The member that is recovered, and the ID of the new cluster's second member.
const RECOVERED: u64 = 1;
const PARTNER: u64 = 9;
const RECOVERY_INDEX: u64 = 1_000;
const MAX_STEPS: u64 = 16;
/// How long a member yields before it stops, in election timeouts.
const YIELD_TIMEOUTS: u64 = 3;
/// How many election timeouts the clusters may take to decide, and for how many the decision must then stand.
const DECISION_TIMEOUTS: u64 = 40;
const STABLE_TIMEOUTS: u64 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    Wait,
    /// The link between the clusters is cut, or comes back.
    Link,
    Write(Age),
    /// All members of a cluster restart at once.
    Outage(Age),
    Resume(Age),
    /// One old member restarts.
    Restart,
    /// One old member is cut off from everything, or comes back.
    Isolate,
    /// The new cluster adds a member.
    Grow,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Age {
    Old,
    New,
}

pub(super) struct Conflict {
    old: Cluster,
    new: Cluster,
    old_rank: OldRank,
    new_rank: Rank,
    /// The election timeout, and the time, in ticks.
    timeout: u64,
    now: u64,
    is_linked: bool,
    /// Since when all old members have run and reached each other, with the same rank.
    calm_since: u64,
    /// Since when the calm old cluster has reached a new one with a rank.
    met_since: u64,
    /// When the new cluster was recovered or resumed, or last stood back for the serving old one, until it serves.
    new_waits_since: Option<u64>,
}

struct Cluster {
    name: &'static str,
    world: World,
    /// The members that have stopped because of the other cluster.
    barred: Vec<u64>,
    /// When each member first heard the other cluster, in its own ticks since its start.
    heard_at: BTreeMap<u64, u64>,
    serves: bool,
    /// Whether the cluster has had a leader since all its members started together.
    has_served: bool,
    /// Whether all its members ran and knew a leader when the faults ended.
    was_healthy: bool,
    /// Whether the other cluster has served and been reachable ever since all members of this cluster started together.
    must_wait: bool,
}

impl Conflict {
    pub(super) fn fuzz(case: &mut Case<fuzzer::Step>) {
        let mut conflict = Self::new(case);
        for _ in 0..MAX_STEPS {
            let Some(fuzzer::Step::Conflict(step)) = case.next(|offers| conflict.offer(offers))
            else {
                break;
            };
            conflict.take(case, step);
            conflict.observe(case);
        }
        conflict.finish(case);
    }

    fn new(case: &Case<fuzzer::Step>) -> Self {
        let setup =
            Setup { election_ticks: case.pick(&[3, 4]), has_addresses: true, ..Setup::SMALL };
        let timeout = setup.election_ticks.into();
        let size = case.pick(&[3, 3, 3, 5]);
        case.say(|| {
            format!("an old cluster of {size} members serves; a timeout is {timeout} ticks")
        });
        let mut old =
            World::bootstrap(setup, &Vec::from_iter((1..=size).map(MemberId)), case.bits());
        old.settle();
        old.with(case.pick(&[RECOVERED, 2, 2]), |machine| machine.peer.campaign());
        old.settle();
        // The leader commits one address in each tick.
        old.run(size + 2);
        let lost = old.machines.remove(&RECOVERED).unwrap();
        old.foreign = vec![RECOVERED];
        old.run(timeout);
        old.outbound.clear();

        let holder_wait = case.pick(&[0, 0, 6 * timeout]);
        let mut new = World::bootstrap(Setup { holder_wait, ..setup }, &[], case.bits());
        new.foreign = old.running();
        let founders = &[RECOVERED, PARTNER][..case.pick(&[1, 1, 1, 2])];
        case.say(|| {
            format!(
                "member {RECOVERED} is lost; members {founders:?} are restored as a new cluster"
            )
        });
        for &founder in founders {
            let mut lineage = Lineage::recovered_from(&lost.peer.outbox.stores);
            lineage.founded_at = RECOVERY_INDEX + 10 * case.below(2) + founder;
            new.restore(founder, founders.iter().copied().map(MemberId).collect(), lineage);
        }
        let mut conflict = Self {
            old: Cluster::new("old", old),
            new: Cluster::new("new", new),
            old_rank: OldRank::default(),
            new_rank: Rank::Nothing,
            timeout,
            now: 0,
            is_linked: true,
            calm_since: 0,
            met_since: 0,
            new_waits_since: Some(0),
        };
        conflict.new.must_wait = true;
        if !case.one_in(3) {
            conflict.take(case, Step::Link);
        }
        conflict.observe(case);
        conflict
    }

    fn offer(&self, offers: &mut Offers<fuzzer::Step>) {
        let mut add = |weight, step| offers.add(weight, fuzzer::Step::Conflict(step));
        add(20, Step::Wait);
        add(4, Step::Link);
        for (age, cluster) in [(Age::Old, &self.old), (Age::New, &self.new)] {
            add(when(cluster.serves, 6), Step::Write(age));
            add(3, Step::Outage(age));
            add(when(!cluster.barred.is_empty(), 4), Step::Resume(age));
        }
        // Before the first outage, faults that overlap could add up to one, and the rank would be uncertain.
        let takes_faults = self.old_rank.has_had_outage() && !self.old.world.running().is_empty();
        add(when(takes_faults || self.is_calm() && self.old.is_led(), 3), Step::Restart);
        add(when(takes_faults, 2), Step::Isolate);
        add(when(self.new.serves && self.new.world.machines.len() == 1, 2), Step::Grow);
    }

    fn take(&mut self, case: &Case<fuzzer::Step>, step: Step) {
        match step {
            Step::Wait => {
                let ticks = case.pick(&[1, self.timeout, 2 * self.timeout, 4 * self.timeout]);
                case.say(|| format!("{ticks} ticks pass"));
                (0..ticks).for_each(|_| self.tick(case));
            }
            Step::Link => {
                self.is_linked ^= true;
                let state = if self.is_linked { "comes back" } else { "is cut" };
                case.say(|| format!("the link between the clusters {state}"));
            }
            Step::Write(age) => self.write(case, age),
            Step::Outage(age) => {
                let cluster = self.cluster(age);
                case.say(|| format!("all {} members restart at once", cluster.name));
                cluster.world.running().into_iter().for_each(|member| cluster.restart(member));
                cluster.must_wait = true;
                cluster.has_served = false;
                self.met_since = self.now;
                if age == Age::Old {
                    self.old_rank.handle_outage();
                    self.calm_since = self.now;
                }
            }
            Step::Resume(age) => {
                self.cluster(age).resume(case);
                match age {
                    Age::Old => drop(self.old_rank.record(Rank::Chosen)),
                    Age::New => {
                        self.new_rank = Rank::Writes;
                        self.new_waits_since = Some(self.now);
                    }
                }
            }
            Step::Restart => {
                let member = case.pick(&self.old.world.running());
                case.say(|| format!("old member {member} restarts"));
                self.old.restart(member);
                self.calm_since = self.now;
            }
            Step::Isolate => {
                let world = &mut self.old.world;
                world.cut_off = world.cut_off.xor(Some(case.pick(&world.running())));
                case.say(|| match world.cut_off {
                    Some(member) => format!("old member {member} is cut off"),
                    None => "no old member is cut off".to_owned(),
                });
            }
            Step::Grow => {
                case.say(|| format!("the new cluster adds member {PARTNER}"));
                self.new.world.start(PARTNER, Vec::new());
                self.new
                    .world
                    .with(RECOVERED, |it| assert!(it.peer.poll_add(MemberId(PARTNER)).is_ok()));
            }
        }
    }

    fn cluster(&mut self, age: Age) -> &mut Cluster {
        match age {
            Age::Old => &mut self.old,
            Age::New => &mut self.new,
        }
    }

    fn write(&mut self, case: &Case<fuzzer::Step>, age: Age) {
        let Cluster { name, world, .. } = self.cluster(age);
        let id = LeaseId::new(1).unwrap();
        let is_upkeep = case.one_in(4);
        let command = if is_upkeep {
            Command::Revoke { id }
        } else {
            Command::Grant { id, ttl: Ttl::from_secs(9) }
        };
        let leader = world.leader().unwrap();
        case.say(|| format!("{name} member {leader} proposes `{command}`"));
        world.propose_command(leader, command);
        match age {
            _ if is_upkeep => {}
            Age::New => self.new_rank = self.new_rank.max(Rank::Writes),
            Age::Old => {
                if self.old_rank.handle_write() {
                    self.calm_since = self.now;
                }
            }
        }
    }

    fn tick(&mut self, case: &Case<fuzzer::Step>) {
        self.now += 1;
        // The clocks are not in phase, so a message can arrive between an election and the winner's next tick.
        self.old.world.run(1);
        self.observe(case);
        self.new.world.run(1);
        self.observe(case);
    }

    /// Finishes all work, carries the old members' messages over the link and the replies back, and checks the rules.
    fn observe(&mut self, case: &Case<fuzzer::Step>) {
        let is_linked = self.is_linked;
        self.old.world.settle();
        self.new.world.settle();
        self.update_ranks();
        // A cluster has served even if the other's next message deposes its new leader.
        self.old.update(case, self.now);
        self.new.update(case, self.now);
        self.check_holder_wait(case);
        self.new.receive(&mut self.old.world, is_linked);
        self.old.receive(&mut self.new.world, is_linked);
        self.check_stops(case, Age::Old);
        self.check_stops(case, Age::New);
        self.old.update(case, self.now);
        self.new.update(case, self.now);
        self.old.check_waiting(&self.new, is_linked);
        self.new.check_waiting(&self.old, is_linked);
    }

    /// The old cluster's gossip takes up to an election timeout to arrive.
    fn check_holder_wait(&mut self, case: &Case<fuzzer::Step>) {
        let wait = self.new.world.setup.holder_wait;
        let has_heard =
            |at: &u64| self.new.world.machines[&RECOVERED].peer.now - at >= self.timeout;
        let has_met = self.new.heard_at.get(&RECOVERED).is_some_and(has_heard);
        if self.new.must_wait && self.old.serves && has_met {
            case.reach("waits for holders again", wait > 0 && self.new_waits_since.is_none());
            self.new_waits_since = Some(self.now);
        }
        if let Some(since) = self.new_waits_since.take_if(|_| self.new.serves) {
            let waited = self.now - since;
            case.reach("waited for holders", wait > 0);
            assert!(
                waited + self.timeout >= wait,
                "expected the new cluster to wait {wait} ticks for lock holders, but it serves after {waited}"
            );
        }
    }

    fn update_ranks(&mut self) {
        let log = &self.new.world.machines[&RECOVERED].log;
        // Restored founders become one cluster with their first entry.
        if log.voters.all().count() > 1 && log.last() > self.new.world.origins[&RECOVERED].index {
            self.new_rank = Rank::Chosen;
        }
        if self.old.world.cut_off.is_some() || !self.old.barred.is_empty() {
            self.calm_since = self.now;
        }
        if self.is_calm() {
            self.old_rank.handle_gossip();
        }
        if self.is_linked && self.new_rank > Rank::Nothing {
            self.old_rank
                .handle_meeting(self.now - self.met_since.max(self.calm_since) > self.timeout);
        } else {
            self.met_since = self.now;
        }
    }

    /// Only such a member could serve during the next partition, so only it may be barred.
    fn is_restored_alone(&self) -> bool {
        !self.new.world.origins.contains_key(&PARTNER)
    }

    fn is_calm(&self) -> bool {
        self.now - self.calm_since >= self.timeout
    }

    fn check_stops(&mut self, case: &Case<fuzzer::Step>, age: Age) {
        let least = self.old_rank.least();
        let is_tie = self.new_rank == Rank::Writes && self.old.has_served && self.new.has_served;
        let (cluster, may_stop, error): (_, _, fn(_) -> _) = match age {
            Age::Old => (
                &self.old,
                least == Rank::Nothing || least < self.new_rank || is_tie && least == Rank::Writes,
                RaftError::Superseded,
            ),
            Age::New => (
                &self.new,
                self.new_rank == Rank::Nothing && self.is_restored_alone()
                    || is_tie && self.old_rank.most() == Rank::Chosen,
                RaftError::StillServing,
            ),
        };
        let Cluster { name, world, barred, heard_at, .. } = cluster;
        for (member, why) in world.ended.iter().filter(|(member, _)| !barred.contains(member)) {
            let cause = why.split(';').next().unwrap();
            case.say(|| format!("    at tick {}, {name} member {member} stops", self.now));
            case.reach(if age == Age::Old { "superseded" } else { "still serving" }, true);
            assert!(
                may_stop,
                "{}, expected {name} member {member} to keep running, but it stops: {cause}",
                self.ranks()
            );
            let errors = Vec::from_iter(world.foreign.iter().map(|id| error(MemberId(*id))));
            assert!(
                errors.iter().any(|error| error.to_string() == *why),
                "expected {name} member {member} to stop only with {:?}, but it says: {cause}",
                errors[0]
            );
            let yielded = world.machines[member].peer.now - heard_at[member];
            let needed = YIELD_TIMEOUTS * self.timeout;
            assert!(
                yielded >= needed,
                "expected {name} member {member} to yield for {needed} ticks, but it stops after {yielded}"
            );
        }
        let cluster = self.cluster(age);
        cluster.barred = cluster.world.ended.keys().copied().collect();
    }

    fn finish(&mut self, case: &Case<fuzzer::Step>) {
        case.say(|| "the faults end, and the clusters reach each other".to_owned());
        self.old.world.cut_off = None;
        self.is_linked = true;
        for cluster in [&mut self.old, &mut self.new] {
            cluster.was_healthy = cluster.barred.is_empty() && cluster.is_led();
        }
        let deadline = self.now + DECISION_TIMEOUTS * self.timeout;
        let mut decided_at = self.now;
        while self.now - decided_at < STABLE_TIMEOUTS * self.timeout {
            self.tick(case);
            let Some(pending) = self.pending() else { continue };
            decided_at = self.now;
            if self.now > deadline {
                for Cluster { name, world, .. } in [&self.old, &self.new] {
                    for member in world.machines.keys() {
                        case.say(|| format!("    {name} {}", describe_member(world, *member)));
                    }
                }
                panic!("{}, {pending} after {DECISION_TIMEOUTS} election timeouts", self.ranks());
            }
        }
        case.reach("both clusters serve", self.old.serves && self.new.serves);
        case.reach("a conflicting cluster waits", !self.old.serves && self.old.barred.is_empty());
    }

    /// What the clusters have yet to do.
    fn pending(&self) -> Option<&'static str> {
        let Self { old, new, old_rank, new_rank, .. } = self;
        let most = old_rank.most();
        let both_serve = old.serves && new.serves;
        let is_superseded = most < *new_rank || most == Rank::Nothing && new.serves;
        if !old_rank.has_had_outage() && !old.serves {
            Some("expected the old cluster to go on serving, but it has no leader")
        } else if both_serve && [most, *new_rank] != [Rank::Chosen; 2] {
            Some("expected one cluster to serve, but both have a leader")
        } else if [old, new].iter().any(|cluster| cluster.reports_split() != both_serve) {
            Some(
                "expected each cluster to report a split exactly if both serve, but one does otherwise",
            )
        } else if old.serves
            && *new_rank == Rank::Nothing
            && self.is_restored_alone()
            && new.barred.is_empty()
        {
            Some(
                "expected the recovered member to stop beside the serving old cluster, but it runs",
            )
        } else if is_superseded && !old.world.running().is_empty() {
            Some("expected all old members to stop, but some run")
        } else if !old.serves && !new.serves {
            Some("expected one cluster to serve, but neither has a leader")
        } else {
            self.pending_tie()
        }
    }

    /// A recovered member with writes wins against old members with writes, and loses against chosen ones. The loser
    /// stops if it has served too. `check_waiting` covers a winner that was starting.
    fn pending_tie(&self) -> Option<&'static str> {
        let (winner, loser) = match [self.new_rank, self.old_rank.least(), self.old_rank.most()] {
            [Rank::Writes, Rank::Writes, Rank::Writes] => (&self.new, &self.old),
            [Rank::Writes, Rank::Chosen, _] => (&self.old, &self.new),
            _ => return None,
        };
        if !winner.was_healthy {
            None
        } else if !winner.serves {
            Some("expected the winner of the tie to go on serving, but it has no leader")
        } else if loser.was_healthy && !loser.world.running().is_empty() {
            Some("expected the loser of the tie to stop, but some of its members run")
        } else {
            None
        }
    }

    fn ranks(&self) -> String {
        let mut old =
            vec![describe_rank(self.old_rank.least()), describe_rank(self.old_rank.most())];
        old.dedup();
        format!(
            "with the ranks `{}` (old) and `{}` (new)",
            old.join("` to `"),
            describe_rank(self.new_rank)
        )
    }
}

impl Cluster {
    fn new(name: &'static str, world: World) -> Self {
        let serves = world.leader().is_some();
        Self {
            name,
            world,
            barred: Vec::new(),
            heard_at: BTreeMap::new(),
            serves,
            has_served: serves,
            was_healthy: false,
            must_wait: false,
        }
    }

    /// Whether every member knows a leader.
    fn is_led(&self) -> bool {
        self.serves && self.world.machines.values().all(|it| it.peer.status().leader.is_some())
    }

    fn reports_split(&self) -> bool {
        self.world.running().iter().any(|member| self.world.machines[member].peer.stats().is_split)
    }

    fn restart(&mut self, member: u64) {
        // A process has no memory of the other cluster, so it may vote for a running peer before it meets that again.
        self.must_wait = false;
        self.heard_at.remove(&member);
        self.world.restart(member);
    }

    /// Does to each barred store what [`resume`](crate::resume) does, and starts its member.
    fn resume(&mut self, case: &Case<fuzzer::Step>) {
        case.reach("resumed", true);
        for member in std::mem::take(&mut self.barred) {
            case.say(|| format!("the operator resumes {} member {member}", self.name));
            let log = &mut self.world.machine(member).log;
            let stores = log.stores.as_mut().unwrap();
            stores.outdate_copies(member);
            let others = stores.by_member.keys().copied().filter(|other| *other != member);
            log.ranks = Some(Ranks::resumed(stores.by_member[&member], others));
            log.waited = Some(Duration::ZERO);
            self.restart(member);
        }
    }

    fn receive(&mut self, other: &mut World, is_linked: bool) {
        for packet in other.outbound.drain(..).filter(|_| is_linked) {
            if let Some(machine) = self.world.machines.get(&packet.to) {
                self.heard_at.entry(packet.to).or_insert(machine.peer.now);
            }
            self.world.receive(&packet);
        }
        self.world.settle();
    }

    fn update(&mut self, case: &Case<fuzzer::Step>, now: u64) {
        let serves = self.world.leader().is_some();
        self.has_served |= serves;
        if std::mem::replace(&mut self.serves, serves) != serves {
            let verb = if serves { "elects a" } else { "loses its" };
            case.say(|| format!("    at tick {now}, the {} cluster {verb} leader", self.name));
        }
    }

    fn check_waiting(&mut self, other: &Self, is_linked: bool) {
        self.must_wait &= is_linked && other.serves && other.world.cut_off.is_none();
        assert!(
            !(self.must_wait && self.serves),
            "expected the {} cluster to wait, because it has started beside a serving one, but it elects a leader",
            self.name
        );
    }
}
