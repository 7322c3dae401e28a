//! A [`Bridge`] keeps the log's contract, in whichever order the tasks of its library report.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use lessor::driver::{Bridge, LogCall};
use lessor::testing::LogChecker;
use lessor::{Entry, LogIndex, MemberId, Proposal, StateAt, Term};
use test_support::fuzz::{Case, Fuzzer, Offers, when};
use tokio::sync::mpsc::UnboundedReceiver;

use self::engine::{Engine, Reported, ReportedRole, Round};

mod engine;
mod words;

const FUZZER: Fuzzer = Fuzzer {
    seeds: 2_500,
    steps: 100,
    situations: &[
        "leads",
        "confirmed",
        "stale confirmation",
        "snapshot",
        "state",
        "no state",
        "library ends",
    ],
};

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let process = Process::start(LogIndex(0));
        let mut world = World { log: Vec::new(), term: Term(0), leads: false, process };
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
    /// Wins a term, and is deposed before any of its entries commits.
    WinBriefly,
    Depose,
    AppendForeign,
    HandleCall,
    ReportRole,
    RepeatRole,
    ReportEntry,
    ReportSnapshot,
    ReportConfirmation,
    WantState,
    CancelState,
    // The engine.
    Receive,
    Propose,
    Confirm,
    ChangeRole,
    Apply,
    /// Reports that earlier entries have become durable.
    Flush,
    SendState,
    /// The engine or the library ends, and both start again.
    Restart,
}

struct World {
    log: Vec<Entry>,
    term: Term,
    leads: bool,
    process: Process,
}

/// What a restart loses.
struct Process {
    engine: Engine,
    bridge: Bridge,
    calls: UnboundedReceiver<LogCall>,
    reported: Reported,
    /// The roles and the results of ReadIndex rounds that the library has yet to report.
    roles: VecDeque<ReportedRole>,
    rounds: Vec<Round>,
    wanted: Vec<(LogIndex, WantedState)>,
}

type WantedState = Pin<Box<dyn Future<Output = Option<StateAt>>>>;

impl World {
    fn offer(&self, offers: &mut Offers<Step>) {
        let Process { engine, reported, roles, rounds, wanted, .. } = &self.process;
        let is_behind = reported.index < self.end();
        let is_leader = engine.leads().is_some();
        offers.add(if self.leads { 1 } else { 8 }, Step::Win);
        offers.add(when(!engine.calls.is_empty(), 15), Step::HandleCall);
        offers.add(when(!roles.is_empty(), 15), Step::ReportRole);
        offers.add(when(is_behind, 25), Step::ReportEntry);
        offers.add(when(!rounds.is_empty(), 8), Step::ReportConfirmation);
        offers.add(30, Step::Receive);
        offers.add(when(engine.applied < engine.delivered(), 10), Step::Apply);
        offers.add(when(!engine.owed_states.is_empty(), 10), Step::SendState);
        offers.add(when(is_leader, 6), Step::Propose);
        offers.add(when(is_leader, 6), Step::Confirm);
        offers.optional(2, Step::Depose);
        offers.optional(when(!self.leads && !self.log.is_empty(), 5), Step::AppendForeign);
        offers.optional(when(is_behind && !self.leads, 3), Step::ReportSnapshot);
        offers.optional(when(!self.log.is_empty(), 3), Step::WantState);
        offers.optional(when(!wanted.is_empty(), 1), Step::CancelState);
        for step in
            [Step::WinBriefly, Step::RepeatRole, Step::ChangeRole, Step::Flush, Step::Restart]
        {
            offers.optional(1, step);
        }
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        let end = self.end();
        let process = &mut self.process;
        match step {
            Step::Win | Step::Depose => self.begin_term(case, step == Step::Win),
            Step::WinBriefly => {
                self.term.0 += 1;
                case.say(|| format!("the member wins term {}, which commits nothing", self.term));
                process.roles.push_back(ReportedRole::Leads(self.term));
                self.begin_term(case, false);
            }
            Step::AppendForeign => self.append(case, None),
            Step::HandleCall => self.handle_call(case),
            Step::ReportRole => {
                process.reported.role = process.roles.pop_front().unwrap();
                process.report_role(case);
            }
            Step::RepeatRole => process.report_role(case),
            Step::ReportEntry => {
                let entry = process.reported.advance(&self.log, 1);
                case.say(|| {
                    format!("the library reports entry {} of term {}", entry.index, entry.term)
                });
                process.bridge.commit(entry.clone());
            }
            Step::ReportSnapshot => {
                // Only a leader sends a snapshot, so this member has reported all its earlier terms.
                while !self.process.roles.is_empty() {
                    self.take(case, Step::ReportRole);
                }
                let Process { reported, bridge, .. } = &mut self.process;
                let count = 1 + case.below(end.0 - reported.index.0);
                let Entry { index, term, .. } = *reported.advance(&self.log, count);
                case.say(|| format!("the library reports a snapshot at {index} of term {term}"));
                bridge.install(term, snapshot(index));
            }
            Step::ReportConfirmation => {
                let round = process.rounds.remove(case.index(process.rounds.len()));
                case.say(|| format!("the library reports {}", words::round(round)));
                process.bridge.confirm(round.0, round.1);
                process.reported.rounds.push_back(round);
            }
            Step::WantState => {
                let index = LogIndex(1 + case.below(end.0));
                case.say(|| format!("the library asks for a snapshot that includes {index}"));
                let bridge = process.bridge.clone();
                process.wanted.push((index, Box::pin(async move { bridge.state(index).await })));
            }
            Step::CancelState => {
                let (index, _) = process.wanted.remove(case.index(process.wanted.len()));
                case.say(|| format!("the library cancels its request for a snapshot with {index}"));
            }
            Step::Receive => _ = process.receive(case, &self.log),
            Step::Propose => process.engine.propose(case),
            Step::Confirm => process.engine.confirm(case),
            Step::ChangeRole => process.engine.change_role(case),
            Step::Apply => process.engine.apply(case),
            Step::Flush => process.engine.flush(case),
            Step::SendState => process.engine.send_state(case),
            Step::Restart => {
                let next = Process::start(process.engine.applied);
                let checker = std::mem::replace(process, next).end(case, &self.log);
                process.engine.inherit(checker);
                case.say(|| format!("the member restarts at {}", process.engine.applied));
                self.begin_term(case, false);
            }
        }
        self.process.poll_states(case);
    }

    /// The library gets each of the engine's calls, in order.
    fn handle_call(&mut self, case: &Case<Step>) {
        let expected = self.process.engine.calls.pop_front().unwrap();
        case.say(|| format!("the library handles {}", words::call(&expected)));
        match (self.process.calls.try_recv(), &expected) {
            (Ok(LogCall::Propose(proposal)), LogCall::Propose(sent)) if proposal == *sent => {
                if self.leads && proposal.term == self.term {
                    self.append(case, Some(proposal));
                }
            }
            (Ok(LogCall::Confirm(round)), LogCall::Confirm(sent)) if round == *sent => {
                self.process.rounds.push((round, self.leads.then_some((self.term, self.end()))));
            }
            (Ok(LogCall::Campaign), LogCall::Campaign) | (Ok(LogCall::Resign), LogCall::Resign) => {
            }
            (actual, _) => panic!(
                "the library gets {}; expected {}",
                actual.map_or("no call".to_owned(), |call| words::call(&call)),
                words::call(&expected)
            ),
        }
    }

    /// Once the library has reported everything, the engine knows it, and no caller waits.
    fn finish(&mut self, case: &Case<Step>) {
        case.say(|| "all pending work finishes".to_owned());
        while !self.process.roles.is_empty() {
            self.take(case, Step::ReportRole);
        }
        while self.process.reported.index < self.end() {
            self.take(case, Step::ReportEntry);
        }
        while self.process.receive(case, &self.log) {}
        while self.process.engine.applied < self.end() {
            self.take(case, Step::Apply);
        }
        while self.process.receive(case, &self.log) {}
        while !self.process.engine.owed_states.is_empty() {
            self.take(case, Step::SendState);
        }
        self.process.assert_states_served();
    }

    fn begin_term(&mut self, case: &Case<Step>, leads: bool) {
        self.term.0 += 1;
        self.leads = leads;
        let winner = if leads { "the member" } else { "a peer" };
        case.say(|| format!("{winner} wins term {}", self.term));
        self.process.roles.push_back(if leads {
            ReportedRole::Leads(self.term)
        } else {
            ReportedRole::Follows(case.pick(&[None, Some(2), Some(3)]).map(MemberId))
        });
        self.append(case, None);
    }

    fn append(&mut self, case: &Case<Step>, proposal: Option<Proposal>) {
        self.log.push(Entry { index: self.end().next(), term: self.term, proposal });
        case.say(|| format!("entry {} commits in term {}", self.end(), self.term));
    }

    fn end(&self) -> LogIndex {
        LogIndex(self.log.len() as u64)
    }
}

impl Process {
    fn start(applied: LogIndex) -> Self {
        let (log, bridge, calls) = Bridge::open();
        Self {
            engine: Engine::start(log, applied),
            bridge,
            calls,
            reported: Reported::new(),
            roles: VecDeque::new(),
            rounds: Vec::new(),
            wanted: Vec::new(),
        }
    }

    fn report_role(&self, case: &Case<Step>) {
        case.say(|| format!("the library reports that {}", words::reported(self.reported.role)));
        match self.reported.role {
            ReportedRole::Leads(term) => self.bridge.leads(term),
            ReportedRole::Follows(leader) => self.bridge.follows(leader),
        }
    }

    /// Passes one event to the engine. Returns whether there was one.
    fn receive(&mut self, case: &Case<Step>, log: &[Entry]) -> bool {
        let received = self.engine.receive(case, log, &mut self.reported);
        let has_event = received.unwrap_or_else(|error| {
            panic!("the log fails with \"{error}\"; expected it to run while its library does")
        });
        if !has_event && self.engine.owed_states.is_empty() {
            self.assert_states_served();
        }
        has_event
    }

    fn assert_states_served(&self) {
        let applied = self.engine.applied;
        if let Some((index, _)) = self.wanted.iter().find(|(index, _)| *index <= applied) {
            panic!(
                "the request for a snapshot with {index} hangs; expected one, as {applied} is applied"
            );
        }
    }

    fn poll_states(&mut self, case: &Case<Step>) {
        self.wanted.retain_mut(|(index, state)| {
            let Poll::Ready(state) = poll(state.as_mut()) else { return true };
            case.reach("state", true);
            assert!(
                state
                    .as_ref()
                    .is_some_and(|it| it.applied >= *index && *it == snapshot(it.applied)),
                "the library gets {}; expected {}, or a later one",
                state.as_ref().map_or("no snapshot".to_owned(), words::snapshot),
                words::snapshot(&snapshot(*index))
            );
            false
        });
    }

    /// Whichever side ends first, the other learns of it.
    fn end(self, case: &Case<Step>, log: &[Entry]) -> LogChecker {
        let Self { mut engine, bridge, calls, mut reported, mut wanted, .. } = self;
        match case.below(3) {
            0 => {
                case.say(|| "the library fails".to_owned());
                bridge.fail("the disk is full");
                engine.assert_fails(case, log, &mut reported, "the disk is full");
            }
            1 => {
                case.say(|| "the library drops its bridge".to_owned());
                wanted.clear();
                drop(bridge);
                engine.assert_fails(case, log, &mut reported, "the consensus library has ended");
            }
            _ => {}
        }
        case.say(|| "the engine ends".to_owned());
        let checker = engine.into_checker();
        assert!(
            calls.is_closed(),
            "the channel of calls outlasts the engine; expected it to close"
        );
        for (index, mut state) in wanted {
            case.reach("no state", true);
            assert!(
                poll(state.as_mut()) == Poll::Ready(None),
                "the request for a snapshot with {index} outlasts the engine; expected `None`"
            );
        }
        checker
    }
}

/// The snapshot at an index. Its host state shows whether it has arrived whole.
fn snapshot(applied: LogIndex) -> StateAt {
    StateAt { applied, host: applied.0.to_le_bytes().into(), ..StateAt::default() }
}

fn poll<F: Future + ?Sized>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}
