//! An [`EpochLessor`] keeps its promises on a log that only orders entries: any member's proposal may commit at any
//! time, any number of times.

use std::time::Duration;

use lessor::epoch::{FormatError, Output, for_new_log};
use lessor::internal::knobs::{self, EPOCH_BATCH};
use lessor::{Config, Instant, LeaseId, LeaseOrder, RequestError, Response, Ttl};
use test_support::fuzz::{self, Fuzzer, Offers, when};

use super::history::{Ask, History, MIN_TTL};
use super::load;
use super::member::{Disk, Entry, Keys, Member, Snapshot, describe, rows};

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
        "recovered rows",
        "backup",
        "converted backup",
        "retired lease takes a key",
        "restore in a running process",
        "unconverted backup",
        "extended",
        "renew keeps its lease",
        "heavy load",
    ],
};
const MEMBERS: usize = 2;
const LONGEST_TTL: Duration = Duration::from_secs(5);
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
        if case.one_in(4) {
            load::run(case);
        }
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
    Save(usize),
    Restart(usize),
    Wipe,
    Backup,
    Deliver,
    Repeat,
    Lose,
    Put,
    Tick,
}

#[derive(Clone, Debug)]
enum Message {
    Proposal(Vec<u8>),
    /// A round, and the last index when it began.
    ReadIndex(u128, u64),
}

struct World {
    now: Instant,
    config: Config,
    members: Vec<Member>,
    /// A follower that applies each entry as it commits.
    witness: Member,
    /// The entries with their indexes.
    log: Vec<(u64, Entry)>,
    /// How many of the entries the cluster has only from its backup.
    restored: usize,
    next_index: u64,
    recovery: Recovery,
    /// The witness's state after each number of entries.
    snapshots: Vec<Snapshot>,
    in_flight: Vec<(usize, Message)>,
    sent: Vec<(usize, Message)>,
    history: History,
}

/// How the host has fitted a backup to a new log.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Recovery {
    /// It has called `for_new_log`.
    Converted,
    /// It adds an offset to every index.
    Offset,
    Forgotten,
    /// It has done neither, and a member has said so.
    Reported,
}

impl Recovery {
    fn is_correct(self) -> bool {
        matches!(self, Self::Converted | Self::Offset)
    }
}

impl World {
    fn new(case: &Case) -> Self {
        knobs::set([(EPOCH_BATCH.name.into(), case.pick(&[1, 2, EPOCH_BATCH.default]))].into());
        let mut config = Config::default()
            .with_min_ttl(MIN_TTL)
            .with_extend(Duration::from_millis(case.pick(&[0, 0, 700])))
            .with_retry_interval(Duration::from_millis(case.pick(&[100, 1_000])))
            .with_checkpoint_interval(Duration::from_millis(case.pick(&[300, 1_000_000])))
            .with_request_timeout(REQUEST_TIMEOUT);
        config.lock_ttl = case.pick(&[None, Some(LONGEST_TTL)]);
        let member = |_| Member::start(case, &config, case.one_in(2).then(Disk::default));
        Self {
            now: Instant::ZERO,
            members: (0..MEMBERS).map(member).collect(),
            witness: Member::start(case, &config, None),
            config,
            log: Vec::new(),
            restored: 0,
            next_index: case.pick(&[0, 1_000]),
            recovery: Recovery::Converted,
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
            offers.optional(when(member.applied > self.restored, 1), Step::Redeliver(number));
            offers.add(when(member.disk.is_some(), 3), Step::Save(number));
            offers.optional(1, Step::Install(number));
            offers.optional(1, Step::Restart(number));
        }
        offers.add(when(!self.in_flight.is_empty(), 15), Step::Deliver);
        offers.add(15, Step::Tick);
        offers.optional(when(!self.in_flight.is_empty(), 3), Step::Lose);
        offers.optional(when(!self.sent.is_empty(), 4), Step::Repeat);
        offers.optional(4, Step::Put);
        let has_history = self.log.len() > self.restored + 10;
        offers.optional(when(has_history, 1), Step::Wipe);
        offers.optional(when(has_history, 1), Step::Backup);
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
                if let (index, Entry::Leases(bytes)) =
                    case.pick(&self.log[self.restored..member.applied])
                {
                    let result = member.leases.apply(self.now, index, &bytes);
                    self.handle_result(case, result.map(|keys| assert_eq!(keys, [])));
                }
            }
            Step::Install(member) => self.install(case, member),
            Step::Restart(member) => {
                for call in self.history.calls.iter_mut().filter(|call| call.member == member) {
                    call.result.get_or_insert(Err(RequestError::Unknown));
                }
                self.members[member] =
                    Member::start(case, &self.config, self.members[member].disk.clone());
                if self.members[member].disk.is_none() {
                    self.install(case, member);
                }
            }
            Step::Save(member) => self.members[member].save(),
            Step::Wipe => self.restore(case, 0, Recovery::Converted),
            Step::Backup => {
                let recovery =
                    case.pick(&[Recovery::Converted, Recovery::Offset, Recovery::Forgotten]);
                self.restore(case, case.index(self.snapshots.len()), recovery);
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
            Step::Tick => {
                let wait = millis(self.witness.leases.recovery_wait());
                self.tick(case, case.pick(&[10, 200, 600]) + case.pick(&[0, wait / 2, wait]));
            }
        }
        self.drain(case);
    }

    /// A lease, a free ID, or one that the next grants would get.
    fn draw_id(&self, case: &Case) -> LeaseId {
        let others = [1, 1, self.history.last_issued + 2].into_iter().filter_map(LeaseId::new);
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

    /// An early timeout must have no output, or `poll_timeout` has left out a timer.
    fn tick(&mut self, case: &Case, millis: u64) {
        self.drain(case);
        self.now += Duration::from_millis(millis);
        for Member { leases, .. } in &mut self.members {
            let timer = leases.poll_timeout();
            if timer.is_some_and(|at| at <= self.now) {
                leases.handle_timeout(self.now);
            } else if case.one_in(2) {
                leases.handle_timeout(self.now);
                let output = leases.poll_output();
                assert!(output.is_none(), "{output:?} was due, but the timer is {timer:?}");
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
        let entry = (self.next_index, entry);
        self.next_index += 1;
        let before = self.history.leases();
        let keys = self.witness.keys.clone();
        let is_waiting = self.witness.leases.recovery_wait().is_some();
        self.witness.apply(case, self.now, &entry).unwrap();
        if let (_, Entry::Put(_, Some(id))) = entry {
            let has_taken = self.history.is_retired(before, id) && keys != self.witness.keys;
            assert!(!(has_taken && is_waiting), "a retired lease takes a key during the wait");
            case.reach("retired lease takes a key", has_taken);
        }
        let lessor = self.witness.leases.lessor();
        case.say(|| format!("  entry {} leaves {}", self.log.len(), rows(lessor)));
        let leases = lessor.leases(LeaseOrder::Id, None, usize::MAX);
        case.reach("checkpoint", leases.iter().any(|it| it.record.remaining.is_some()));
        assert_eq!(Keys::from_iter(lessor.snapshot().items), self.witness.keys, "the leased keys");
        self.history.handle_commit(self.witness.ttls());
        self.snapshots.push(self.witness.snapshot());
        self.log.push(entry);
    }

    fn apply(&mut self, case: &Case, member: usize) {
        let member = &mut self.members[member];
        let was_primary = member.leases.lessor().is_primary();
        let result = member.apply(case, self.now, &self.log[member.applied]);
        let lessor = member.leases.lessor();
        if lessor.is_primary() && !was_primary {
            for lease in lessor.leases(LeaseOrder::Id, None, usize::MAX) {
                let left = lease.record.remaining.unwrap_or(lease.record.ttl);
                let expiry = self.now + self.config.extend + left.as_duration();
                assert_eq!(lease.expiry, Some(expiry), "the expiry after a takeover");
                case.reach("extended", !self.config.extend.is_zero());
            }
        }
        self.handle_result(case, result);
    }

    fn handle_result(&mut self, case: &Case, result: Result<(), FormatError>) {
        if let Err(error) = result {
            let is_about_indexes = matches!(error, FormatError::IndexesRestarted { .. });
            assert!(is_about_indexes && !self.recovery.is_correct(), "{error}");
            case.reach("unconverted backup", true);
            self.recovery = Recovery::Reported;
        }
    }

    fn install(&mut self, case: &Case, member: usize) {
        let applied = self.restored + case.index(self.snapshots.len() - self.restored);
        case.say(|| format!("  with {applied} entries"));
        let member = &mut self.members[member];
        case.reach("older snapshot", applied < member.applied);
        member.install(self.now, applied, &self.snapshots[applied]);
    }

    /// Replaces the cluster by one with a new log, from the backup after `restored` entries.
    fn restore(&mut self, case: &Case, restored: usize, recovery: Recovery) {
        case.say(|| format!("  a new cluster from {restored} entries, {recovery:?}"));
        (0..MEMBERS).for_each(|member| self.hint(member, false));
        self.drain(case);
        let highest = self.log.iter().map(|(index, _)| *index).max().unwrap_or_default();
        self.next_index = if recovery == Recovery::Offset { highest + 1 } else { 0 };
        self.recovery = recovery;
        self.restored = restored;
        self.log.truncate(restored);
        self.snapshots.truncate(restored + 1);
        self.in_flight.clear();
        // The response to an old ReadIndex round may still reach a running process.
        self.sent.retain(|(_, message)| matches!(message, Message::ReadIndex(..)));
        self.history.handle_restore(restored);
        if recovery == Recovery::Converted {
            self.convert_backup(case);
        }
        for member in self.members.iter_mut().chain([&mut self.witness]) {
            let keeps_running = case.one_in(2);
            case.reach("restore in a running process", keeps_running);
            if !keeps_running {
                *member = Member::start(case, &self.config, case.one_in(2).then(Disk::default));
            }
            member.install(self.now, restored, &self.snapshots[restored]);
            member.save();
        }
        case.reach("backup", !self.history.leases().is_empty());
    }

    /// The conversion drops the checkpoints, and keeps all else that a lookup shows. A second one changes nothing.
    fn convert_backup(&mut self, case: &Case) {
        let backup = &mut self.snapshots[self.restored];
        backup.0 = Some(for_new_log(backup.0.as_deref()).unwrap());
        assert_eq!(for_new_log(backup.0.as_deref()).ok(), backup.0, "the second conversion");
        let witness = &mut self.witness;
        witness.install(self.now, self.restored, backup);
        let lessor = witness.leases.lessor();
        assert_eq!(&witness.ttls(), self.history.leases(), "the converted leases");
        assert_eq!(Keys::from_iter(lessor.snapshot().items), backup.1, "the converted keys");
        for lease in lessor.leases(LeaseOrder::Id, None, usize::MAX) {
            assert_eq!(lease.record.remaining, None, "a converted lease has a checkpoint");
        }
        case.reach("converted backup", !backup.1.is_empty());
        self.history.handle_conversion(self.now);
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
                    Output::Propose(bytes) => {
                        assert!(
                            bytes.len() <= 10 + 50 * EPOCH_BATCH.get(),
                            "an entry is too large"
                        );
                        Message::Proposal(bytes)
                    }
                    Output::ReadIndex(round) => {
                        let is_repeat = |(_, sent): &(_, _)| matches!(sent, Message::ReadIndex(it, _) if *it == round);
                        assert!(
                            !self.sent.iter().any(is_repeat),
                            "a ReadIndex context is repeated"
                        );
                        Message::ReadIndex(round, self.next_index - 1)
                    }
                    Output::Respond(call, result) => {
                        case.say(|| format!("  call {call} gets {result:?}"));
                        case.reach("renewed", matches!(result, Ok(Response::Renewed { .. })));
                        self.history.handle_response(self.now, call, member.applied, result);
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
        for (number, member) in self.members.iter().enumerate() {
            let actual = member.snapshot();
            let expected = &self.snapshots[member.applied];
            assert!(
                actual == *expected,
                "after entry {}, `snapshot()` of member {number} returns {}; expected {}",
                member.applied,
                describe(&actual),
                describe(expected)
            );
        }
        self.history.check(self.now, REQUEST_TIMEOUT);
    }

    /// With one leader and no more faults, requests succeed, abandoned leases expire, and the log comes to rest.
    fn finish(&mut self, case: &Case) {
        let leader = case.index(MEMBERS);
        case.say(|| format!("the faults end, and member {leader} leads"));
        (0..MEMBERS).for_each(|member| self.hint(member, member == leader));
        self.tick(case, millis(self.members[leader].leases.recovery_wait()));
        self.run(case, leader, if self.recovery.is_correct() { 8 } else { 30 });
        if self.recovery == Recovery::Reported {
            self.restore(case, self.restored, Recovery::Converted);
            return self.finish(case);
        }
        assert!(self.members[leader].leases.lessor().is_primary(), "no primary, and no error");
        let id = LeaseId::new(9).unwrap();
        for ask in [Ask::Grant(Some(id), Ttl::MIN), Ask::Renew(id), Ask::Read] {
            let call = self.call(case, leader, ask);
            self.settle(case, leader);
            let call = &self.history.calls[call];
            assert!(matches!(call.result, Some(Ok(_))), "{call:?} fails without a fault");
            self.run(case, leader, 1);
        }
        if case.one_in(4) {
            self.use_retired_lease(case, leader);
        }
        self.renew_too_late(case, leader);
        self.run(case, leader, 8);
        assert_eq!(self.history.leases(), &[].into(), "abandoned leases remain");
        let sent = self.sent.len();
        self.run(case, leader, 4);
        assert_eq!(self.sent.len(), sent, "an idle primary uses the log");
    }

    /// A grant does not replace a retired lease, and a timely renew does not keep it.
    fn use_retired_lease(&mut self, case: &Case, leader: usize) {
        let id = LeaseId::new(12).unwrap();
        self.call(case, leader, Ask::Grant(Some(id), self.unique_ttl(4_000)));
        self.settle(case, leader);
        self.restore(case, self.log.len(), Recovery::Converted);
        self.hint(leader, true);
        self.tick(case, millis(self.members[leader].leases.recovery_wait()));
        self.run(case, leader, 4);
        let grant = self.call(case, leader, Ask::Grant(Some(id), self.unique_ttl(500)));
        self.settle(case, leader);
        let grant = &self.history.calls[grant];
        assert!(matches!(grant.result, Some(Err(_))), "{grant:?} replaces a retired lease");
        let lease = self.members[leader].leases.lessor().lookup(id);
        let expiry = lease.and_then(|it| it.expiry).expect("a retired lease has no deadline");
        self.tick(case, millis(Some(expiry - self.now)) - 2);
        self.settle(case, leader);
        // With a batch in flight, the renew still waits when the lease expires.
        self.call(case, leader, Ask::Revoke(LeaseId::new(11).unwrap()));
        self.call(case, leader, Ask::Renew(id));
        self.tick(case, 2);
        self.settle(case, leader);
        assert!(!self.history.leases().contains_key(&id), "a renew keeps a retired lease");
    }

    /// A client that starts to renew after its lease's expiry, and never stops, does not keep the lease.
    fn renew_too_late(&mut self, case: &Case, leader: usize) {
        let id = LeaseId::new(10).unwrap();
        let ttl = self.unique_ttl(500);
        self.call(case, leader, Ask::Grant(Some(id), ttl));
        self.settle(case, leader);
        assert!(self.history.leases().contains_key(&id));
        if case.one_in(2) {
            // With a batch in flight, the first renew arrives before the expiry can be proposed.
            self.call(case, leader, Ask::Revoke(LeaseId::new(11).unwrap()));
        }
        self.tick(case, ttl.as_millis() + case.pick(&[0, 200]));
        for _ in 0..4 {
            self.call(case, leader, Ask::Renew(id));
            self.run(case, leader, 1);
            assert!(!self.history.leases().contains_key(&id), "late renews keep their lease");
        }
    }

    fn run(&mut self, case: &Case, leader: usize, ticks: u32) {
        for _ in 0..ticks {
            self.tick(case, 400);
            self.settle(case, leader);
            self.check(case);
        }
    }
}

fn millis(wait: Option<Duration>) -> u64 {
    wait.unwrap_or_default().as_millis().try_into().unwrap()
}
