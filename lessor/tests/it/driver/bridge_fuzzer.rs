//! A [`Bridge`] keeps the log's contract, in whichever order the tasks of its library report.

use std::collections::VecDeque;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use lessor::driver::{Bridge, BridgeLog, Log as _, LogCall, LogEvent};
use lessor::testing::LogChecker;
use lessor::{Command, Confirmation, Entry, LogIndex, MemberId, Proposal, Role, StateAt, Term};
use test_support::fuzz::{Case, Fuzzer, Offers, when};
use tokio::sync::mpsc::UnboundedReceiver;

const OWN: MemberId = MemberId(1);
const OTHER: MemberId = MemberId(2);

#[test]
fn fuzzer() {
    let situations = &["leads", "confirmed", "stale confirmation", "snapshot", "state"];
    Fuzzer { seeds: 3_000, steps: 100, situations }.run(|case| {
        let mut world = World::default();
        while let Some(step) = case.next(|offers| world.offer(offers)) {
            world.take(case, step);
        }
        world.finish(case);
    });
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    // The library.
    Win,
    Depose,
    AppendForeign,
    HandleCall,
    ReportRole,
    ReportEntry,
    ReportSnapshot,
    ReportConfirmation,
    WantState,
    // The engine.
    Receive,
    Propose,
    Confirm,
    Apply,
    Restart,
}

#[derive(Default)]
struct World {
    log: Vec<Entry>,
    term: Term,
    leads: bool,
    checker: LogChecker,
    sequence: u64,
    applied: LogIndex,
    process: Process,
}

/// What a restart loses.
struct Process {
    log: BridgeLog,
    bridge: Bridge,
    calls: UnboundedReceiver<LogCall>,
    /// The last entry that the library has reported.
    reported: u64,
    /// The terms that the library has yet to report, each with whether this member leads it.
    roles: VecDeque<(Term, bool)>,
    /// The results of ReadIndex rounds: those that the library has yet to report, and those that it has reported.
    rounds: Vec<Round>,
    reported_rounds: VecDeque<Round>,
    wanted: Vec<(LogIndex, WantedState)>,
}

type WantedState = Pin<Box<dyn Future<Output = Option<StateAt>>>>;
type Round = (Confirmation, Option<(Term, LogIndex)>);

impl Default for Process {
    fn default() -> Self {
        let (log, bridge, calls) = Bridge::open();
        let roles = VecDeque::new();
        Self {
            log,
            bridge,
            calls,
            reported: 0,
            roles,
            rounds: Vec::new(),
            reported_rounds: VecDeque::new(),
            wanted: Vec::new(),
        }
    }
}

impl World {
    fn offer(&self, offers: &mut Offers<Step>) {
        let process = &self.process;
        let is_behind = process.reported < self.end().0;
        let is_leader = self.checker.leads(OWN).is_some();
        offers.add(if self.leads { 1 } else { 8 }, Step::Win);
        offers.add(when(!process.calls.is_empty(), 15), Step::HandleCall);
        offers.add(when(!process.roles.is_empty(), 15), Step::ReportRole);
        offers.add(when(is_behind, 25), Step::ReportEntry);
        offers.add(when(!process.rounds.is_empty(), 8), Step::ReportConfirmation);
        offers.add(30, Step::Receive);
        offers.add(when(self.applied < self.checker.applied(OWN), 10), Step::Apply);
        offers.add(when(is_leader, 6), Step::Propose);
        offers.add(when(is_leader, 6), Step::Confirm);
        offers.optional(2, Step::Depose);
        offers.optional(when(!self.leads && !self.log.is_empty(), 5), Step::AppendForeign);
        offers.optional(when(is_behind && !self.leads, 3), Step::ReportSnapshot);
        offers.optional(when(process.reported > 0, 3), Step::WantState);
        offers.optional(1, Step::Restart);
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        case.say(|| {
            format!(
                "{step:?}, with {} of {} entries reported",
                self.process.reported,
                self.log.len()
            )
        });
        let end = self.end();
        let process = &mut self.process;
        match step {
            Step::Win | Step::Depose => self.begin_term(step == Step::Win),
            Step::AppendForeign => self.append(None),
            Step::HandleCall => match process.calls.try_recv().unwrap() {
                LogCall::Propose(proposal) if self.leads && proposal.term == self.term => {
                    self.append(Some(proposal));
                }
                LogCall::Confirm(it) => {
                    process.rounds.push((it, self.leads.then_some((self.term, end))));
                }
                LogCall::Propose(_) | LogCall::Campaign | LogCall::Resign | _ => {}
            },
            Step::ReportRole => match process.roles.pop_front().unwrap() {
                (term, true) => process.bridge.leads(term),
                (_, false) => process.bridge.follows(Some(OTHER)),
            },
            Step::ReportEntry => {
                process.bridge.commit(self.log[usize::try_from(process.reported).unwrap()].clone());
                process.reported += 1;
            }
            Step::ReportSnapshot => {
                // Only a leader sends a snapshot, so this member has reported all its earlier terms.
                while !self.process.roles.is_empty() {
                    self.take(case, Step::ReportRole);
                }
                let process = &mut self.process;
                process.reported += 1 + case.below(end.0 - process.reported);
                let Entry { index, term, .. } =
                    self.log[usize::try_from(process.reported).unwrap() - 1];
                process.bridge.install(term, StateAt { applied: index, ..StateAt::default() });
            }
            Step::ReportConfirmation => {
                let round = process.rounds.remove(case.index(process.rounds.len()));
                process.bridge.confirm(round.0, round.1);
                process.reported_rounds.push_back(round);
            }
            Step::WantState => {
                let index = LogIndex(1 + case.below(process.reported));
                let bridge = process.bridge.clone();
                process.wanted.push((index, Box::pin(async move { bridge.state(index).await })));
            }
            Step::Receive => _ = self.receive(case),
            Step::Propose => {
                self.sequence += 1;
                let term = self.checker.leads(OWN).unwrap();
                let command = Command::Checkpoint { checkpoints: Vec::new() };
                let proposal = Proposal { term, sequence: self.sequence, command };
                self.checker.propose(&proposal);
                process.log.propose(proposal);
            }
            Step::Confirm => {
                self.sequence += 1;
                self.checker.confirm(OWN, Confirmation(self.sequence));
                process.log.confirm(Confirmation(self.sequence));
            }
            Step::Apply => {
                self.applied.0 += 1 + case.below(self.checker.applied(OWN).0 - self.applied.0);
                if case.one_in(2) {
                    process.log.applied(self.applied);
                } else {
                    process.log.deferred(self.applied);
                }
            }
            Step::Restart => {
                self.process = Process::default();
                self.process.log.start(self.applied).unwrap();
                self.checker.start(OWN, self.applied);
                self.begin_term(false);
            }
        }
        self.process.wanted.retain_mut(|(index, state)| {
            let Poll::Ready(state) = poll(state.as_mut()) else { return true };
            case.reach("state", true);
            assert!(
                state.is_some_and(|it| it.applied >= *index),
                "a snapshot includes the wanted entry"
            );
            false
        });
    }

    /// Passes one event to the engine. Returns whether there was one.
    fn receive(&mut self, case: &Case<Step>) -> bool {
        let Poll::Ready(event) = poll(pin!(self.process.log.next())) else { return false };
        let event = event.unwrap();
        case.say(|| format!("    {event:?}"));
        let before = self.checker.applied(OWN);
        self.checker.handle_event(OWN, &event).unwrap_or_else(|why| panic!("{why}"));
        let leads = self.checker.leads(OWN);
        match event {
            LogEvent::Committed(entries) => {
                assert_eq!(entries[0].index, before.next(), "no entry repeats");
            }
            LogEvent::Installed(state) => {
                case.reach("snapshot", true);
                assert!(state.applied > before, "a snapshot is new");
            }
            LogEvent::Role(Role::Leader { term, barrier }) => {
                case.reach("leads", true);
                let older = self.log.iter().take_while(|entry| entry.term < term).count();
                assert_eq!(
                    barrier,
                    LogIndex(older as u64),
                    "the barrier is the last entry of earlier terms"
                );
            }
            LogEvent::Role(Role::Follower { .. }) => {}
            LogEvent::Confirmed { confirmation, committed } => {
                let (reported, result) = self.process.reported_rounds.pop_front().unwrap();
                let expected =
                    result.filter(|(term, _)| Some(*term) == leads).map(|(_, index)| index);
                case.reach("confirmed", expected.is_some());
                case.reach(
                    "stale confirmation",
                    result.is_some() && expected.is_none() && leads.is_some(),
                );
                assert_eq!(
                    (confirmation, committed),
                    (reported, expected),
                    "a round counts only in its term"
                );
            }
            LogEvent::StateWanted => {
                self.process.log.state(StateAt { applied: self.applied, ..StateAt::default() });
            }
        }
        true
    }

    /// Once the library has reported everything, the engine knows it, and no caller waits.
    fn finish(&mut self, case: &Case<Step>) {
        while !self.process.roles.is_empty() {
            self.take(case, Step::ReportRole);
        }
        while self.process.reported < self.end().0 {
            self.take(case, Step::ReportEntry);
        }
        while self.receive(case) {}
        while self.applied < self.checker.applied(OWN) {
            self.take(case, Step::Apply);
        }
        while self.receive(case) {}
        self.take(case, Step::Receive);
        assert_eq!(self.applied, self.end(), "the engine has every entry");
        assert_eq!(
            self.checker.leads(OWN),
            self.leads.then_some(self.term),
            "the engine knows its role"
        );
        assert!(self.process.wanted.is_empty(), "each request for a snapshot is served");
        assert!(self.process.reported_rounds.is_empty(), "each round has a response");
    }

    fn begin_term(&mut self, leads: bool) {
        self.term.0 += 1;
        self.leads = leads;
        self.process.roles.push_back((self.term, leads));
        self.append(None);
    }

    fn append(&mut self, proposal: Option<Proposal>) {
        self.log.push(Entry { index: self.end().next(), term: self.term, proposal });
    }

    fn end(&self) -> LogIndex {
        LogIndex(self.log.len() as u64)
    }
}

fn poll<F: Future + ?Sized>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}
