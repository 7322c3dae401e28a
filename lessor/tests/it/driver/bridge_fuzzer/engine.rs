//! The engine's end of the bridge, which compares each event with what the library has reported.

use std::collections::VecDeque;
use std::pin::pin;
use std::task::Poll;

use lessor::driver::{BridgeLog, Log as _, LogCall, LogError, LogEvent};
use lessor::testing::LogChecker;
use lessor::{Command, Confirmation, Entry, LogIndex, MemberId, Proposal, Role, Term};
use test_support::fuzz::Case;

use super::{Step, poll, snapshot, words};

const OWN: MemberId = MemberId(1);

pub(super) struct Engine {
    log: BridgeLog,
    checker: LogChecker,
    role: Role,
    sequence: u64,
    pub(super) applied: LogIndex,
    durable: LogIndex,
    /// The calls that the library has yet to handle.
    pub(super) calls: VecDeque<LogCall>,
    /// The applied index at each unanswered request for a snapshot.
    pub(super) owed_states: Vec<LogIndex>,
}

/// What the library has told the bridge.
pub(super) struct Reported {
    /// The index and the term of the last entry or snapshot.
    pub(super) index: LogIndex,
    term: Term,
    pub(super) role: ReportedRole,
    /// The results that the engine has yet to receive.
    pub(super) rounds: VecDeque<Round>,
}

#[derive(Clone, Copy)]
pub(super) enum ReportedRole {
    Leads(Term),
    Follows(Option<MemberId>),
}

/// A ReadIndex round with its result.
pub(super) type Round = (Confirmation, Option<(Term, LogIndex)>);

impl Engine {
    pub(super) fn start(mut log: BridgeLog, applied: LogIndex) -> Self {
        log.start(applied).expect("the log does not start");
        Self {
            log,
            checker: LogChecker::new(),
            role: Role::Follower { leader: None },
            sequence: 0,
            applied,
            durable: applied,
            calls: VecDeque::new(),
            owed_states: Vec::new(),
        }
    }

    /// Continues with the checker of the last process, since the contract spans restarts.
    pub(super) fn inherit(&mut self, checker: LogChecker) {
        self.checker = checker;
        self.checker.start(OWN, self.applied);
    }

    pub(super) fn into_checker(self) -> LogChecker {
        self.checker
    }

    pub(super) fn leads(&self) -> Option<Term> {
        self.checker.leads(OWN)
    }

    pub(super) fn delivered(&self) -> LogIndex {
        self.checker.applied(OWN)
    }

    pub(super) fn propose(&mut self, case: &Case<Step>) {
        self.sequence += 1;
        let command = Command::Checkpoint { checkpoints: Vec::new() };
        let proposal = Proposal { term: self.leads().unwrap(), sequence: self.sequence, command };
        self.note_call(case, LogCall::Propose(proposal.clone()));
        self.checker.propose(&proposal);
        self.log.propose(proposal);
    }

    pub(super) fn confirm(&mut self, case: &Case<Step>) {
        self.sequence += 1;
        let confirmation = Confirmation(self.sequence);
        self.note_call(case, LogCall::Confirm(confirmation));
        self.checker.confirm(OWN, confirmation);
        self.log.confirm(confirmation);
    }

    pub(super) fn change_role(&mut self, case: &Case<Step>) {
        if case.one_in(2) {
            self.note_call(case, LogCall::Campaign);
            self.log.campaign();
        } else {
            self.note_call(case, LogCall::Resign);
            self.log.resign();
        }
    }

    pub(super) fn apply(&mut self, case: &Case<Step>) {
        self.applied.0 += 1 + case.below(self.delivered().0 - self.applied.0);
        if case.one_in(2) {
            case.say(|| format!("the engine applies up to {} durably", self.applied));
            self.durable = self.applied;
            self.log.applied(self.applied);
        } else {
            case.say(|| format!("the engine applies up to {} in memory", self.applied));
            self.log.deferred(self.applied);
        }
    }

    pub(super) fn flush(&mut self, case: &Case<Step>) {
        self.durable.0 += case.below(self.applied.0 - self.durable.0 + 1);
        case.say(|| format!("the engine reports {} as durable", self.durable));
        self.log.applied(self.durable);
    }

    /// Answers the oldest requests with one snapshot, which may lack what was applied after them.
    pub(super) fn send_state(&mut self, case: &Case<Step>) {
        let last = case.index(self.owed_states.len());
        let index = case.pick(&[self.owed_states[last], self.applied]);
        self.owed_states.drain(..=last);
        case.say(|| format!("the engine answers {} requests with a snapshot at {index}", last + 1));
        self.log.state(snapshot(index));
    }

    /// Takes one event. Returns whether there was one.
    pub(super) fn receive(
        &mut self,
        case: &Case<Step>,
        log: &[Entry],
        reported: &mut Reported,
    ) -> Result<bool, LogError> {
        let Poll::Ready(event) = poll(pin!(self.log.next())) else {
            case.say(|| "the engine finds no event".to_owned());
            self.assert_current(log, reported);
            return Ok(false);
        };
        let event = event?;
        case.say(|| format!("the engine gets {}", words::event(&event)));
        self.handle_event(case, log, reported, &event);
        self.checker.handle_event(OWN, &event).unwrap_or_else(|why| panic!("{why}"));
        Ok(true)
    }

    /// The log fails, at the latest after its queued events.
    pub(super) fn assert_fails(
        &mut self,
        case: &Case<Step>,
        log: &[Entry],
        reported: &mut Reported,
        expected: &str,
    ) {
        case.reach("library ends", true);
        let error = loop {
            match self.receive(case, log, reported) {
                Ok(true) => {}
                Ok(false) => panic!("the log keeps running; expected the error \"{expected}\""),
                Err(error) => break error.to_string(),
            }
        };
        assert!(error == expected, "the log fails with \"{error}\"; expected \"{expected}\"");
    }

    fn note_call(&mut self, case: &Case<Step>, call: LogCall) {
        case.say(|| format!("the engine sends {}", words::call(&call)));
        self.calls.push_back(call);
    }

    fn handle_event(
        &mut self,
        case: &Case<Step>,
        log: &[Entry],
        reported: &mut Reported,
        event: &LogEvent,
    ) {
        let expected = match *event {
            LogEvent::Committed(ref entries) => {
                let new = log.iter().skip(self.delivered().0.try_into().unwrap());
                LogEvent::Committed(new.take(entries.len().max(1)).cloned().collect())
            }
            LogEvent::Installed(ref state) => {
                case.reach("snapshot", true);
                assert!(
                    state.applied > self.delivered(),
                    "the engine gets a snapshot at {}; expected none, as it has {} already",
                    state.applied,
                    self.delivered()
                );
                LogEvent::Installed(snapshot(state.applied))
            }
            LogEvent::Role(role) => {
                assert!(
                    role != self.role,
                    "the engine gets {} twice; expected it once",
                    words::event(event)
                );
                self.role = role;
                let Role::Leader { term, .. } = role else { return };
                case.reach("leads", true);
                LogEvent::Role(leader(log, term))
            }
            LogEvent::Confirmed { .. } => {
                let Some((confirmation, result)) = reported.rounds.pop_front() else {
                    panic!("the engine gets {}; expected no further result", words::event(event));
                };
                // A round counts only in its own term.
                let leads = self.leads();
                let committed =
                    result.filter(|(term, _)| Some(*term) == leads).map(|(_, index)| index);
                case.reach("confirmed", committed.is_some());
                case.reach(
                    "stale confirmation",
                    result.and(leads).is_some() && committed.is_none(),
                );
                LogEvent::Confirmed { confirmation, committed }
            }
            LogEvent::StateWanted => return self.owed_states.push(self.applied),
        };
        assert!(
            *event == expected,
            "the engine gets {}; expected {}",
            words::event(event),
            words::event(&expected)
        );
    }

    /// An engine without events knows everything that the library has reported.
    fn assert_current(&self, log: &[Entry], reported: &Reported) {
        assert!(
            self.delivered() >= reported.index,
            "the engine's entries end at {}; expected all up to {}",
            self.delivered(),
            reported.index
        );
        if let Some(round) = reported.rounds.front() {
            panic!("the engine gets no event; expected {}", words::round(*round));
        }
        let expected = match reported.role {
            ReportedRole::Follows(leader) => Role::Follower { leader },
            ReportedRole::Leads(term) if term == reported.term => leader(log, term),
            // The library has named no other leader, so the last one may stay.
            ReportedRole::Leads(_) if self.leads().is_none() => return,
            ReportedRole::Leads(_) => Role::Follower { leader: None },
        };
        assert!(
            self.role == expected,
            "the engine is left as {}; expected {}, after an entry of term {} and the report that {}",
            words::role(self.role),
            words::role(expected),
            reported.term,
            words::reported(reported.role)
        );
    }
}

impl Reported {
    pub(super) fn new() -> Self {
        let role = ReportedRole::Follows(None);
        Self { index: LogIndex(0), term: Term(0), role, rounds: VecDeque::new() }
    }

    /// Notes that `count` more entries are reported, and returns the last.
    pub(super) fn advance<'a>(&mut self, log: &'a [Entry], count: u64) -> &'a Entry {
        let entry = &log[usize::try_from(self.index.0 + count - 1).unwrap()];
        self.index = entry.index;
        self.term = entry.term;
        entry
    }
}

/// A leader's barrier is the last entry of earlier terms.
fn leader(log: &[Entry], term: Term) -> Role {
    Role::Leader { term, barrier: LogIndex(log.partition_point(|entry| entry.term < term) as u64) }
}
