//! A member and its store, with a crash at every step of the host.
//!
//! The host executes outputs one at a time. After each output, and at each fsync within a commit, the durable state is
//! copied and [checked](super::ledger) as if the process had crashed. Sometimes it does crash, and the case continues
//! from that state.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use lessor::backend::{Backend, Stored};
use lessor::driver::{LocalLog, Log, LogEvent};
use lessor::{Config, Instant, LogIndex, Member, MemberInput, Output, Request, StateAt, Ticket};
use lessor_spec::Specification;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;

use super::crash_bugs::Bug;
use super::disk::{Disk, Memory, SyncedDisk};
use super::group::{Settings, request, settings};
use super::ledger::{Ledger, commit_once, open, picked};
use super::seed::{explore, failures};

#[test]
fn acknowledged_writes_survive_crash() {
    let seen = RefCell::default();
    explore(2_000, &case(), |case| run_case::<Memory>(case, Bug::Nothing, &seen));
    report("in memory", &seen.into_inner());
}

#[test]
fn acknowledged_writes_survive_power_loss() {
    let seen = RefCell::default();
    explore(200, &case(), |case| run_case::<SyncedDisk>(case, Bug::Nothing, &seen));
    report("on redb", &seen.into_inner());
}

#[test]
fn injected_bugs_are_detected() {
    for (bug, rule) in Bug::BUGS {
        let (cases, seen) = (case(), RefCell::default());
        let mut failures = failures(100, &cases, |case| {
            if bug == Bug::LyingSync {
                return run_case::<SyncedDisk>(case, bug, &seen);
            }
            run_case::<Memory>(case, bug, &seen)
        });
        assert!(failures.any(|why| why.contains(rule)), "{bug:?} is found, by «{rule}»");
    }
}

/// Coverage counters.
type Coverage = BTreeMap<&'static str, u32>;

/// Runs a case on a new disk, to its end.
fn run_case<D: Disk>(case: Case, bug: Bug, seen: &RefCell<Coverage>) -> TestCaseResult {
    let steps = case.steps.clone();
    let mut host = Host::<D>::new(case, bug)?;
    let outcome = steps.iter().try_for_each(|step| host.step(step));
    host.count("cases");
    for (what, times) in &host.seen {
        *seen.borrow_mut().entry(what).or_default() += times;
    }
    outcome?;
    host.ledger.check_end()
}

fn report(store: &str, seen: &Coverage) {
    let of = |what| seen.get(what).copied().unwrap_or(0);
    let (cases, steps, outputs) = (of("cases"), of("steps"), of("outputs"));
    let looks = of("crashes looked at");
    println!("{cases} random cases {store}, {steps} steps, {outputs} outputs, {looks} crashes");
    for what in REACHED {
        assert!(of(what) >= 3, "{what} is reached: {seen:?}");
    }
}

/// The situations that the cases must reach.
const REACHED: [&str; 6] =
    ["answer", "commit of many", "crash", "torn commit", "entries again", "expired"];

// Cases

#[derive(Clone, Debug)]
struct Case {
    settings: Settings,
    /// Whether the log keeps its entries, and redelivers those that the store lacks.
    keeps: bool,
    steps: Vec<Step>,
}

#[derive(Clone, Debug)]
enum Step {
    /// Requests that arrive together.
    Requests(Vec<Request>),
    /// Advances time to the next deadline, or by a duration.
    Due,
    Pass(Duration),
    Crash(CrashPoint),
}

/// When the process crashes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CrashPoint {
    /// After this many more outputs.
    Outputs(usize),
    /// During the commit that follows this many more.
    Commits(usize),
}

fn case() -> impl Strategy<Value = Case> {
    let step = prop_oneof![
        12 => vec(request(Vec::new()), 1..8).prop_map(Step::Requests),
        1 => (1_usize..4).prop_map(|times| {
            Step::Requests(vec![[Request::Demote, Request::Promote]; times].concat())
        }),
        3 => Just(Step::Due),
        2 => (0_u64..2_000).prop_map(|millis| Step::Pass(Duration::from_millis(millis))),
        1 => (0_usize..8).prop_map(|outputs| Step::Crash(CrashPoint::Outputs(outputs))),
        1 => (0_usize..3).prop_map(|commits| Step::Crash(CrashPoint::Commits(commits))),
    ];
    (settings(), any::<bool>(), vec(step, 1..40)).prop_map(|(settings, keeps, steps)| Case {
        settings,
        keeps,
        steps,
    })
}

// Host

struct Host<D: Disk> {
    settings: Settings,
    keeps: bool,
    bug: Bug,
    disk: D,
    store: D::Store,
    member: Member,
    /// The member's specification. Cases with an injected bug skip it.
    specification: Option<Specification>,
    log: LocalLog,
    ledger: Ledger,
    clock: Instant,
    tickets: u64,
    /// The current crash image.
    durable: Stored,
    /// The crash images from before and during the latest output, oldest first.
    images: Vec<D>,
    fuse: Option<CrashPoint>,
    seen: Coverage,
}

impl<D: Disk> Host<D> {
    fn new(case: Case, bug: Bug) -> Result<Self, TestCaseError> {
        let mut disk = D::new(bug);
        let mut store = disk.mount();
        disk.images();
        let durable = store.load().expect("it is new");
        let member = open(&durable, &case.settings.config)?;
        let specification = specification(&durable, &case.settings.config, bug);
        let mut host = Self {
            settings: case.settings,
            keeps: case.keeps,
            bug,
            disk,
            store,
            member,
            specification,
            log: LocalLog::new(),
            ledger: Ledger::new(),
            clock: Instant::ZERO,
            tickets: 0,
            durable,
            images: Vec::new(),
            fuse: None,
            seen: Coverage::default(),
        };
        host.log.start(LogIndex(0)).expect("it needs nothing");
        host.drain()?;
        Ok(host)
    }

    fn step(&mut self, step: &Step) -> TestCaseResult {
        self.count("steps");
        match step {
            Step::Requests(requests) => {
                for request in requests {
                    let request = self.resolve_id(request);
                    self.tickets += 1;
                    let ticket = Ticket(self.tickets);
                    self.ledger.record_request(ticket, &request);
                    self.handle_input(MemberInput::Request { ticket, request })?;
                }
            }
            Step::Due => {
                self.clock = self.member.poll_timeout().unwrap_or(self.clock).max(self.clock);
            }
            Step::Pass(span) => self.clock = self.clock.saturating_add(*span),
            Step::Crash(fuse) => self.fuse = Some(*fuse),
        }
        let is_due = |host: &Self| host.member.poll_timeout().is_some_and(|due| due <= host.clock);
        if is_due(self) {
            self.handle_input(MemberInput::Timeout)?;
        }
        self.drain()?;
        // Repeats while an index is being built.
        while is_due(self) {
            self.handle_input(MemberInput::Timeout)?;
            self.drain()?;
        }
        Ok(())
    }

    /// Lease -1 stands for the latest lease with a generated ID.
    fn resolve_id(&self, request: &Request) -> Request {
        let latest = self.ledger.history.behind(0).iter().rev().find_map(picked);
        let mut request = request.clone();
        if let Request::Revoke { id }
        | Request::Renew { id }
        | Request::Attach { id, .. }
        | Request::Detach { id, .. }
        | Request::Claim { id, .. }
        | Request::Lookup { id }
        | Request::TimeToLive { id }
        | Request::Items { id, .. } = &mut request
            && id.get() == -1
        {
            *id = latest.unwrap_or(*id);
        }
        request
    }

    /// Executes all outputs, unless the process crashes first.
    fn drain(&mut self) -> TestCaseResult {
        loop {
            let mut outputs = self.outputs()?;
            if self.bug == Bug::AnswerBeforeCommit {
                // The bug reports the commit as durable too early.
                self.member.handle_persisted(self.clock, self.member.applied());
                outputs.extend(std::iter::from_fn(|| self.member.poll_output()));
                let is_late = |output: &Output| !matches!(output, Output::Answer { .. });
                outputs.make_contiguous().sort_by_key(is_late);
            } else if self.tickets.is_multiple_of(2) {
                // Outputs that need no disk are executed while the commit is in flight.
                let is_commit = |output: &Output| matches!(output, Output::Commit(_));
                outputs.make_contiguous().sort_by_key(is_commit);
            }
            if outputs.is_empty() {
                let Some(event) = next(&mut self.log) else { return Ok(()) };
                self.handle_event(event)?;
            }
            while let Some(output) = outputs.pop_front() {
                let commits = matches!(output, Output::Commit(_));
                self.execute(output)?;
                match &mut self.fuse {
                    Some(CrashPoint::Outputs(0)) => return self.crash(false),
                    Some(CrashPoint::Commits(0)) if commits => return self.crash(true),
                    Some(CrashPoint::Outputs(left)) => *left -= 1,
                    Some(CrashPoint::Commits(left)) => *left -= usize::from(commits),
                    None => {}
                }
            }
        }
    }

    fn handle_event(&mut self, event: LogEvent) -> TestCaseResult {
        if let LogEvent::Committed(entries) = &event {
            self.ledger.commit(&self.bug.commit(entries.clone()))?;
        }
        self.handle_input(event.into_input().expect("a log of one member needs no state"))
    }

    /// Passes an input to the member, and applies all committed entries.
    fn handle_input(&mut self, input: MemberInput) -> TestCaseResult {
        let mut next = Some(input);
        while let Some(input) = next.take() {
            if let Some(specification) = &mut self.specification {
                specification.input(self.clock, &input);
            }
            self.member.handle_input(self.clock, input).expect("nothing is installed");
            if let Some(specification) = &mut self.specification {
                specification.handled(&self.member)?;
            }
            next = self.member.is_applying().then_some(MemberInput::GoOn);
        }
        Ok(())
    }

    fn outputs(&mut self) -> Result<VecDeque<Output>, TestCaseError> {
        let outputs: VecDeque<_> = std::iter::from_fn(|| self.member.poll_output()).collect();
        if let Some(specification) = &mut self.specification {
            let mut outputs = outputs.iter();
            outputs.try_for_each(|output| specification.output(output))?;
            specification.settled()?;
        }
        Ok(outputs)
    }

    /// Executes one output, and checks the crash images.
    fn execute(&mut self, output: Output) -> TestCaseResult {
        self.count("outputs");
        self.images = vec![self.disk.durable()];
        match output {
            Output::Propose(mut proposal) => {
                self.bug.propose(&mut proposal, &self.ledger);
                self.log.propose(proposal);
            }
            Output::Confirm(confirmation) => self.log.confirm(confirmation),
            Output::Campaign => self.log.campaign(),
            Output::Resign => self.log.resign(),
            Output::Commit(mut transaction) => {
                if transaction.changes.len() > 2 {
                    self.count("commit of many");
                }
                self.log.applied(transaction.applied);
                if let Some(half) = self.bug.split_commit(&mut transaction) {
                    self.store.commit(half).expect("the transaction is consecutive");
                }
                let applied = transaction.applied;
                commit_once(&mut self.store, transaction)?;
                self.handle_input(MemberInput::Persisted(applied))?;
            }
            Output::Answer { ticket, answer } => {
                self.count("answer");
                for _ in 0..self.bug.times() {
                    self.ledger.answer(ticket, &answer, self.durable.applied.0)?;
                }
            }
            Output::Expired(_) => self.count("expired"),
            Output::Waits(_) => self.count("waits"),
        }
        self.images.extend(self.disk.images());
        for position in 1..self.images.len() {
            let copy = self.images[position].durable();
            self.durable = copy.mount().load().expect("what is synced can be read");
            self.check_images()?;
        }
        self.check_images()
    }

    fn check_images(&mut self) -> TestCaseResult {
        self.count("crashes looked at");
        self.ledger.check(&self.durable, &self.settings.config, self.bug)
    }

    /// Crashes the process, and restarts it from the durable state.
    fn crash(&mut self, torn: bool) -> TestCaseResult {
        self.count("crash");
        let latest = self.images.len().saturating_sub(1 + usize::from(torn));
        if torn {
            self.count("torn commit");
        }
        self.disk = self.images[latest].durable();
        if self.bug == Bug::LosesMore {
            self.disk = D::new(self.bug);
        }
        self.store = self.disk.mount();
        self.disk.images();
        self.durable = self.store.load().expect("what is synced can be read");
        self.check_images()?;
        self.ledger.crash(&self.durable, self.keeps);
        self.member = open(&self.durable, &self.settings.config)?;
        self.specification = specification(&self.durable, &self.settings.config, self.bug);
        self.clock = Instant::ZERO;
        self.fuse = None;

        let LogIndex(applied) = self.durable.applied;
        if self.ledger.history.len() > applied {
            self.count("entries again");
        }
        let entries = self.ledger.history.behind(applied.saturating_sub(2)).to_vec();
        self.handle_input(MemberInput::Committed(entries))?;
        self.log = LocalLog::new();
        self.log.start(LogIndex(self.ledger.history.len())).expect("it needs nothing");
        self.drain()
    }

    fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }
}

fn specification(stored: &Stored, config: &Config, bug: Bug) -> Option<Specification> {
    let state = StateAt::from(stored.clone());
    (bug == Bug::Nothing).then(|| Specification::new(config, &state))
}

/// The log's next event, if one is ready.
fn next(log: &mut LocalLog) -> Option<LogEvent> {
    match pin!(log.next()).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(event) => event.ok(),
        Poll::Pending => None,
    }
}
