//! Replays saved failures, searches seeds, and shrinks and saves what fails.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::failure::Failure;
use super::invocation::Invocation;
use super::isolation::Isolation;
use super::job::{Checks, Executor, Explanation, Job, Outcome};
use crate::campaign::pool;
use crate::campaign::shrink::{Budget, shrink_script};
use crate::generate::{Deployed, Plan, Survey};
use crate::scenario::operation::Workload;
use crate::scenario::{Instruction, Script};
use crate::stopwatch;

pub(super) struct Runner {
    pub(super) executor: Executor,
    /// Set if each run has a process of its own.
    pub(super) isolation: Option<Isolation>,
    pub(super) deployed: Deployed,
    pub(super) mode: Mode,
    /// The knobs that seeds may lower, besides the built-in ones.
    pub(super) knobs: Vec<lessor::knobs::Knob>,
    /// Added to each duration once the faults are drawn.
    pub(super) overtime: Duration,
    pub(super) invocation: Invocation,
    /// Set once a client uses the state, if there are invariants.
    pub(super) is_exercised: Option<Arc<AtomicBool>>,
    /// Each is set once a run reaches it.
    pub(super) situations: Vec<(String, Arc<AtomicBool>)>,
    pub(super) totals: Mutex<Totals>,
}

/// What a simulation tests.
#[derive(Clone, Copy)]
pub(super) enum Mode {
    /// Its clients. Faults aim at the windows that a survey finds.
    Application,
    /// Its members too, under a swarm of all faults.
    Members,
    /// The programs on the hosts that a client operates.
    Operator(Plan),
}

/// Over all runs, in whatever order they finish.
#[derive(Default)]
pub(super) struct Totals {
    client_errors: BTreeMap<String, u64>,
    /// The sum of the trace hashes.
    hash: u128,
}

impl Totals {
    fn add(&mut self, outcome: &Outcome) {
        for (_, error) in
            outcome.lines.iter().filter_map(|(.., words)| words.split_once(": fails: "))
        {
            *self.client_errors.entry(error.to_owned()).or_default() += 1;
        }
        let hash = u128::from_str_radix(&outcome.hash, 16).expect("it is hexadecimal");
        self.hash = self.hash.wrapping_add(hash);
    }
}

impl Runner {
    pub(super) fn run(&self) -> Result<(), Failure> {
        for file in &self.invocation.files {
            let scenario = self.load(file).map_err(Failure::other)?;
            let outcome = self.check(&scenario, true)?;
            if !outcome.fingerprint.is_empty() {
                return Err(self.explain(&scenario, &outcome, Ok(file.clone()))?);
            }
            if let Some(warning) = outcome.idle_faults.warning(&scenario.story) {
                // The test harness would hide what a macro prints in a test that passes.
                let _ = writeln!(std::io::stderr(), "warning: {}: {warning}", file.display());
            }
        }
        let survey = self.survey()?;
        let scenario_of = |seed| self.scenario(seed, survey.as_ref());
        if let Some(outcome) = self.search(&scenario_of)? {
            println!("seed {}: {}", outcome.seed, outcome.finding);
            let (scenario, is_minimal) = self.shrink(&scenario_of(outcome.seed), &outcome);
            let Some(shrunk) = self.replay(&scenario, true)? else {
                let again = self.execute(&scenario_of(outcome.seed), &CHECK, None)?;
                return Err(Failure::nondeterministic(&outcome, &again, self.isolation.is_some()));
            };
            let name = format!("{}-{}.toml", scenario.name, &shrunk.hash[..6]);
            let file = save(&self.invocation.regressions, &name, &scenario.to_toml());
            let mut failure = self.explain(&scenario, &shrunk, file)?;
            if !is_minimal {
                failure.text += "\nnote:     shrinking ran out of time; some faults may not matter";
            }
            return Err(failure);
        }
        let is_vacuous =
            self.is_exercised.as_ref().is_some_and(|flag| !flag.load(Ordering::Relaxed));
        if is_vacuous && !self.invocation.seeds.is_empty() {
            let first = scenario_of(self.invocation.seeds.start);
            let events = self.explanation(&first, &self.execute(&first, &CHECK, None)?)?.evidence;
            return Err(Failure::other(format!(
                "no client ever reached `state` or `call`, so the invariants prove nothing. The first seed:\n\n{events}"
            )));
        }
        let Invocation { files, seeds, .. } = &self.invocation;
        let missed = self.situations.iter().find(|(_, it)| !it.load(Ordering::Relaxed));
        if let Some((name, _)) = missed.filter(|_| !seeds.is_empty()) {
            let text = format!(
                "none of the seeds {seeds:?} reaches the situation {name:?}; check its condition, or run more seeds"
            );
            return Err(Failure { invariant: Some(name.clone()), ..Failure::other(text) });
        }
        let Totals { client_errors, hash } = &*self.totals.lock().expect("no holder panics");
        println!("clean: seeds {seeds:?}; saved scenarios: {}; hash {hash:032x}", files.len());
        if let Some((error, count)) = client_errors.iter().max_by_key(|(_, count)| **count) {
            println!("most frequent client error ({count} times): {error}");
        }
        Ok(())
    }

    /// Finds out which windows the application reaches. The verdict of that run does not count.
    fn survey(&self) -> Result<Option<Survey>, Failure> {
        if !matches!(self.mode, Mode::Application) || self.invocation.seeds.is_empty() {
            return Ok(None);
        }
        let (survey, scenario) = self.deployed.survey();
        let flags = &self.executor.flags;
        let before = Vec::from_iter(flags.iter().map(|flag| flag.load(Ordering::Relaxed)));
        let survey = self.execute(&scenario, &Job::Survey(survey), None)?.survey;
        flags.iter().zip(before).for_each(|(flag, was)| flag.store(was, Ordering::Relaxed));
        Ok(survey)
    }

    fn scenario(&self, seed: u64, survey: Option<&Survey>) -> Script {
        let mut scenario = match self.mode {
            Mode::Application => {
                self.deployed.targeted(seed, survey.expect("it precedes the seeds"))
            }
            Mode::Members => self.deployed.swarm(seed, &self.knobs),
            Mode::Operator(plan) => self.deployed.episodes(seed, &self.knobs, plan),
        };
        scenario.duration += self.overtime;
        scenario
    }

    fn load(&self, file: &Path) -> Result<Script, String> {
        let scenario = Script::from_file(file).map_err(|error| error.to_string())?;
        self.executor
            .testbed
            .validate_script(&scenario)
            .map_err(|error| format!("{}: {error}", file.display()))?;
        for name in scenario.steps.iter().filter_map(|step| step.action.operation()?.what.client())
        {
            if !self.deployed.clients.contains(name) {
                let (file, clients) = (file.display(), &self.deployed.clients);
                return Err(format!(
                    "{file} names the client {name:?}, but the test has {clients:?}; edit or delete it"
                ));
            }
        }
        Ok(scenario)
    }

    /// The outcome of the lowest seed that fails.
    fn search(
        &self,
        scenario_of: &(impl Fn(u64) -> Script + Sync),
    ) -> Result<Option<Outcome>, Failure> {
        let seeds = &self.invocation.seeds;
        let (end, outcome) = (AtomicU64::new(seeds.end), Mutex::new(Ok(None)));
        pool::each(self.invocation.threads, |number| {
            let seed = seeds.start.saturating_add(number);
            if seed >= end.load(Ordering::Relaxed) {
                return false;
            }
            let result = self.replay(&scenario_of(seed), number % VERIFIED == 0);
            let mut outcome = outcome.lock().expect("no holder panics");
            if !matches!(result, Ok(None)) && seed < end.fetch_min(seed, Ordering::Relaxed) {
                *outcome = result;
            }
            true
        });
        outcome.into_inner().expect("no holder panics")
    }

    /// The outcome, if the scenario fails.
    fn replay(&self, scenario: &Script, verifies: bool) -> Result<Option<Outcome>, Failure> {
        Ok(Some(self.check(scenario, verifies)?).filter(|outcome| !outcome.fingerprint.is_empty()))
    }

    /// A failure always runs again, to tell it from nondeterminism. In a test of an
    /// application only that second run checks the engine.
    fn check(&self, scenario: &Script, verifies: bool) -> Result<Outcome, Failure> {
        let check = |checks| self.execute(scenario, &Job::Check { until: None, checks }, None);
        let first =
            if matches!(self.mode, Mode::Application) { Checks::Application } else { Checks::All };
        let mut outcome = check(first)?;
        self.totals.lock().expect("no holder panics").add(&outcome);
        if verifies || !outcome.fingerprint.is_empty() {
            let mut again = check(Checks::All)?;
            if first != Checks::All && again.fingerprint != outcome.fingerprint {
                // The engine has failed, unless the runs differ anyway.
                let third = check(Checks::All)?;
                if !third.fingerprint.is_empty() {
                    outcome = std::mem::replace(&mut again, third);
                }
            }
            if again.hash != outcome.hash {
                return Err(Failure::nondeterministic(&outcome, &again, self.isolation.is_some()));
            }
        }
        Ok(outcome)
    }

    /// Fails if the run is aborted.
    fn execute(
        &self,
        scenario: &Script,
        job: &Job,
        give_up: Option<Arc<AtomicBool>>,
    ) -> Result<Outcome, Failure> {
        let outcome = match &self.isolation {
            Some(isolation) => isolation.run(self.invocation.test.as_deref(), scenario, job),
            None => self.executor.run(scenario, job, give_up),
        };
        let outcome = outcome.map_err(|text| {
            Failure::other(format!(
                "{text}\nreplay:   {}",
                self.invocation.seed_command(scenario.seed)
            ))
        })?;
        for (flag, is_set) in self.executor.flags.iter().zip(&outcome.flags) {
            flag.fetch_or(*is_set, Ordering::Relaxed);
        }
        Ok(outcome)
    }

    /// Shrinks only the faults and the knobs. The cluster stays as the test defines it, and so does the calm end, without which a
    /// `finally` condition would fail even after the fix. Also returns whether it finished in time.
    fn shrink(&self, original: &Script, outcome: &Outcome) -> (Script, bool) {
        let until = outcome.violated_at.map(|at| at + self.deployed.empty.duration / 6);
        let job = Job::Check { until, checks: outcome.checks };
        let fails = |candidate: &Script, cancelled: &Arc<AtomicBool>| {
            let mut rest =
                Script { steps: original.steps.clone(), seed: original.seed, ..candidate.clone() };
            rest.deployment.knobs.clone_from(&original.deployment.knobs);
            rest == *original
                && start(candidate) == start(original)
                && (candidate.seed == original.seed || candidate.seed <= OTHER_SEEDS)
                && self.executor.testbed.validate_script(candidate).is_ok()
                && (self.execute(candidate, &job, Some(cancelled.clone())))
                    .is_ok_and(|it| it.fingerprint == outcome.fingerprint)
                && !cancelled.load(Ordering::Relaxed)
        };
        let shrunk = stopwatch::within(self.invocation.shrink_time, |interrupted| {
            let budget = Budget { time: Duration::MAX, jobs: self.invocation.threads, interrupted };
            shrink_script(original, &budget, &fails, &|_| {})
        });
        let story = format!(
            "Shrunk from seed {}. Commit this file: its test replays it first.",
            outcome.seed
        );
        let mut saved = Script { story, ..Script::from(&shrunk.scenario) };
        let job = Job::Check { until: None, checks: Checks::All };
        if let Ok(again) = self.execute(&saved, &job, None) {
            again.idle_faults.add_to(&mut saved.story);
        }
        (saved, shrunk.complete)
    }

    fn explanation(&self, scenario: &Script, outcome: &Outcome) -> Result<Explanation, Failure> {
        let explained = self.execute(scenario, &Job::Explain(outcome.focus.clone()), None)?;
        Ok(explained.explanation.expect("it was asked for"))
    }

    fn explain(
        &self,
        scenario: &Script,
        outcome: &Outcome,
        file: Result<PathBuf, String>,
    ) -> Result<Failure, Failure> {
        let Explanation { mut text, invariant, timeline, .. } =
            self.explanation(scenario, outcome)?;
        let timeline =
            save(&self.invocation.timelines, &format!("{}.html", scenario.name), &timeline);
        let show = |path: &Result<PathBuf, String>| {
            path.as_ref().map_or_else(Clone::clone, |it| it.display().to_string())
        };
        let _ = write!(
            text,
            "\nfaults:   {}\nscenario: {}\ntimeline: {}\nreplay:   {}",
            scenario.steps.len() - usize::from(start(scenario).is_some()),
            show(&file),
            show(&timeline),
            match &file {
                Ok(file) => self.invocation.replay_command(file),
                Err(_) => format!("save this as that file:\n{}", scenario.to_toml()),
            },
        );
        Ok(Failure { text, invariant, scenario: file.ok(), timeline: timeline.ok() })
    }
}

/// The step that makes the clients wait for a leader. It is no fault, and without it a trace begins with their errors.
fn start(scenario: &Script) -> Option<&Instruction> {
    scenario
        .steps
        .iter()
        .map(|step| &step.action)
        .find(|action| action.workload() == Some(&Workload::AwaitLeader {}))
}

fn save(directory: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = directory.join(name);
    let written = std::fs::create_dir_all(directory).and_then(|()| std::fs::write(&path, text));
    written.map_err(|error| format!("cannot write {}: {error}", path.display())).map(|()| path)
}

const CHECK: Job = Job::Check { until: None, checks: Checks::All };
/// One in this many passing seeds runs twice.
const VERIFIED: u64 = 16;
/// Faults that wait for a window depend little on the seed, so a candidate gets few others.
const OTHER_SEEDS: u64 = 2;
