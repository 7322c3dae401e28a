//! Up to three members on an adversarial log match the specification, and each clause detects the bugs injected against
//! it. Each member has a [`LogContract`](lessor::LogContract), which must accept that log and reject a broken one.

use std::time::Duration;

use lessor::{
    Command, Config, Instant, LeaseId, LeaseOrder, LogIndex, MemberInput, Output, Request, Role,
    StateAt, Term, Ticket, Ttl,
};
use lessor_spec::harness::{self, Action, Proposals};
use lessor_spec::{Clause, nanos, words};
use test_support::fuzz::{Case, Fuzzer, Offers, when};

use super::bugs::{Adapter, Bug};
use super::requests::{SITUATIONS, request, situation};

const FUZZER: Fuzzer = Fuzzer { seeds: 2_000, steps: 200, situations: SITUATIONS };
/// About 570 years. Nearer to the clock's end a request's deadline saturates, so it would never time out.
const LAST_NANOS: u64 = 18_000_000_000_000_000_000;

#[test]
fn fuzzer() {
    FUZZER.run(|case| run(case, Bug::Nothing));
}

#[test]
fn injected_bugs_violate_their_clause() {
    for (bug, clause) in Bug::BUGS {
        let is_found = FUZZER.finds(clause.says(), |case| run(case, bug));
        assert!(is_found, "no seed reports {bug:?} with «{}»", clause.says());
    }
    let checked = |clause| Bug::BUGS.iter().any(|(_, against)| *against == clause);
    let without: Vec<_> = Clause::ALL.into_iter().filter(|clause| !checked(*clause)).collect();
    assert_eq!(without, [], "these clauses have no canary");
}

/// What can happen next, mostly at one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Request(usize),
    Cancel(usize),
    /// Cancels a recent request, which may have its response already.
    CancelLate(usize),
    Timeout(usize),
    ResumeApply(usize),
    Fsync(usize),
    /// The host reports an earlier commit as durable again.
    RepeatFsync(usize),
    NotifyRole(usize),
    Confirm(usize),
    LoseRead(usize),
    Deliver(usize),
    Install(usize),
    InstallCorrupt(usize),
    Elect(usize),
    /// A leader outside the group, with a lower minimum TTL, grants a lease.
    ForeignGrant,
    Commit(usize),
    CommitStale(usize),
    Lose(usize),
    HoldExpired(usize),
    /// The log reports a follower's role, although the member still leads its term.
    Doubt(usize),
    Stop(usize),
    Restart(usize),
    /// Tries inputs that break the contract, on a copy of the member's checker.
    BreakContract(usize),
}

struct Group {
    config: Config,
    harness: harness::Group<Adapter>,
    peers: Vec<Peer>,
}

#[derive(Clone, Default)]
struct Peer {
    clock: u64,
    max_clock: u64,
    /// The latest term in which this member has stepped down.
    resigned: Term,
    /// An index that the host has reported as durable.
    durable: LogIndex,
    /// Whether the host sometimes serves further inputs before it takes a commit, as the driver does.
    batches: bool,
}

fn run(case: &mut Case<Step>, bug: Bug) {
    let mut group = Group::new(case, bug);
    while let Some(step) = case.next(|offers| group.offer(offers)) {
        group.take(case, step);
    }
    group.finish(case);
    assert_restore_picks_new_ids(case);
}

/// A restore can repeat a term, but it brings a new salt. So no ID comes again.
fn assert_restore_picks_new_ids(case: &Case<Step>) {
    let term = Term(1 + case.below(3));
    let first_proposal = || {
        let mut config = Config::default();
        config.id_salt = Some(case.bits());
        let mut member = lessor::Member::new(&config, &StateAt::default()).unwrap();
        member.handle_role(Instant::ZERO, Role::Leader { term, barrier: LogIndex(0) });
        member.request(Instant::ZERO, Ticket(1), Request::Grant { id: None, ttl: Ttl::MAX });
        std::iter::from_fn(|| member.poll_output()).find(|it| matches!(it, Output::Propose(_)))
    };
    let before = first_proposal().expect("a primary proposes nothing for a grant");
    assert!(
        first_proposal().as_ref() != Some(&before),
        "with a new salt a member again {}; expected a new ID",
        words::output(&before)
    );
}

impl Group {
    fn new(case: &Case<Step>, bug: Bug) -> Self {
        lessor::internal::knobs::set(lessor::internal::knobs::draw(
            lessor::internal::knobs::ALL,
            || case.bits(),
        ));
        let millis = |all: &[u64]| match case.pick(all) {
            u64::MAX => Duration::MAX,
            millis => Duration::from_millis(millis),
        };
        let mut config = Config::default()
            .with_min_ttl(Ttl::from_millis(100))
            .with_revoke_rate(case.pick(&[1, 2, 3, 10]).try_into().unwrap())
            .with_retry_interval(millis(&[1, 300, 3_000]))
            .with_checkpoint_interval(millis(&[50, 200, 500, 4_000, u64::MAX]))
            .with_extend(millis(&[0, 1_000]))
            .with_request_timeout(millis(&[400, 2_000, 7_000]));
        config.subscriber_patience = millis(&[0, 500, 500, 5_000, u64::MAX]);
        config.chunk_size = case.pick(&[1, 1, 2, 3, 1_000]).try_into().unwrap();
        let members = case.pick(&[1, 1, 2, 2, 3]);
        let adapter = Adapter::new(bug, case.one_in(2), &config, &StateAt::default());
        let mut harness = harness::Group::new(&config, vec![adapter; members]);
        for node in &mut harness.nodes {
            node.inline_fsync = case.one_in(3);
            node.auto_resume = case.one_in(5);
        }
        case.say(|| {
            let Config { revoke_rate: rate, retry_interval, checkpoint_interval, .. } = config;
            format!(
                "{members} members, {rate} revokes a second, retries after {retry_interval:?}, \
                 checkpoints every {checkpoint_interval:?}"
            )
        });
        case.say(|| {
            format!(
                "chunks of {}, extension {:?}, request timeout {:?}, subscriber timeout {:?}",
                config.chunk_size,
                config.extend,
                config.request_timeout,
                config.subscriber_patience
            )
        });
        let peer = Peer { batches: case.one_in(3), ..Peer::default() };
        let mut group = Self { config, harness, peers: vec![peer; members] };
        if case.one_in(4) {
            case.say(|| "they start with retired leases".to_owned());
            let ttl = Ttl::from_millis(case.pick(&[300, 3_000]));
            group.harness.log.base = crate::recovered::lessor(ttl).snapshot();
            (0..members).for_each(|at| group.perform(case, at, Action::Restart { kept: false }));
        }
        group
    }

    fn offer(&self, offers: &mut Offers<Step>) {
        let log = &self.harness.log;
        offers.optional(1, Step::ForeignGrant);
        for (at, node) in self.harness.nodes.iter().enumerate() {
            let member = node.member();
            offers.add(when(node.committing.is_some(), 40), Step::Fsync(at));
            offers.add(if member.is_primary() { 50 } else { 2 }, Step::Request(at));
            if member.is_stopped() {
                offers.add(20, Step::Restart(at));
                // The log and the timer may outlast the member.
                for step in [
                    Step::Deliver,
                    Step::NotifyRole,
                    Step::Confirm,
                    Step::Timeout,
                    Step::ResumeApply,
                ] {
                    offers.add(2, step(at));
                }
                offers.optional(2, Step::Install(at));
                continue;
            }
            let leads = log.leader == Some(at);
            let behind = log.last_index().0 - node.delivered().0;
            let own = log.in_flight.iter().filter(|(proposer, _)| *proposer == at);
            let current = own.clone().filter(|(_, proposal)| proposal.term == log.term).count();
            let has_resigned = self.peers[at].resigned >= log.term;
            let knows_role = member.term() == (leads && !has_resigned).then_some(log.term);
            let needs_leader = log.leader.is_none() || leads && has_resigned;
            offers.add(if member.is_primary() { 15 } else { 1 }, Step::Timeout(at));
            offers.add(when(member.is_applying(), 25), Step::ResumeApply(at));
            offers.add(if knows_role { 1 } else { 40 }, Step::NotifyRole(at));
            offers.add(when(behind > 0, if leads { 60 } else { 10 }) + 1, Step::Deliver(at));
            offers.add(when(leads && current > 0, 50), Step::Commit(at));
            offers.add(when(!node.reads.is_empty(), 50), Step::Confirm(at));
            offers.add(if needs_leader { 60 } else { 1 }, Step::Elect(at));
            offers.optional(when(!node.pending.is_empty(), 5), Step::Cancel(at));
            offers.optional(when(leads && current > 0, 5), Step::Lose(at));
            offers.optional(when(own.count() > current, 5), Step::CommitStale(at));
            offers.optional(when(!node.reads.is_empty(), 5), Step::LoseRead(at));
            offers.optional(when(log.last_index() > member.applied(), 4), Step::Install(at));
            offers.optional(when(leads, 1), Step::Doubt(at));
            offers.optional(2, Step::HoldExpired(at));
            offers.optional(1, Step::CancelLate(at));
            offers.optional(1, Step::RepeatFsync(at));
            offers.optional(1, Step::InstallCorrupt(at));
            offers.optional(1, Step::Stop(at));
            offers.optional(1, Step::Restart(at));
            offers.optional(1, Step::BreakContract(at));
        }
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        let harness::Group { log, nodes, .. } = &self.harness;
        let input = Action::Input;
        let (at, action) = match step {
            Step::Request(at) => {
                let leases =
                    nodes[at].member().lessor().leases(LeaseOrder::Expiry, None, usize::MAX);
                (at, Action::Request(request(case, &leases)))
            }
            Step::Cancel(at) => {
                let ticket = case.pick(&Vec::from_iter(nodes[at].pending.iter().copied()));
                (at, input(MemberInput::Forget(ticket)))
            }
            Step::CancelLate(at) => (at, Action::Cancel { back: case.below(4) }),
            Step::Timeout(at) => (at, input(MemberInput::Timeout)),
            Step::ResumeApply(at) => (at, input(MemberInput::GoOn)),
            Step::Fsync(at) => (at, Action::Fsync),
            Step::RepeatFsync(at) => (at, input(MemberInput::Persisted(self.peers[at].durable))),
            Step::NotifyRole(at) => (at, Action::NotifyRole),
            Step::Confirm(at) => (
                at,
                Action::Confirm {
                    which: case.index(4),
                    late: case.one_in(2),
                    again: case.one_in(10),
                },
            ),
            Step::LoseRead(at) => (at, Action::LoseRead(case.index(4))),
            Step::Deliver(at) => (
                at,
                Action::Deliver {
                    entries: case.pick(&[1, 2, 3, 100]),
                    again: case.pick(&[0, 0, 1, 2]),
                },
            ),
            Step::Install(at) => {
                let applied = LogIndex(log.last_index().0.saturating_sub(case.below(4)));
                let state = StateAt { host: vec![7; case.index(3)], ..log.snapshot(applied) };
                (at, input(MemberInput::Installed(state)))
            }
            Step::InstallCorrupt(at) => {
                case.say(|| format!("member {at}: a copy of it gets a corrupt snapshot"));
                return super::snapshots::assert_rejects_corrupt(case, nodes[at].member(), log);
            }
            Step::ForeignGrant => {
                let id = LeaseId::new(case.pick(&[1, 2])).unwrap();
                self.perform(case, 0, Action::Depose);
                return self.perform(
                    case,
                    0,
                    Action::Foreign(Command::Grant { id, ttl: Ttl::MIN }),
                );
            }
            Step::Elect(at) => (at, Action::Elect { survive: case.index(3) }),
            Step::Commit(at) => (at, Action::Commit(Proposals::Current, case.pick(&[1, 2, 100]))),
            Step::CommitStale(at) => (at, Action::Commit(Proposals::Stale, 1)),
            Step::Lose(at) => (at, Action::Lose(Proposals::Current, 1)),
            Step::HoldExpired(at) => (at, input(MemberInput::HoldExpired(case.one_in(2)))),
            Step::Doubt(at) => (at, input(MemberInput::Role(Role::Follower { leader: None }))),
            Step::Stop(at) => (at, input(MemberInput::Stop)),
            Step::Restart(at) => (at, Action::Restart { kept: case.one_in(2) }),
            Step::BreakContract(at) => {
                case.say(|| format!("member {at}: the log tries to break its contract"));
                return super::contract::assert_rejects_violations(
                    nodes[at].subject(),
                    nodes[at].delivered(),
                    log,
                );
            }
        };
        let member = nodes[at].member();
        let is_request = matches!(action, Action::Request(_));
        case.reach("two primaries", nodes.iter().filter(|it| it.member().is_primary()).count() > 1);
        let is_retired = |id| member.is_primary() && member.lessor().is_retired(id);
        let renews = matches!(action, Action::Request(Request::Renew { id }) if is_retired(id));
        case.reach("renew of a retired lease", renews);
        case.reach("request within a command", is_request && member.lessor().is_applying());
        case.reach(
            "snapshot within a command",
            matches!(step, Step::Install(_)) && member.lessor().is_applying(),
        );
        case.reach("entries after a stop", matches!(step, Step::Deliver(_)) && member.is_stopped());
        nodes[at].subject().delays_commit.set(self.peers[at].batches && case.one_in(2));
        self.move_clock(case, at, matches!(step, Step::Timeout(_)));
        self.perform(case, at, action);
        let node = &self.harness.nodes[at];
        if node.subject().delays_commit.take()
            && node.committing.is_none()
            && node.member().outputs().any(|it| matches!(it, Output::Commit(_)))
        {
            case.say(|| "    its host does not take the commit yet".to_owned());
            case.reach("delayed commit", true);
        }
    }

    /// Lets all requests time out, then stops all members.
    fn finish(&mut self, case: &Case<Step>) {
        case.say(|| "all requests time out, and the members stop".to_owned());
        for at in 0..self.peers.len() {
            let peer = &mut self.peers[at];
            peer.clock = peer.max_clock.saturating_add(nanos(self.config.request_timeout));
            for action in [
                Action::Input(MemberInput::Timeout),
                Action::Fsync,
                Action::Input(MemberInput::Stop),
            ] {
                self.perform(case, at, action);
            }
            self.harness.nodes[at].check_stopped().unwrap_or_else(|why| panic!("{why}"));
            (0..2).for_each(|_| self.perform(case, at, Action::Fsync));
        }
    }

    fn move_clock(&mut self, case: &Case<Step>, at: usize, is_timeout: bool) {
        let due = self.harness.nodes[at].member().poll_timeout().map_or(0, Instant::as_nanos);
        let peer = &mut self.peers[at];
        let millis = |end| case.below(end) * 1_000_000;
        peer.clock = match case.below(100) {
            0..75 if is_timeout => due.max(peer.clock),
            75..90 if is_timeout => due.saturating_sub(1).max(peer.clock),
            0..85 => peer.clock,
            85..97 => peer.clock.saturating_add(millis(300)),
            97..99 => peer.clock.saturating_add(millis(4_000)),
            _ => peer.clock.saturating_sub(millis(1_000)),
        };
        peer.clock = peer.clock.min(LAST_NANOS);
        peer.max_clock = peer.max_clock.max(peer.clock);
    }

    fn perform(&mut self, case: &Case<Step>, at: usize, action: Action) {
        let peer = &mut self.peers[at];
        let now = Instant::from_nanos(peer.clock);
        case.say(|| format!("member {at} at {now}: {action}"));
        let term = self.harness.nodes[at].member().term();
        let is_restart = matches!(action, Action::Restart { .. });
        let outputs = self.harness.step(now, at, action).unwrap_or_else(|why| panic!("{why}"));
        for output in &outputs {
            case.say(|| format!("    {}", words::output(output)));
            case.reach(situation(output), true);
            if let Output::Commit(transaction) = output {
                peer.durable = transaction.after;
            }
        }
        if is_restart {
            peer.resigned = Term(0);
        } else if let Some(term) = term.filter(|_| self.harness.nodes[at].member().term() != term) {
            peer.resigned = term;
        }
    }
}

/// A read waits for an entry when the next ReadIndex returns a lower index, for a revoke and for another read.
#[test]
fn later_read_index_may_be_lower() {
    let config = Config::default().with_request_timeout(Duration::from_secs(7));
    let adapter = Adapter::new(Bug::Nothing, false, &config, &StateAt::default());
    let mut group = harness::Group::new(&config, vec![adapter]);
    let mut step = |secs, action| group.step(Instant::from_secs(secs), 0, action).unwrap();
    let read = || Action::Request(Request::LeaseOf { item: "a".into() });
    let grant = || Action::Request(Request::Grant { id: None, ttl: Ttl::from_secs(8) });
    let confirm = |late| Action::Confirm { which: 1, late, again: false };
    let commit = || Action::Commit(Proposals::Current, 1);
    let deliver = || Action::Deliver { entries: 9, again: 0 };
    let timeout = || Action::Input(MemberInput::Timeout);
    let start = [Action::Elect { survive: 0 }, Action::NotifyRole, grant(), commit(), deliver()];
    start.into_iter().for_each(|action| drop(step(0, action)));
    (0..3).for_each(|secs| drop(step(secs, read())));
    // Each timeout presumes the ReadIndex in flight lost, and sends another.
    for (secs, action) in [(7, timeout()), (7, read()), (8, timeout()), (8, grant()), (8, commit())]
    {
        step(secs, action);
    }
    assert_eq!(step(8, confirm(false)), []);
    assert!(matches!(step(8, confirm(true))[..], [Output::Propose(_)]), "the revoke does not wait");
    step(8, Action::Input(MemberInput::Forget(Ticket(4))));
    step(8, read());
    assert_eq!(step(8, confirm(false)), [], "the read keeps the index of the cancelled one");
    let is_answer = |it: &Output| matches!(it, Output::Answer { ticket: Ticket(5), .. });
    assert!(step(8, deliver()).iter().any(is_answer));
}
