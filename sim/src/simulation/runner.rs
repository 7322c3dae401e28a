//! Replays saved failures, and searches seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use lessor_spec::harness::seeds::Record;

use super::failure::Failure;
use super::invocation::Invocation;
use super::isolation::Isolation;
use super::job::{Checks, Executor, Job, Outcome};
use super::liveness::Denial;
use super::script::{Invariant, Question};
use crate::campaign::moved_cuts::failing_variant;
use crate::campaign::seeds::Tally;
use crate::generate::{Calibration, Deployed, Plan};
use crate::scenario::{Script, ScriptStep};
use crate::world::Severity;

pub(super) const CHECK: Job = Job::Check { until: None, checks: Checks::All };
/// The default duration is at least this many TTLs, so that a fault can last up to two TTLs.
const TTLS_PER_RUN: u32 = 6;
/// A longer TTL does not lengthen the default duration.
const LONGEST_FOLLOWED_TTL: Duration = Duration::from_secs(120);

pub(super) struct Runner {
    pub(super) executor: Executor,
    pub(super) isolation: Isolation,
    /// Whether each run has a process of its own.
    pub(super) is_isolated: bool,
    pub(super) deployed: Deployed,
    pub(super) mode: Mode,
    /// The knobs that seeds may lower, besides the built-in ones.
    pub(super) knobs: Vec<lessor::internal::knobs::Knob>,
    /// Extra time that is added to each run's duration after its faults are drawn.
    pub(super) overtime: Duration,
    /// Whether the duration adapts to the clients' TTLs, because the test has set none.
    pub(super) follows_ttls: bool,
    pub(super) keeps_going: bool,
    pub(super) denial: Denial,
    /// The kinds of the monitor's warnings, the gravest first.
    pub(super) warnings: &'static [&'static str],
    /// The outcome of the calibration run, which finds the windows that faults aim at.
    pub(super) calibrated: Option<Outcome>,
    pub(super) question: Option<Question>,
    pub(super) invocation: Invocation,
    /// Set once a client uses the state, if there are invariants.
    pub(super) is_exercised: Option<Arc<AtomicBool>>,
    /// The name of each `sometimes` condition, and a flag that is set once a run reaches it.
    pub(super) situations: Vec<(String, Arc<AtomicBool>)>,
    pub(super) totals: Mutex<Totals>,
}

/// What a simulation tests.
#[derive(Clone, Copy)]
pub(super) enum Mode {
    /// The application's clients. Faults aim at the windows that a calibration finds.
    Application,
    /// The members as well as the clients, under a swarm of all faults.
    Members,
    /// The programs on the hosts that a client operates.
    Operator(Plan),
    /// The parts of the user's testbed, under the scenarios that it generates.
    Testbed,
}

/// Results accumulated over all runs. They do not depend on the order in which runs finish.
#[derive(Default)]
pub(super) struct Totals {
    client_errors: BTreeMap<String, u64>,
    /// The sum of the trace hashes.
    hash: u128,
    replayed_files: usize,
    /// The clients about which the test proves nothing.
    pub(super) unjudged: BTreeSet<String>,
    /// The kinds of the lasting warnings that were printed.
    pub(super) printed: BTreeSet<(String, Severity)>,
    /// The clients whose own code has opened a connection.
    pub(super) connected: BTreeSet<String>,
    /// Whether a warning about a client was printed.
    pub(super) has_warned: bool,
    pub(super) tally: Tally,
}

impl Totals {
    fn add(&mut self, outcome: &Outcome) {
        for (error, count) in &outcome.summary.errors {
            *self.client_errors.entry(error.clone()).or_default() += count;
        }
        self.connected.extend(outcome.summary.connected.iter().cloned());
        let hash = u128::from_str_radix(&outcome.hash, 16).expect("it is hexadecimal");
        self.hash = self.hash.wrapping_add(hash);
    }
}

impl Runner {
    pub(super) fn run(
        mut self,
        script: Option<&Script>,
        invariants: Vec<Invariant>,
    ) -> Result<(), Failure> {
        if let Some(script) = script {
            self.ask(script, invariants)?;
        }
        let has_seeds = !self.invocation.seeds.is_empty();
        if let Some(at) = self.invocation.breakpoint.take() {
            if has_seeds {
                self.calibrate()?;
            }
            let scenario = match self.invocation.seeds.clone().next() {
                Some(seed) => self.scenario(seed),
                None => self.load(&self.invocation.files[0]).map_err(Failure::other)?,
            };
            return self.debug(&scenario, &at);
        }
        let mut failures = self.replay_files()?;
        let mut failed_baseline = None;
        if has_seeds && (failures.is_empty() || self.keeps_going) {
            self.calibrate()?;
            self.check_fault_length();
            // The conditions of a test with a script may rely on its steps.
            failed_baseline = self.judge_baseline(&mut failures)?.filter(|_| script.is_none());
        }
        if failures.is_empty() || self.keeps_going {
            self.invocation.seeds.end = self.search(&mut failures)?;
        }
        // A caller that asks for a failing seed must get that seed's report, so the seeds go first.
        if let Some(scenario) = failed_baseline {
            self.report_baseline(&scenario, &mut failures)?;
        }
        let answered =
            self.question.as_ref().map_or(Ok(()), |it| it.conclude(self.invocation.replays_seed));
        Failure::combine(failures.into_iter().map(|(_, failure)| failure).collect())?;
        answered?;
        if has_seeds {
            self.check_static_connections()?;
            self.check_vacuity()?;
        }
        let seeds = &self.invocation.seeds;
        let Totals { client_errors, hash, has_warned, unjudged, replayed_files, .. } =
            &*self.totals();
        if let Some((error, count)) = client_errors.iter().max_by_key(|(_, count)| **count) {
            println!("most frequent client error ({count} times): {error}");
        }
        let mut verdict = if *has_warned { "passed with warnings" } else { "clean" }.to_owned();
        if !unjudged.is_empty() {
            let names = Vec::from_iter(unjudged.iter().map(|name| format!("{name:?}")));
            verdict += &format!(" (not judged: {})", names.join(", "));
        }
        println!("{verdict}: seeds {seeds:?}; saved scenarios: {replayed_files}; hash {hash:032x}");
        let seeds = seeds.end - seeds.start;
        let record = if *has_warned { Record::Warned { seeds } } else { Record::Clean { seeds } };
        record.write().map_err(Failure::other)
    }

    pub(super) fn totals(&self) -> MutexGuard<'_, Totals> {
        self.totals.lock().expect("no holder panics")
    }

    /// Returns the failures, each with its fingerprint or its kind of warning.
    fn replay_files(&self) -> Result<Vec<(String, Failure)>, Failure> {
        let mut failures = Vec::new();
        for file in &self.invocation.files {
            let scenario = self.load(file).map_err(Failure::other)?;
            if let Some(why) = self.why_skipped(&scenario) {
                warn(&format!("{}: skipped, since {why}", file.display()));
                continue;
            }
            self.totals().replayed_files += 1;
            let scenario = failing_variant(&self.executor.testbed, &scenario).unwrap_or(scenario);
            let outcome = self.check(&scenario, true)?;
            failures.extend(self.report_file(&scenario, &outcome, file)?);
            if !failures.is_empty() && !self.keeps_going {
                break;
            }
        }
        Ok(failures)
    }

    fn why_skipped(&self, saved: &Script) -> Option<&'static str> {
        if saved.steps.iter().any(|step| self.leaves_out(step)) {
            return Some("the test leaves out one of its faults");
        }
        let is_outdated = self.question.as_ref().is_some_and(|it| it.has_replaced(saved));
        (is_outdated && !self.invocation.replays_file)
            .then_some("the test's script has changed; delete it, unless you will change that back")
    }

    fn leaves_out(&self, step: &ScriptStep) -> bool {
        self.deployed.leaves_out(step) && !self.question.iter().any(|it| it.has_kind_of(step))
    }

    /// Fails a test that has passed vacuously.
    fn check_vacuity(&self) -> Result<(), Failure> {
        let seeds = &self.invocation.seeds;
        let gaps = self.totals().tally.vacuous();
        if !gaps.is_empty() {
            return Err(Failure::other(format!("vacuous: {}", gaps.join("\nvacuous: "))));
        }
        if self.is_exercised.as_ref().is_some_and(|flag| !flag.load(Ordering::Relaxed)) {
            let why = "no client ever reached `state` or `call`, so the invariants prove nothing";
            let first = self.scenario(seeds.start);
            let events = self.explanation(&first, &self.execute(&first, &CHECK, None)?)?.evidence;
            return Err(Failure::other(format!("{why}. The first seed:\n\n{events}")));
        }
        if let Some((name, _)) = self.situations.iter().find(|(_, it)| !it.load(Ordering::Relaxed))
        {
            let text = format!(
                "none of the seeds {seeds:?} reaches the situation {name:?}; check its condition, or run more seeds"
            );
            if !self.invocation.replays_seed {
                return Err(Failure { invariant: Some(name.clone()), ..Failure::other(text) });
            }
            warn(&text);
        }
        Ok(())
    }

    /// Runs the calibration, which finds the windows that the application reaches and how long its runs must be. The
    /// calibration's verdict is ignored.
    pub(super) fn calibrate(&mut self) -> Result<(), Failure> {
        if !matches!(self.mode, Mode::Application) || self.calibrated.is_some() {
            return Ok(());
        }
        self.calibrated = Some(self.run_calibration(&self.deployed.calibration().1)?);
        let longest =
            self.ttls().filter(|ttl| *ttl <= LONGEST_FOLLOWED_TTL).max().unwrap_or_default();
        let needed = Duration::from_secs((longest * TTLS_PER_RUN).as_secs());
        if self.follows_ttls && needed > self.deployed.empty.duration {
            self.deployed.empty.duration = needed;
            // A client that keeps its connection in a static connects only in the first run.
            let connected = self.calibrated.take().map(|first| first.summary.connected);
            let mut again = self.run_calibration(&self.deployed.calibration().1)?;
            again.summary.connected.extend(connected.into_iter().flatten());
            self.calibrated = Some(again);
        }
        Ok(())
    }

    /// The TTLs that the clients ask for in the calibration, in ascending order.
    pub(super) fn ttls(&self) -> impl Iterator<Item = Duration> {
        self.windows().into_iter().flat_map(Calibration::ttls)
    }

    /// Warns if the drawn faults are too short for any lease to expire.
    fn check_fault_length(&self) {
        if let Some(shortest) = self.ttls().next().filter(|ttl| !self.deployed.outlasts(*ttl))
            && self.question.is_none()
        {
            let seconds = shortest.saturating_mul(TTLS_PER_RUN).as_secs();
            warn(&format!(
                "no fault outlasts a TTL of {shortest:?}, so no lease expires. Use a shorter TTL in the test, or add \
                 `.duration(Duration::from_secs({}))` to the simulation",
                seconds.min(86_400)
            ));
        }
    }

    /// Runs a scenario, and records the windows that its clients reach.
    pub(super) fn run_calibration(&self, scenario: &Script) -> Result<Outcome, Failure> {
        let (calibration, _) = self.deployed.calibration();
        // The calibration run must not count as reaching a situation, so restore the flags afterwards.
        let flags = &self.executor.flags;
        let before = Vec::from_iter(flags.iter().map(|flag| flag.load(Ordering::Relaxed)));
        let result = self.execute(scenario, &Job::Calibration(calibration), None);
        flags.iter().zip(before).for_each(|(flag, was)| flag.store(was, Ordering::Relaxed));
        result
    }

    pub(super) fn windows(&self) -> Option<&Calibration> {
        self.calibrated.as_ref()?.calibration.as_ref()
    }

    pub(super) fn scenario(&self, seed: u64) -> Script {
        if let Some(question) = &self.question {
            return self.scenario_of(question, seed);
        }
        let mut scenario = match self.mode {
            Mode::Application => {
                self.deployed.targeted(seed, self.windows().expect("it precedes the seeds"))
            }
            Mode::Members => self.deployed.swarm(seed, &self.knobs),
            Mode::Operator(plan) => self.deployed.episodes(seed, &self.knobs, plan),
            Mode::Testbed => self.executor.testbed.scenario(seed),
        };
        scenario.duration += self.overtime;
        scenario
    }

    /// Runs a scenario, and runs it again if `verifies` is set or it fails, to detect nondeterminism. In a test of an
    /// application, only the second run checks the engine's properties.
    pub(super) fn check(&self, scenario: &Script, verifies: bool) -> Result<Outcome, Failure> {
        let check = |checks| self.execute(scenario, &Job::Check { until: None, checks }, None);
        let first =
            if matches!(self.mode, Mode::Application) { Checks::Application } else { Checks::All };
        let outcome = check(first)?;
        self.totals().add(&outcome);
        if !verifies && !outcome.has_failed() {
            return Ok(outcome);
        }
        let full = check(Checks::All)?;
        if full.hash == outcome.hash {
            return Ok(outcome);
        }
        // The checks change heap addresses, which some hashes use. So only runs with the same checks must agree.
        let is_of_engine = full.has_failed() && full.fingerprint != outcome.fingerprint;
        let (outcome, again) = match first {
            Checks::All => (outcome, full),
            Checks::Application if is_of_engine => (full, check(Checks::All)?),
            Checks::Application => (outcome, check(first)?),
        };
        if again.hash == outcome.hash {
            Ok(outcome)
        } else {
            Err(Failure::nondeterministic(&outcome, &again, self.is_isolated))
        }
    }

    /// Runs one job, in a child process if runs are isolated. Fails if the run is aborted.
    pub(super) fn execute(
        &self,
        scenario: &Script,
        job: &Job,
        give_up: Option<Arc<AtomicBool>>,
    ) -> Result<Outcome, Failure> {
        let outcome = if self.is_isolated {
            self.isolation.run(self.invocation.test.as_deref(), scenario, job)
        } else {
            self.executor.run(scenario, job, BTreeMap::new(), give_up)
        };
        let outcome = outcome.map_err(|text| {
            Failure::other(format!(
                "{text}\nreplay:   {}",
                self.invocation.seed_commands(scenario.seed)
            ))
        })?;
        for (flag, is_set) in self.executor.flags.iter().zip(&outcome.flags) {
            flag.fetch_or(*is_set, Ordering::Relaxed);
        }
        Ok(outcome)
    }
}

/// Prints a warning directly to standard error, since libtest would hide the output of `eprintln!` in a passing test.
pub(super) fn warn(text: &str) {
    let _ = writeln!(std::io::stderr(), "warning: {text}");
}
