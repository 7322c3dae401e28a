//! An [`EpochLessor`] keeps its promises on a log that only orders entries: any member's proposal may commit at any
//! time, any number of times.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::epoch::{EpochLessor, Output};
use lessor::{Config, Instant, Item, LeaseId, RequestError, Response, Ttl};
use test_support::fuzz::{self, Fuzzer, Offers, when};

use super::history::{Ask, History, MIN_TTL};

type Case = fuzz::Case<Step>;

const FUZZER: Fuzzer = Fuzzer {
    seeds: 3_000,
    steps: 200,
    situations: &[
        "two primaries",
        "renewed",
        "checkpoint",
        "keys deleted",
        "older snapshot",
        "read index",
    ],
};
const MEMBERS: usize = 2;
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let mut world = World::new(case);
        while let Some(step) = case.next(|offers| world.offer(offers)) {
            case.say(|| format!("{}: {step:?}", world.now));
            world.take(case, step);
            world.check(case);
        }
        world.finish(case);
    });
}

/// The number is a member's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Lead(usize),
    Follow(usize),
    Call(usize),
    /// Commits and applies whatever the member sends, as a healthy log would.
    Settle(usize),
    Apply(usize),
    Redeliver(usize),
    Install(usize),
    Restart(usize),
    Deliver,
    Repeat,
    Lose,
    Put,
    Tick,
}

#[derive(Clone, Debug)]
enum Entry {
    Leases(Vec<u8>),
    Put(Item, Option<LeaseId>),
}

#[derive(Clone, Debug)]
enum Message {
    Proposal(Vec<u8>),
    /// A round, and the last index when it began.
    ReadIndex(u128, u64),
}

/// The keys that have a lease.
type Keys = BTreeMap<Item, LeaseId>;

struct Member {
    leases: EpochLessor<usize>,
    keys: Keys,
    /// The number of applied entries. The first has index 0.
    applied: usize,
    leads: bool,
}

struct World {
    now: Instant,
    config: Config,
    members: Vec<Member>,
    /// A follower that applies each entry as it commits.
    witness: Member,
    log: Vec<Entry>,
    /// The witness's state after each number of entries.
    snapshots: Vec<(Option<Vec<u8>>, Keys)>,
    in_flight: Vec<(usize, Message)>,
    sent: Vec<(usize, Message)>,
    history: History,
}

impl Member {
    fn new(case: &Case, config: &Config) -> Self {
        let leases = EpochLessor::new(config, ELECTION_TIMEOUT, case.bits());
        let leases = if case.one_in(2) { leases.with_read_index() } else { leases };
        Self { leases, keys: Keys::new(), applied: 0, leads: false }
    }

    fn apply(&mut self, case: &Case, now: Instant, entry: &Entry) {
        let index = self.applied as u64;
        self.applied += 1;
        match entry.clone() {
            Entry::Leases(bytes) => {
                for key in self.leases.apply(now, index, &bytes).unwrap() {
                    case.reach("keys deleted", true);
                    assert!(self.keys.remove(&key).is_some(), "{key} is deleted without a lease");
                }
                return;
            }
            Entry::Put(key, Some(id)) => {
                self.keys.extend(self.leases.attach(key.clone(), id).map(|()| (key, id)));
            }
            Entry::Put(key, None) => {
                self.keys.remove(&key);
                self.leases.detach(key);
            }
        }
        self.leases.handle_applied(now, index);
    }

    fn snapshot(&self) -> (Option<Vec<u8>>, Keys) {
        (self.leases.snapshot(), self.keys.clone())
    }
}

impl World {
    fn new(case: &Case) -> Self {
        let config = Config::default()
            .with_min_ttl(MIN_TTL)
            .with_extend(Duration::ZERO)
            .with_retry_interval(Duration::from_millis(case.pick(&[100, 1_000])))
            .with_checkpoint_interval(Duration::from_millis(case.pick(&[300, 1_000_000])))
            .with_request_timeout(REQUEST_TIMEOUT);
        Self {
            now: Instant::ZERO,
            members: (0..MEMBERS).map(|_| Member::new(case, &config)).collect(),
            witness: Member::new(case, &config),
            config,
            log: Vec::new(),
            snapshots: vec![(None, Keys::new())],
            in_flight: Vec::new(),
            sent: Vec::new(),
            history: History::new(),
        }
    }

    fn offer(&self, offers: &mut Offers<Step>) {
        let is_led = self.members.iter().any(|member| member.leads);
        for (number, member) in self.members.iter().enumerate() {
            offers.add(when(!member.leads, if is_led { 1 } else { 20 }), Step::Lead(number));
            offers
                .add(if member.leases.lessor().is_primary() { 30 } else { 1 }, Step::Call(number));
            offers.add(when(member.applied < self.log.len(), 10), Step::Apply(number));
            offers.add(when(member.leads, 6), Step::Settle(number));
            offers.optional(when(member.leads, 2), Step::Follow(number));
            offers.optional(when(member.applied > 0, 1), Step::Redeliver(number));
            offers.optional(1, Step::Install(number));
            offers.optional(1, Step::Restart(number));
        }
        offers.add(when(!self.in_flight.is_empty(), 15), Step::Deliver);
        offers.add(15, Step::Tick);
        offers.optional(when(!self.in_flight.is_empty(), 3), Step::Lose);
        offers.optional(when(!self.sent.is_empty(), 4), Step::Repeat);
        offers.optional(4, Step::Put);
    }

    fn take(&mut self, case: &Case, step: Step) {
        match step {
            Step::Lead(member) => self.hint(member, true),
            Step::Follow(member) => self.hint(member, false),
            Step::Call(member) => {
                let id = self.draw_id(case);
                let ttl = self.unique_ttl(case.pick(&[500, 1_000, 4_000]));
                let asks = [
                    Ask::Grant(None, ttl),
                    Ask::Grant(Some(id), ttl),
                    Ask::Revoke(id),
                    Ask::Renew(id),
                    Ask::Renew(id),
                    Ask::Read,
                ];
                self.call(case, member, case.pick(&asks));
            }
            Step::Settle(member) => self.settle(case, member),
            Step::Apply(member) => self.apply(case, member),
            Step::Redeliver(member) => {
                let member = &mut self.members[member];
                let index = case.index(member.applied);
                if let Entry::Leases(bytes) = &self.log[index] {
                    assert_eq!(member.leases.apply(self.now, index as u64, bytes), Ok(vec![]));
                }
            }
            Step::Install(member) => self.install(case, member),
            Step::Restart(member) => {
                for call in self.history.calls.iter_mut().filter(|call| call.member == member) {
                    call.result.get_or_insert(Err(RequestError::Unknown));
                }
                self.members[member] = Member::new(case, &self.config);
                self.install(case, member);
            }
            Step::Deliver => {
                let message = self.in_flight.remove(case.index(self.in_flight.len()));
                self.deliver(case, message);
            }
            Step::Repeat => self.deliver(case, case.pick(&self.sent)),
            Step::Lose => drop(self.in_flight.remove(case.index(self.in_flight.len()))),
            Step::Put => {
                let lease = (!case.one_in(3)).then(|| self.draw_id(case));
                self.commit(case, Entry::Put(case.pick(&["a", "b"]).into(), lease));
            }
            Step::Tick => self.tick(case.pick(&[10, 200, 600])),
        }
        self.drain(case);
    }

    /// A lease, a free ID, or one that the next grants would get.
    fn draw_id(&self, case: &Case) -> LeaseId {
        let others = [1, 1, (1 << 52) + 2].into_iter().filter_map(LeaseId::new);
        case.pick(&Vec::from_iter(self.history.leases().keys().copied().take(3).chain(others)))
    }

    fn unique_ttl(&self, about_ms: u64) -> Ttl {
        Ttl::from_millis(about_ms + self.history.calls.len() as u64)
    }

    fn hint(&mut self, member: usize, leads: bool) {
        self.members[member].leads = leads;
        self.members[member].leases.set_leader(self.now, leads);
    }

    fn call(&mut self, case: &Case, member: usize, ask: Ask) -> usize {
        let call = self.history.handle_call(self.now, member, ask);
        case.say(|| format!("  call {call}: {ask:?}"));
        let leases = &mut self.members[member].leases;
        match ask {
            Ask::Grant(id, ttl) => leases.grant(self.now, id, ttl, call),
            Ask::Revoke(id) => leases.revoke(self.now, id, call),
            Ask::Renew(id) => leases.renew(self.now, id, call),
            Ask::Read => leases.read(self.now, call),
        }
        call
    }

    fn tick(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
        for Member { leases, .. } in &mut self.members {
            if leases.poll_timeout().is_some_and(|at| at <= self.now) {
                leases.handle_timeout(self.now);
            }
        }
    }

    fn deliver(&mut self, case: &Case, (member, message): (usize, Message)) {
        match message {
            Message::Proposal(bytes) => self.commit(case, Entry::Leases(bytes)),
            Message::ReadIndex(round, index) => {
                case.reach("read index", true);
                self.members[member].leases.handle_read_index(self.now, round, index);
            }
        }
    }

    fn commit(&mut self, case: &Case, entry: Entry) {
        self.witness.apply(case, self.now, &entry);
        let snapshot = self.witness.leases.lessor().snapshot();
        case.say(|| format!("  entry {} leaves {:?}", self.log.len(), snapshot.leases));
        case.reach("checkpoint", snapshot.leases.iter().any(|it| it.remaining.is_some()));
        assert_eq!(Keys::from_iter(snapshot.items), self.witness.keys, "the leased keys");
        self.history.handle_commit(snapshot.leases.iter().map(|it| (it.id, it.ttl)).collect());
        self.snapshots.push(self.witness.snapshot());
        self.log.push(entry);
    }

    fn apply(&mut self, case: &Case, member: usize) {
        let member = &mut self.members[member];
        member.apply(case, self.now, &self.log[member.applied]);
    }

    fn install(&mut self, case: &Case, member: usize) {
        let applied = case.index(self.snapshots.len());
        case.say(|| format!("  with {applied} entries"));
        let member = &mut self.members[member];
        case.reach("older snapshot", applied < member.applied);
        let (leases, keys) = self.snapshots[applied].clone();
        member.leases.restore(self.now, leases.as_deref()).unwrap();
        member.keys = keys;
        member.applied = applied;
    }

    fn settle(&mut self, case: &Case, member: usize) {
        for _ in 0..10_000 {
            self.drain(case);
            if self.members[member].applied < self.log.len() {
                self.apply(case, member);
            } else if let Some(next) = self.in_flight.iter().position(|it| it.0 == member) {
                let message = self.in_flight.remove(next);
                self.deliver(case, message);
            } else {
                return;
            }
        }
        panic!("member {member} proposes without end");
    }

    fn drain(&mut self, case: &Case) {
        for (number, member) in self.members.iter_mut().enumerate() {
            while let Some(output) = member.leases.poll_output() {
                let message = match output {
                    Output::Propose(bytes) => Message::Proposal(bytes),
                    Output::ReadIndex(round) => {
                        Message::ReadIndex(round, self.log.len() as u64 - 1)
                    }
                    Output::Respond(call, result) => {
                        case.say(|| format!("  call {call} gets {result:?}"));
                        case.reach("renewed", matches!(result, Ok(Response::Renewed { .. })));
                        self.history.handle_response(call, member.applied, result);
                        continue;
                    }
                };
                assert!(member.leads, "follower {number} sends {message:?}");
                self.in_flight.push((number, message.clone()));
                self.sent.push((number, message));
            }
        }
    }

    fn check(&self, case: &Case) {
        case.reach("two primaries", self.members.iter().all(|it| it.leases.lessor().is_primary()));
        for member in &self.members {
            assert_eq!(member.snapshot(), self.snapshots[member.applied], "members disagree");
        }
        self.history.check(self.now, REQUEST_TIMEOUT);
    }

    /// With one leader and no more faults, requests succeed, abandoned leases expire, and the log comes to rest.
    fn finish(&mut self, case: &Case) {
        let leader = case.index(MEMBERS);
        case.say(|| format!("the faults end, and member {leader} leads"));
        (0..MEMBERS).for_each(|member| self.hint(member, member == leader));
        self.run(case, leader, 4);
        let id = LeaseId::new(9).unwrap();
        for ask in [Ask::Grant(Some(id), Ttl::MIN), Ask::Renew(id), Ask::Read] {
            let call = self.call(case, leader, ask);
            self.settle(case, leader);
            let call = &self.history.calls[call];
            assert!(matches!(call.result, Some(Ok(_))), "{call:?} fails without a fault");
            self.run(case, leader, 1);
        }
        self.run(case, leader, 12);
        assert_eq!(self.history.leases(), &[].into(), "abandoned leases remain");
        let sent = self.sent.len();
        self.run(case, leader, 4);
        assert_eq!(self.sent.len(), sent, "an idle primary uses the log");
    }

    fn run(&mut self, case: &Case, leader: usize, ticks: u32) {
        for _ in 0..ticks {
            self.tick(400);
            self.settle(case, leader);
            self.check(case);
        }
    }
}
