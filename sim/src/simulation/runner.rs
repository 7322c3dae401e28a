//! Replays saved failures, searches seeds, and shrinks and saves what fails.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::failure::Failure;
use super::invocation::Invocation;
use crate::campaign::shrink::{Budget, shrink_script};
use crate::campaign::{fingerprint, pool};
use crate::generate::{add_member_changes, add_stress, for_application};
use crate::host::{Options, Testbed};
use crate::record::events::Detail;
use crate::record::evidence::evidence;
use crate::record::picture::picture;
use crate::record::report::{Report, Verdict};
use crate::scenario::operation::Workload;
use crate::scenario::{Instruction, Script};
use crate::stopwatch;

pub(super) struct Runner {
    pub(super) testbed: Testbed,
    pub(super) clients: Vec<String>,
    /// Whether the members run a server program.
    pub(super) has_servers: bool,
    pub(super) knobs: Vec<lessor::knobs::Knob>,
    /// The cluster's shape, without faults.
    pub(super) empty: Script,
    /// Added to its duration once the faults are drawn.
    pub(super) overtime: Duration,
    pub(super) invocation: Invocation,
    /// Set once a client uses the state, if there are invariants.
    pub(super) is_exercised: Option<Arc<AtomicBool>>,
    /// Each is set once a run reaches it.
    pub(super) situations: Vec<(String, Arc<AtomicBool>)>,
    pub(super) totals: Mutex<Totals>,
}

/// Over all runs, in whatever order they finish.
#[derive(Default)]
pub(super) struct Totals {
    client_errors: BTreeMap<String, u64>,
    /// The sum of the trace hashes.
    hash: u128,
}

impl Totals {
    fn add(&mut self, report: &Report) {
        for (_, error) in
            report.trace.lines().iter().filter_map(|line| line.words.split_once(": fails: "))
        {
            *self.client_errors.entry(error.to_owned()).or_default() += 1;
        }
        let hash = u128::from_str_radix(&report.trace.hash(), 16).expect("it is hexadecimal");
        self.hash = self.hash.wrapping_add(hash);
    }
}

impl Runner {
    pub(super) fn run(&self) -> Result<(), Failure> {
        for file in &self.invocation.files {
            let scenario = self.load(file).map_err(Failure::other)?;
            if let Some(report) = self.replay(&scenario, true)? {
                return Err(self.explain(&scenario, &report, Ok(file.clone())));
            }
        }
        if let Some(report) = self.search()? {
            println!("seed {}: {}", report.seed, report.findings().next().unwrap_or_default());
            let (scenario, is_minimal) = self.shrink(&report);
            let Some(shrunk) = self.replay(&scenario, true)? else {
                return Err(Failure::nondeterministic(
                    &report,
                    &self.testbed.replay_script(&self.scenario(report.seed)),
                ));
            };
            let name = format!("{}-{}.toml", scenario.name, &shrunk.trace.hash()[..6]);
            let file = save(&self.invocation.regressions, &name, &scenario.to_toml());
            let mut failure = self.explain(&scenario, &shrunk, file);
            if !is_minimal {
                failure.text += "\nnote:     shrinking ran out of time; some faults may not matter";
            }
            return Err(failure);
        }
        let is_vacuous =
            self.is_exercised.as_ref().is_some_and(|flag| !flag.load(Ordering::Relaxed));
        if is_vacuous && !self.invocation.seeds.is_empty() {
            let first = self.testbed.replay_script(&self.scenario(self.invocation.seeds.start));
            let events = evidence(&first, "", "");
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

    fn scenario(&self, seed: u64) -> Script {
        let mut scenario = for_application(&self.empty, seed, &self.clients, self.has_servers);
        if !self.knobs.is_empty() {
            if self.has_servers {
                add_member_changes(&mut scenario);
            }
            add_stress(&mut scenario, &self.knobs);
        }
        scenario.duration += self.overtime;
        scenario
    }

    fn load(&self, file: &Path) -> Result<Script, String> {
        let scenario = Script::from_file(file).map_err(|error| error.to_string())?;
        self.testbed
            .validate_script(&scenario)
            .map_err(|error| format!("{}: {error}", file.display()))?;
        for name in scenario.steps.iter().filter_map(|step| step.action.operation()?.what.client())
        {
            if !self.clients.contains(name) {
                let (file, clients) = (file.display(), &self.clients);
                return Err(format!(
                    "{file} names the client {name:?}, but the test has {clients:?}; edit or delete it"
                ));
            }
        }
        Ok(scenario)
    }

    /// The report of the lowest seed that fails.
    fn search(&self) -> Result<Option<Report>, Failure> {
        let seeds = &self.invocation.seeds;
        let (end, outcome) = (AtomicU64::new(seeds.end), Mutex::new(Ok(None)));
        pool::each(self.invocation.threads, |number| {
            let seed = seeds.start.saturating_add(number);
            if seed >= end.load(Ordering::Relaxed) {
                return false;
            }
            let result = self.replay(&self.scenario(seed), number % VERIFIED == 0);
            let mut outcome = outcome.lock().expect("no holder panics");
            if !matches!(result, Ok(None)) && seed < end.fetch_min(seed, Ordering::Relaxed) {
                *outcome = result;
            }
            true
        });
        outcome.into_inner().expect("no holder panics")
    }

    /// The report, if the scenario fails. A failure is always run twice, to tell it from nondeterminism.
    fn replay(&self, scenario: &Script, verifies: bool) -> Result<Option<Report>, Failure> {
        let run = || self.testbed.replay_for_verdict(scenario, &Options::default());
        let report = run();
        self.totals.lock().expect("no holder panics").add(&report);
        let fails = !fingerprint(&report).is_empty();
        if fails || verifies {
            let again = run();
            if again.trace.hash() != report.trace.hash() {
                return Err(Failure::nondeterministic(&report, &again));
            }
        }
        Ok(fails.then_some(report))
    }

    /// Shrinks only the faults and the knobs. The cluster stays as the test defines it, and so does the calm end, without which a
    /// `finally` condition would fail even after the fix. Also returns whether it finished in time.
    fn shrink(&self, report: &Report) -> (Script, bool) {
        let (original, goal) = (self.scenario(report.seed), fingerprint(report));
        let until = (report.verdict() == Verdict::Safety)
            .then(|| report.failed_at() + self.empty.duration / 6);
        let fails = |candidate: &Script, cancelled: &Arc<AtomicBool>| {
            let options = Options { give_up: Some(cancelled.clone()), until, ..Options::default() };
            let mut rest =
                Script { steps: original.steps.clone(), seed: original.seed, ..candidate.clone() };
            rest.deployment.knobs.clone_from(&original.deployment.knobs);
            rest == original
                && start(candidate) == start(&original)
                && (candidate.seed == original.seed || candidate.seed <= OTHER_SEEDS)
                && self.testbed.validate_script(candidate).is_ok()
                && fingerprint(&self.testbed.replay_for_verdict(candidate, &options)) == goal
                && !cancelled.load(Ordering::Relaxed)
        };
        let shrunk = stopwatch::within(self.invocation.shrink_time, |interrupted| {
            let budget = Budget { time: Duration::MAX, jobs: self.invocation.threads, interrupted };
            shrink_script(&original, &budget, &fails, &|_| {})
        });
        let story = format!(
            "Shrunk from seed {}. Commit this file: its test replays it first.",
            report.seed
        );
        (Script { story, ..Script::from(&shrunk.scenario) }, shrunk.complete)
    }

    fn explain(
        &self,
        scenario: &Script,
        report: &Report,
        file: Result<PathBuf, String>,
    ) -> Failure {
        // This replay also shows the changes of the state.
        let options = Options { events: Some(Detail::of(report, &[])), ..Options::default() };
        let detailed = self.testbed.replay_with(&scenario.into(), &options);
        let page = picture(detailed.events.as_ref().expect("they were asked for"));
        let timeline = save(&self.invocation.timelines, &format!("{}.html", scenario.name), &page);
        let show = |path: &Result<PathBuf, String>| {
            path.as_ref().map_or_else(Clone::clone, |it| it.display().to_string())
        };
        let mut failure = Failure::of(&detailed);
        let _ = write!(
            failure.text,
            "\nfaults:   {}\nscenario: {}\ntimeline: {}\nreplay:   {}",
            scenario.steps.len() - usize::from(start(scenario).is_some()),
            show(&file),
            show(&timeline),
            match &file {
                Ok(file) => self.invocation.replay_command(file),
                Err(_) => format!("save this as that file:\n{}", scenario.to_toml()),
            },
        );
        Failure { scenario: file.ok(), timeline: timeline.ok(), ..failure }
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

/// One in this many passing seeds runs twice.
const VERIFIED: u64 = 16;
/// Faults that wait for a window depend little on the seed, so a candidate gets few others.
const OTHER_SEEDS: u64 = 2;
