//! The real driver on tokio, with a failure or a crash injected at each commit.
//!
//! Each case runs once to count its commits, and then once per commit and fault. The store is then
//! [checked](super::ledger), and a new driver runs from it to the end. The clock is paused and there are no threads, so
//! cases are deterministic.

use std::cell::Cell;
use std::future::pending;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};
use lessor::driver::{Driver, LocalLog, Observer, Runtime, TokioRuntime};
use lessor::{Config, Instant, LogIndex, Member, MemberInput, Output, Request, Transaction};
use lessor_spec::{Deviation, Specification};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::TestCaseResult;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use super::crash_bugs;
use super::group::{Settings, request, settings};
use super::ledger::Ledger;
use super::seed::{explore, failures};

#[test]
fn acknowledged_writes_survive_commit_faults() {
    let (cases, runs, answers) = (Cell::new(0), Cell::new(0), Cell::new(0));
    explore(CASES, &case(), |case| {
        let life = case.run(None, Bug::Nothing)?;
        cases.set(cases.get() + 1);
        runs.set(runs.get() + 1 + CommitFault::ALL.len() * life.commits);
        answers.set(answers.get() + life.answers);
        case.inject_faults(life.commits, Bug::Nothing)
    });
    let (cases, runs, answers) = (cases.get(), runs.get(), answers.get());
    println!(
        "{cases} random cases of a driver, {runs} runs, {answers} answers in the first of each"
    );
    assert!(runs > 1_000 && answers > 500, "the cases come to something: {runs}, {answers}");
}

#[test]
fn injected_bugs_are_detected() {
    for (bug, rule) in Bug::BUGS {
        let cases = case();
        let mut failures = failures(CASES, &cases, |case| {
            let commits = case.run(None, Bug::Nothing)?.commits;
            case.inject_faults(commits, bug)
        });
        assert!(failures.any(|why| why.contains(rule)), "{bug:?} is found, by «{rule}»");
    }
}

const CASES: u32 = 150;

/// Bounds the inputs for a few dozen requests, to detect a busy loop. Passing cases need at most about 600.
const MAX_INPUTS: usize = 5_000;

// Cases

#[derive(Clone, Debug)]
struct Case {
    settings: Settings,
    /// Each client's requests in order, with the delay before each.
    clients: Vec<Vec<(Duration, Request)>>,
}

/// A fault injected at a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CommitFault {
    FailsAndIsLost,
    FailsAndIsStored,
    DiesBefore,
    DiesAfter,
}

impl CommitFault {
    const ALL: [Self; 4] =
        [Self::FailsAndIsLost, Self::FailsAndIsStored, Self::DiesBefore, Self::DiesAfter];
}

/// How a driver has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Stopped,
    Failed,
    Died,
}

struct RunStats {
    commits: usize,
    answers: u32,
}

fn case() -> impl Strategy<Value = Case> {
    let pause = prop_oneof![3 => Just(0_u64), 1 => 0_u64..700].prop_map(Duration::from_millis);
    let clients = vec(vec((pause, request(Vec::new())), 1..12), 1..4);
    (settings(), clients).prop_map(|(settings, clients)| Case { settings, clients })
}

impl Case {
    fn inject_faults(&self, commits: usize, bug: Bug) -> TestCaseResult {
        for commit in 1..=commits {
            for wrong in CommitFault::ALL {
                self.run(Some((commit, wrong)), bug).map_err(|error| {
                    TestCaseError::fail(format!("{error}\nas commit {commit} {wrong:?}"))
                })?;
            }
        }
        Ok(())
    }

    /// Runs a driver until it ends, and then a second one without faults.
    fn run(&self, fuse: Option<(usize, CommitFault)>, bug: Bug) -> Result<RunStats, TestCaseError> {
        let config = self.settings.config.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without threads");
        let machine = Machine::new(fuse, bug);
        let expected = match fuse {
            None => End::Stopped,
            Some((_, CommitFault::FailsAndIsLost | CommitFault::FailsAndIsStored)) => End::Failed,
            Some((_, CommitFault::DiesBefore | CommitFault::DiesAfter)) => End::Died,
        };
        let end = runtime.block_on(self.run_clients(&config, &machine))?;
        let life = machine.reopen(&config)?;
        prop_assert_eq!(end, expected, "the driver ends as its commit did");
        prop_assert_eq!(runtime.block_on(self.run_clients(&config, &machine))?, End::Stopped);
        machine.reopen(&config)?;
        Ok(life)
    }

    /// Runs all clients' requests, and stops the driver if it is still running.
    async fn run_clients(&self, config: &Config, machine: &Machine) -> Result<End, TestCaseError> {
        let runtime = TestRuntime { clock: TokioRuntime::new(), machine: machine.clone() };
        let opened = Driver::open(config, runtime, machine.clone(), LocalLog::new()).await;
        let (handle, driver) = opened.map_err(|error| TestCaseError::fail(error.to_string()))?;
        let run = tokio::spawn(driver.observe(machine.clone()).run());
        let clients = self.clients.clone().into_iter().map(|requests| {
            let handle = handle.clone();
            tokio::spawn(async move {
                for (pause, request) in requests {
                    sleep(pause).await;
                    // Responses are checked as the driver emits them.
                    let _ = handle.request(request).await;
                }
            })
        });
        let clients: Vec<_> = clients.collect();
        let stopped = async {
            for client in clients {
                client.await.expect("a client only sends requests");
            }
            handle.stop().await
        };
        let ended = async {
            tokio::select! {
                biased;
                () = machine.died.notified() => End::Died,
                stopped = stopped => if stopped.is_ok() { End::Stopped } else { End::Failed },
            }
        };
        let ended = timeout(Duration::from_secs(3_600), ended).await;
        machine.state().wrong.take().map_or(Ok(()), Err)?;
        let ended = ended.map_err(|_| TestCaseError::fail("a call hangs"))?;
        if ended == End::Died {
            run.abort();
        } else {
            let run = run.await.map_err(|panic| TestCaseError::fail(panic.to_string()))?;
            prop_assert_eq!(run.is_ok(), ended == End::Stopped);
        }
        Ok(ended)
    }
}

// Environment

/// A machine that keeps its store's commits, and observes its driver.
#[derive(Clone)]
struct Machine {
    state: Arc<Mutex<State>>,
    died: Arc<Notify>,
}

struct State {
    store: MemoryBackend,
    /// The store before its last commit.
    before: MemoryBackend,
    ledger: Ledger,
    commits: usize,
    inputs: usize,
    fuse: Option<(usize, CommitFault)>,
    dead: bool,
    /// The driver has seen a failed commit, or has crashed.
    failed: bool,
    stuck: bool,
    /// The first violation.
    wrong: Option<TestCaseError>,
    bug: Bug,
    /// The specification of the running member. Cases with an injected bug skip it.
    specification: Option<Specification>,
}

impl Machine {
    fn new(fuse: Option<(usize, CommitFault)>, bug: Bug) -> Self {
        let state = State {
            store: MemoryBackend::new(),
            before: MemoryBackend::new(),
            ledger: Ledger::new(),
            commits: 0,
            inputs: 0,
            fuse,
            dead: false,
            failed: false,
            stuck: false,
            wrong: None,
            bug,
            specification: None,
        };
        Self { state: Arc::new(Mutex::new(state)), died: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no check panics")
    }

    /// Checks the stored state, and prepares it for the next process.
    fn reopen(&self, config: &Config) -> Result<RunStats, TestCaseError> {
        let mut state = self.state();
        if state.bug == Bug::LosesLast {
            state.store = state.before.clone();
        }
        let stored = state.store.load().expect("a memory store cannot fail");
        state.ledger.check(&stored, config, crash_bugs::Bug::Nothing)?;
        state.ledger.crash(&stored, false);
        (state.fuse, state.dead, state.failed) = (None, false, false);
        state.stuck = false;
        Ok(RunStats { commits: state.commits, answers: state.ledger.answers })
    }
}

impl State {
    fn check(&mut self, outcome: TestCaseResult) {
        if let Err(error) = outcome {
            self.wrong.get_or_insert(error);
        }
    }

    fn check_specification(
        &mut self,
        check: impl FnOnce(&mut Specification) -> Result<(), Deviation>,
    ) {
        let outcome = self.specification.as_mut().map_or(Ok(()), check);
        self.check(outcome.map_err(|deviation| TestCaseError::fail(deviation.to_string())));
    }

    fn fail(&mut self) {
        self.stuck = self.bug == Bug::Stuck;
        self.failed = !self.stuck;
    }

    fn store(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.before = self.store.clone();
        self.store.commit(transaction)
    }
}

impl Backend for Machine {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.state().store.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        let mut state = self.state();
        state.commits += 1;
        let failure = || BackendError::other("the test says so");
        let wrong = state.fuse.filter(|(commit, _)| *commit == state.commits);
        match wrong.map(|(_, wrong)| wrong) {
            None => state.store(transaction),
            Some(CommitFault::FailsAndIsLost) if state.bug == Bug::LostQuietly => Ok(()),
            Some(CommitFault::FailsAndIsLost) => {
                state.fail();
                Err(failure())
            }
            Some(CommitFault::FailsAndIsStored) => {
                state.fail();
                let stored = state.store(transaction);
                if state.bug == Bug::FailsQuietly { stored } else { Err(failure()) }
            }
            Some(CommitFault::DiesBefore) => {
                state.dead = true;
                Ok(())
            }
            Some(CommitFault::DiesAfter) => {
                state.dead = state.bug != Bug::Survives;
                state.store(transaction)
            }
        }
    }
}

impl Observer for Machine {
    fn opened(&mut self, _: Instant, config: &Config, member: &Member) {
        let mut state = self.state();
        let begins = member.state().filter(|_| state.bug == Bug::Nothing);
        state.specification = begins.map(|begins| Specification::new(config, &begins));
    }

    fn before(&mut self, now: Instant, input: &MemberInput) {
        let mut state = self.state();
        state.check_specification(|specification| {
            specification.input(now, input);
            Ok(())
        });
        state.inputs += 1;
        if state.inputs > MAX_INPUTS {
            drop(state);
            resume_unwind(Box::new("it never rests"));
        }
        if let MemberInput::Request { ticket, request } = input {
            state.ledger.record_request(*ticket, request);
        } else if let MemberInput::Committed(entries) = input {
            let outcome = state.ledger.commit(entries);
            state.check(outcome);
        }
    }

    fn after(&mut self, _: Instant, member: &Member) {
        member.check();
        self.state().check_specification(|specification| specification.handled(member));
        let bug = self.state().bug;
        if bug == Bug::Panics {
            resume_unwind(Box::new("the test says so"));
        }
    }

    fn idle(&mut self) {
        self.state().check_specification(|specification| specification.settled());
    }

    fn output(&mut self, output: &Output) {
        let mut state = self.state();
        state.check_specification(|specification| specification.output(output));
        if state.failed {
            let error = format!("{output:?} is done after a commit has failed");
            state.check(Err(TestCaseError::fail(error)));
        }
        if let Output::Answer { ticket, answer } = output {
            let LogIndex(durable) = state.store.load().expect("a memory store cannot fail").applied;
            let outcome = state.ledger.answer(*ticket, answer, durable);
            state.check(outcome);
        }
    }
}

/// Tokio's clock, with blocking work run inline instead of on a thread.
struct TestRuntime {
    clock: TokioRuntime,
    machine: Machine,
}

impl Runtime for TestRuntime {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send {
        let sleepless = self.machine.state().bug == Bug::NoSleep;
        self.clock.sleep_until(if sleepless { self.now() } else { deadline })
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let machine = self.machine.clone();
        async move {
            // Lets other requests arrive meanwhile.
            for _ in 0..3 {
                yield_now().await;
            }
            let done = work();
            let (dead, stuck) = {
                let state = machine.state();
                (state.dead, state.stuck)
            };
            if dead {
                // The result is never delivered.
                machine.died.notify_one();
            }
            if dead || stuck {
                return pending().await;
            }
            done
        }
    }
}

// Injected bugs

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    Nothing,
    /// A commit is silently lost.
    LostQuietly,
    /// A commit fails, but is reported as successful.
    FailsQuietly,
    /// A failed commit never returns.
    Stuck,
    /// The process survives its crash.
    Survives,
    Panics,
    /// Sleeps return immediately.
    NoSleep,
    /// The store loses its last commit on restart.
    LosesLast,
}

impl Bug {
    const BUGS: [(Self, &str); 7] = [
        (Self::LostQuietly, "nothing durable has led to"),
        (Self::Survives, "the driver ends as its commit did"),
        (Self::FailsQuietly, "is done after a commit has failed"),
        (Self::Stuck, "a call hangs"),
        (Self::Panics, "the test says so"),
        (Self::NoSleep, "it never rests"),
        (Self::LosesLast, "was acknowledged, and"),
    ];
}
