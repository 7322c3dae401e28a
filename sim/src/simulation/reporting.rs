//! Shrinks, saves and explains failures.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::failure::Failure;
use super::job::{Explanation, Job, Outcome};
use super::runner::{CHECK, Mode, Runner, warn};
use crate::campaign::shrink::{Budget, shrink_script};
use crate::generate::kind_of;
use crate::record::fulfilment::Status;
use crate::scenario::operation::Workload;
use crate::scenario::{Instruction, Script};
use crate::stopwatch;
use crate::world::Warning;

/// The number of other seeds that a shrink candidate is tried with. Few are needed, since faults that wait for a window
/// depend little on the seed.
const OTHER_SEEDS: u64 = 2;

impl Runner {
    pub(super) fn report_seed(&self, outcome: &Outcome) -> Result<Failure, Failure> {
        let original = self.scenario(outcome.seed);
        let until = outcome.violated_at.map(|at| at + self.deployed.empty.duration / 6);
        let job = Job::Check { until, checks: outcome.checks };
        let (mut scenario, is_minimal) =
            self.shrink(&original, &job, &|it| it.fingerprint == outcome.fingerprint);
        let mut shrunk = self.check(&scenario, true)?;
        if !shrunk.has_failed() {
            // A program that hashes addresses may fail only in a run of the full length.
            scenario = Script { story: scenario.story, ..original };
            shrunk = self.check(&scenario, true)?;
        }
        if !shrunk.has_failed() {
            return Err(Failure::nondeterministic(outcome, &shrunk, self.is_isolated));
        }
        let mut failure = self.explain(&scenario, &shrunk, self.save(&scenario, &shrunk), None)?;
        if !is_minimal {
            failure.text += "\nnote:     shrinking ran out of time; some faults may not matter";
        }
        Ok(failure)
    }

    /// The failure of a saved scenario, with its fingerprint or its kind of warning.
    pub(super) fn report_file(
        &self,
        scenario: &Script,
        outcome: &Outcome,
        file: &Path,
    ) -> Result<Option<(String, Failure)>, Failure> {
        if outcome.has_failed() {
            return Ok(Some((
                outcome.fingerprint.clone(),
                self.explain(scenario, outcome, Ok(file.to_owned()), None)?,
            )));
        }
        if outcome.is_vacuous {
            let text = format!("vacuous: {}: {}", file.display(), outcome.finding);
            // A file without expectations claims nothing, and a fix may well have made its fault idle.
            if !scenario.expects.is_empty() {
                return Ok(Some(("vacuous".to_owned(), Failure::other(text))));
            }
            warn(&text);
        }
        for (_, checked) in &outcome.results.expectations {
            if let Status::Skipped { why } = &checked.status {
                warn(&format!("{}: an expectation shows nothing, since {why}", file.display()));
            }
        }
        for warning in &self.lasting(scenario, &outcome.summary.warnings)? {
            if self.denies(warning) {
                return Ok(Some((
                    warning.kind.clone(),
                    self.explain(scenario, outcome, Ok(file.to_owned()), Some(warning))?,
                )));
            }
            self.print_warning(&file.display().to_string(), warning, None);
        }
        if let Some(warning) = outcome.idle_faults.warning(&scenario.story) {
            warn(&format!("{}: {warning}", file.display()));
        }
        Ok(None)
    }

    /// For an application, shrinks only the faults and the knobs. The cluster stays as the test defines it, and so
    /// does the fault-free end of the run, without which a `finally` condition would fail even after the fix. Also returns
    /// whether shrinking finished in time.
    pub(super) fn shrink(
        &self,
        original: &Script,
        job: &Job,
        is_same: &(dyn Fn(&Outcome) -> bool + Sync),
    ) -> (Script, bool) {
        if self.question.is_some() {
            return (original.clone(), true);
        }
        let fails = |candidate: &Script, cancelled: &Arc<AtomicBool>| {
            let mut rest =
                Script { steps: original.steps.clone(), seed: original.seed, ..candidate.clone() };
            rest.deployment.knobs.clone_from(&original.deployment.knobs);
            let has_same_parts =
                (&candidate.host, &candidate.store) == (&original.host, &original.store);
            (rest == *original || matches!(self.mode, Mode::Testbed) && has_same_parts)
                && start(candidate) == start(original)
                && (candidate.seed == original.seed || candidate.seed <= OTHER_SEEDS)
                && self.executor.testbed.validate(candidate).is_ok()
                && (self.execute(candidate, job, Some(cancelled.clone())))
                    .is_ok_and(|it| is_same(&it))
                && !cancelled.load(Ordering::Relaxed)
        };
        let shrunk = stopwatch::within(self.invocation.shrink_time, |interrupted| {
            let budget = Budget { time: Duration::MAX, jobs: self.invocation.threads, interrupted };
            shrink_script(original, &budget, &fails, &|_| {})
        });
        let story = format!(
            "Shrunk from seed {}. Commit this file: its test replays it first.",
            original.seed
        );
        let mut saved = Script { story, ..shrunk.scenario };
        if let Ok(again) = self.execute(&saved, &CHECK, None) {
            again.idle_faults.add_to(&mut saved.story);
        }
        (saved, shrunk.complete)
    }

    pub(super) fn save(&self, scenario: &Script, outcome: &Outcome) -> Result<PathBuf, String> {
        let name = format!("{}-{}.toml", scenario.name, &outcome.hash[..6]);
        save(&self.invocation.regressions, &name, &scenario.to_toml())
    }

    pub(super) fn explanation(
        &self,
        scenario: &Script,
        outcome: &Outcome,
    ) -> Result<Explanation, Failure> {
        let explained = self.execute(scenario, &Job::Explain(outcome.focus.clone()), None)?;
        Ok(explained.explanation.expect("it was asked for"))
    }

    /// Explains a warning, or else the outcome's failure.
    pub(super) fn explain(
        &self,
        scenario: &Script,
        outcome: &Outcome,
        file: Result<PathBuf, String>,
        warning: Option<&Warning>,
    ) -> Result<Failure, Failure> {
        let Explanation { findings, details, mut invariant, timeline, .. } =
            self.explanation(scenario, outcome)?;
        let mut text = findings.join("\n") + &details;
        if let Some(warning) = warning {
            text.insert_str(0, &warning.to_string());
            invariant = Some(warning.kind.clone());
        } else if findings.is_empty() {
            // The replay for the timeline did not fail, which can happen if the program hashes addresses.
            text.insert_str(0, &outcome.finding);
        }
        if outcome.is_stuck && matches!(self.mode, Mode::Application) {
            text += &self.hints(scenario, outcome)?;
        }
        let timeline =
            save(&self.invocation.timelines, &format!("{}.html", scenario.name), &timeline);
        let show = |path: &Result<PathBuf, String>| {
            path.as_ref().map_or_else(Clone::clone, |it| it.display().to_string())
        };
        let _ = write!(
            text,
            "\nfaults:   {}{}\nscenario: {}\ntimeline: {}\nreplay:   {}",
            scenario.steps.len() - usize::from(start(scenario).is_some()),
            self.list_kinds(scenario),
            show(&file),
            show(&timeline),
            match &file {
                Ok(file) => self.invocation.replay_commands(file),
                Err(_) => format!("save this as that file:\n{}", scenario.to_toml()),
            },
        );
        Ok(Failure {
            text,
            invariant,
            scenario: file.ok(),
            timeline: timeline.ok(),
            others: Vec::new(),
        })
    }

    /// A line that lists the kinds of the scenario's faults, by the names that `leave_out` takes.
    fn list_kinds(&self, scenario: &Script) -> String {
        let known = self.deployed.kinds();
        let kinds = scenario.steps.iter().filter_map(|step| kind_of(&step.action));
        let kinds = Vec::from_iter(BTreeSet::from_iter(kinds.filter(|kind| known.contains(kind))));
        if kinds.is_empty() || !matches!(self.mode, Mode::Application) {
            return String::new();
        }
        format!("\nkinds:    {}", kinds.join(", "))
    }
}

/// The step that makes the clients wait for a leader. It is not a fault, and without it a trace begins with client
/// errors.
fn start(scenario: &Script) -> Option<&Instruction> {
    scenario
        .steps
        .iter()
        .map(|step| &step.action)
        .find(|action| action.workload() == Some(&Workload::AwaitLeader {}))
}

fn save(directory: &Path, name: &str, text: &str) -> Result<PathBuf, String> {
    let path = directory.join(name);
    let written = crate::model::file::add(&path, text.as_bytes());
    written.map_err(|error| format!("cannot write {}: {error}", path.display()))
}
