//! A member's outputs are a function of its inputs.

use std::collections::VecDeque;
use std::time::Duration;

use lessor::{
    Config, Confirmation, Digest, Entry, Instant, LogIndex, Member, MemberInput, Output, Proposal,
    Request, Role, SnapshotError, StateAt, Term, Ticket, Ttl,
};
use quickcheck::Gen;

use super::any::{Any, Draw, any, below, one_of};
use super::split::snapshot;
use super::{Outcome, assert_refuted, equal, holds};

#[test]
fn member_replay_is_deterministic() {
    holds(CASES, |life| replays(by_methods, by_methods, life));
    holds(CASES, |life| replays(by_methods, as_data, life));
    holds(CASES, |life| replays(as_data, as_text, life));
}

#[test]
fn canary_diverging_member_replay() {
    let differs = "what is seen of";
    assert_refuted(CASES, differs, |life| replays(by_methods, with_an_answer_after_a_commit, life));
    assert_refuted(CASES, differs, |life| replays(by_methods, with_late_wakes, life));
    assert_refuted(CASES, differs, |life| replays(by_methods, without_confirmations, life));
}

/// A recording of a member.
type Record = Vec<(Instant, MemberInput)>;

/// The observable state of a member after an input.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Seen {
    result: Result<(), SnapshotError>,
    outputs: Vec<Output>,
    timeout: Option<Instant>,
    digest: Digest,
}

fn replays(
    first: fn(&Record) -> Vec<Seen>,
    again: fn(&Record) -> Vec<Seen>,
    Any(life): &Any<Vec<Step>>,
) -> Outcome {
    let record = live(life);
    let (one, other) = (first(&record), again(&record));
    for ((input, one), other) in record.iter().zip(&one).zip(&other) {
        equal(other, one, &format!("what is seen of {input:?}"))?;
    }
    equal(&other.len(), &record.len(), "a replay is not as long as its record")
}

/// An event at the host.
#[derive(Clone, Debug)]
enum Step {
    Submit(Request),
    /// The log commits all proposals, and confirms the leadership.
    Serve,
    /// Only the oldest proposal is committed, or is lost.
    Commit,
    Lose,
    /// Another leader's entry is committed.
    Foreign(Entry),
    /// The latest ReadIndex fails.
    Deny,
    Lead,
    Follow,
    /// Installs a snapshot that is this many entries ahead.
    Install(u64, Vec<Entry>),
    Hold(bool),
    Ahead(Duration),
    /// Sleeps until the member's timer.
    Sleep,
    Stop,
    /// The commit in flight becomes durable.
    Persist,
    /// Applies the next chunk of committed entries.
    GoOn,
    /// Cancels the request made this many calls ago.
    Leave(u64),
}

impl Draw for Step {
    fn draw(g: &mut Gen) -> Self {
        one_of!(g,
            40: Self::Submit(_) => Self::Submit(any(g)),
            40: Self::Serve => Self::Serve,
            10: Self::Commit => Self::Commit,
            4: Self::Lose => Self::Lose,
            2: Self::Foreign(_) => Self::Foreign(any(g)),
            1: Self::Deny => Self::Deny,
            8: Self::Lead => Self::Lead,
            1: Self::Follow => Self::Follow,
            1: Self::Install(..) => Self::Install(1 + below(g, 3), any(g)),
            4: Self::Hold(_) => Self::Hold(below(g, 3) == 0),
            10: Self::Ahead(_) => Self::Ahead(Duration::from_millis(below(g, 1_000))),
            30: Self::Sleep => Self::Sleep,
            1: Self::Stop => Self::Stop,
            30: Self::Persist => Self::Persist,
            30: Self::GoOn => Self::GoOn,
            2: Self::Leave(_) => Self::Leave(below(g, 6)),
        )
    }
}

/// A host with a scripted log, which records every call.
struct Host {
    member: Member,
    now: Instant,
    term: u64,
    /// The last committed entry.
    end: LogIndex,
    proposed: VecDeque<Proposal>,
    asked: Confirmation,
    committing: Option<LogIndex>,
    record: Record,
}

/// Records a run that begins with an election.
fn live(steps: &[Step]) -> Record {
    let mut host = Host {
        member: Member::new(&config(), &StateAt::default()).expect("it is empty"),
        now: Instant::from_secs(10),
        term: 0,
        end: LogIndex(0),
        proposed: VecDeque::new(),
        asked: Confirmation(0),
        committing: None,
        record: Vec::new(),
    };
    host.step(&Step::Lead);
    for step in steps {
        host.step(step);
    }
    host.record
}

impl Host {
    fn step(&mut self, step: &Step) {
        match step {
            Step::Submit(request) => {
                let ticket = Ticket(self.record.len() as u64);
                self.call(MemberInput::Request { ticket, request: request.clone() });
            }
            Step::Serve => {
                self.commit(self.proposed.len());
                let (confirmation, committed) = (self.asked, Some(self.end));
                self.call(MemberInput::Confirmed { confirmation, committed });
            }
            Step::Commit => self.commit(self.proposed.len().min(1)),
            Step::Lose => drop(self.proposed.pop_front()),
            Step::Foreign(entry) => {
                let entry = self.entry(entry.clone());
                self.call(MemberInput::Committed(vec![entry]));
            }
            Step::Deny => {
                let confirmation = self.asked;
                self.call(MemberInput::Confirmed { confirmation, committed: None });
            }
            Step::Lead => {
                self.term += 1;
                // Proposals of an earlier term are never committed.
                self.proposed.clear();
                let (term, barrier) = (Term(self.term), self.end);
                self.call(MemberInput::Role(Role::Leader { term, barrier }));
            }
            Step::Follow => self.call(MemberInput::Role(Role::Follower { leader: None })),
            Step::Install(ahead, entries) => {
                self.end = LogIndex(self.end.0 + ahead);
                let state = StateAt {
                    applied: self.end,
                    snapshot: snapshot(entries),
                    ..StateAt::default()
                };
                self.call(MemberInput::Installed(state));
            }
            Step::Hold(hold) => self.call(MemberInput::HoldExpired(*hold)),
            Step::Ahead(span) => self.now = self.now.saturating_add(*span),
            Step::Sleep => {
                self.now = self.member.poll_timeout().unwrap_or(self.now).max(self.now);
                self.call(MemberInput::Timeout);
            }
            Step::Stop => self.call(MemberInput::Stop),
            Step::Persist => self.persist(),
            Step::GoOn => self.call(MemberInput::GoOn),
            Step::Leave(back) => {
                let ticket = Ticket((self.record.len() as u64).saturating_sub(*back));
                self.call(MemberInput::Forget(ticket));
            }
        }
    }

    fn commit(&mut self, many: usize) {
        let proposals: Vec<_> = self.proposed.drain(..many).collect();
        let entries = proposals.into_iter().map(|proposal| {
            let term = proposal.term;
            self.entry(Entry { index: self.end, term, proposal: Some(proposal) })
        });
        let entries = entries.collect();
        self.call(MemberInput::Committed(entries));
    }

    fn call(&mut self, input: MemberInput) {
        self.record.push((self.now, input.clone()));
        self.member.handle_input(self.now, input).expect("the snapshot is consistent");
        for output in std::iter::from_fn(|| self.member.poll_output()) {
            match output {
                Output::Propose(proposal) => self.proposed.push_back(proposal),
                Output::Confirm(confirmation) => self.asked = confirmation,
                Output::Commit(transaction) => self.committing = Some(transaction.applied),
                Output::Campaign
                | Output::Resign
                | Output::Waits(_)
                | Output::Answer { .. }
                | Output::Expired(_) => {}
            }
        }
    }

    fn persist(&mut self) {
        if let Some(applied) = self.committing.take() {
            self.call(MemberInput::Persisted(applied));
        }
    }

    /// Appends to the log.
    fn entry(&mut self, entry: Entry) -> Entry {
        self.end = self.end.next();
        Entry { index: self.end, ..entry }
    }
}

fn config() -> Config {
    Config::default()
        .with_min_ttl(Ttl::from_millis(500))
        .with_checkpoint_interval(Duration::from_millis(700))
        .with_request_timeout(Duration::from_secs(2))
        .with_chunk_size(2.try_into().expect("nonzero"))
}

fn replay(
    record: &Record,
    call: fn(&mut Member, Instant, MemberInput) -> Result<(), SnapshotError>,
) -> Vec<Seen> {
    let mut member = Member::new(&config(), &StateAt::default()).expect("it is empty");
    let steps = record.iter().map(|(now, input)| {
        let result = call(&mut member, *now, input.clone());
        let outputs = std::iter::from_fn(|| member.poll_output()).collect();
        Seen { result, outputs, timeout: member.poll_timeout(), digest: member.lessor().digest() }
    });
    steps.collect()
}

fn as_data(record: &Record) -> Vec<Seen> {
    replay(record, Member::handle_input)
}

fn by_methods(record: &Record) -> Vec<Seen> {
    replay(record, |member, now, input| {
        match input {
            MemberInput::Request { ticket, request } => member.request(now, ticket, request),
            MemberInput::Committed(entries) => member.handle_committed(now, entries),
            MemberInput::Role(role) => member.handle_role(now, role),
            MemberInput::Confirmed { confirmation, committed } => {
                member.handle_confirmed(now, confirmation, committed);
            }
            MemberInput::Installed(state) => return member.handle_installed(now, &state),
            MemberInput::GoOn => member.resume_apply(now),
            MemberInput::Persisted(applied) => member.handle_persisted(now, applied),
            MemberInput::Forget(ticket) => member.forget(now, ticket),
            MemberInput::HoldExpired(hold) => member.hold_expired(now, hold),
            MemberInput::Timeout => member.handle_timeout(now),
            MemberInput::Stop => member.stop(now),
        }
        Ok(())
    })
}

/// Replays the recording after a round trip through text.
fn as_text(record: &Record) -> Vec<Seen> {
    let text = serde_json::to_string(record).expect("it can be written");
    as_data(&serde_json::from_str(&text).expect("it can be read"))
}

// Broken implementations

fn with_an_answer_after_a_commit(record: &Record) -> Vec<Seen> {
    let mut seen = as_data(record);
    for Seen { outputs, .. } in &mut seen {
        if let [.., answer @ Output::Answer { .. }, commit @ Output::Commit(_)] = &mut outputs[..] {
            std::mem::swap(answer, commit);
        }
    }
    seen
}

fn with_late_wakes(record: &Record) -> Vec<Seen> {
    let mut seen = as_data(record);
    for Seen { timeout, .. } in &mut seen {
        *timeout = timeout.map(|at| at.saturating_add(Duration::from_nanos(1)));
    }
    seen
}

fn without_confirmations(record: &Record) -> Vec<Seen> {
    replay(record, |member, now, input| {
        let confirmed = matches!(input, MemberInput::Confirmed { .. });
        if confirmed { Ok(()) } else { member.handle_input(now, input) }
    })
}

const CASES: usize = 1_500;
