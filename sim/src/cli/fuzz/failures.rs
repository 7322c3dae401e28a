//! Saves and describes the failures of a campaign.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use lessor_spec::harness::shell::quote_path;

use crate::campaign::EXPECTATION;
use crate::campaign::seeds::{Outcome, Tally, scenario_of};
use crate::cli::Tool;
use crate::cli::output::{Heading, count, next_steps, print_error, to_paste};
use crate::host::Job;
use crate::model::file;
use crate::record::evidence::Evidence;
use crate::record::picture::timeline;
use crate::record::report::{Report, Verdict};
use crate::scenario::Script;

pub(crate) struct Failures<'a> {
    pub(super) tool: &'a Tool,
    /// The scenario that each seed runs, unless the seeds generate theirs.
    pub(super) file: Option<&'a Script>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of failures, by fingerprint.
    counts: BTreeMap<String, usize>,
    /// The mutated scenarios that have failed, by seed.
    mutated: BTreeMap<u64, Script>,
    /// The seeds that this campaign has saved. An existing directory may be that of another campaign.
    saved: BTreeSet<u64>,
}

impl<'a> Failures<'a> {
    pub(crate) fn new(tool: &'a Tool, file: Option<&'a Script>) -> Self {
        Self { tool, file, state: Mutex::default() }
    }

    /// Saves the first few failures of each kind, and returns a message for the very first.
    pub(super) fn add(&self, outcome: &Outcome, scenario: &Script) -> Option<String> {
        let Outcome { seed, fingerprint, .. } = outcome;
        if fingerprint.is_empty() {
            return None;
        }
        let mut state = self.state();
        state.mutated.extend(outcome.guided.then(|| (*seed, scenario.clone())));
        let number =
            *state.counts.entry(fingerprint.clone()).and_modify(|it| *it += 1).or_insert(1);
        drop(state);
        if number <= kept(fingerprint) {
            self.save(outcome);
        }
        (number == 1).then(|| {
            let file = self.file.map(|file| format!("{}, ", file.name)).unwrap_or_default();
            // A missed expectation is an answer, which the summary gives.
            if fingerprint == EXPECTATION {
                return format!("{file}seed {seed}: missed, and saved in {}", self.directory(outcome).display());
            }
            format!(
                "{}: {file}seed {seed}: {}\n  reproduce with: {} replay {}\n  saved in: {}\n  timeline: {}",
                Heading::new(self.tool, verdict_of(outcome), [fingerprint]).word,
                outcome.findings.first().unwrap_or(fingerprint),
                self.tool.called.command,
                self.argument(outcome),
                self.directory(outcome).display(),
                self.directory(outcome).join(TIMELINE).display(),
            )
        })
    }

    /// Saves the failures that a summary or a page refers to.
    pub(super) fn save_shortest(&self, tally: &Tally) {
        for (fingerprint, outcomes) in tally.failures() {
            outcomes.into_iter().take(kept(fingerprint)).for_each(|outcome| self.save(outcome));
        }
    }

    /// Saves what is needed to inspect a failure, and to replay it after the generator has changed.
    pub(super) fn save(&self, outcome: &Outcome) {
        if self.state().saved.insert(outcome.seed) {
            let scenario = &self.scenario(outcome.seed);
            let run = |job| self.tool.testbed.run(scenario, job);
            let first = run(Job::Plain);
            keep(
                self.tool,
                &self.path(outcome),
                scenario,
                &run(Job::Focus(&first)),
                &run(Job::Explain(&first)),
            );
        }
    }

    /// The directory in which a failure is saved.
    pub(super) fn directory(&self, outcome: &Outcome) -> PathBuf {
        self.path(outcome).parent().expect("it names a file").to_owned()
    }

    /// The argument that replays an outcome: its seed if that generates the scenario, or else its saved file.
    pub(super) fn argument(&self, outcome: &Outcome) -> String {
        if self.is_generated(outcome) {
            self.tool.called.seed(outcome.seed)
        } else {
            self.saved_file(outcome)
        }
    }

    /// Describes each kind of failure by its shortest run, with the evidence and the next commands.
    pub(super) fn describe(&self, tally: &Tally) -> String {
        let Self { tool, .. } = self;
        let mut text = String::new();
        for (fingerprint, outcomes) in tally.failures() {
            let first = outcomes[0];
            let seeds = BTreeSet::from_iter(outcomes.iter().map(|it| it.seed));
            let seeds = Vec::from_iter(seeds.iter().take(8).map(u64::to_string)).join(", ");
            let more = if outcomes.len() > 8 { ", …" } else { "" };
            let all = count(outcomes.len(), "seed", "seeds");
            let headline = match fingerprint {
                EXPECTATION => MISSED.to_owned(),
                _ => tool.headline(verdict_of(first), fingerprint),
            };
            let _ = match outcomes.len() {
                1 => writeln!(text, "{headline} in {all} ({seeds}):"),
                _ => writeln!(
                    text,
                    "{headline} in {all} ({seeds}{more}); the shortest run is that of seed {}:",
                    first.seed
                ),
            };
            text += &self.explain(first);
            let timeline = self.directory(first).join(TIMELINE);
            let _ =
                writeln!(text, "  # timeline: {}\n{}", timeline.display(), self.commands(first));
        }
        text
    }

    /// The commands that replay, shrink and explain a failure.
    pub(super) fn commands(&self, outcome: &Outcome) -> String {
        let command = &self.tool.called.command;
        let name = self.argument(outcome);
        let saved = self.saved_file(outcome);
        let mut text = to_paste("reproduce it", &format!("{command} replay {name}"));
        if self.tool.verbose && self.is_generated(outcome) {
            let again = format!("{command} replay {saved}");
            text += &to_paste("the same, if the generator has changed", &again);
        }
        text + &next_steps(self.tool, &outcome.fingerprint, &name, &saved)
    }

    /// A run's findings, and their evidence. That of a missed expectation is only an excerpt.
    pub(super) fn explain(&self, outcome: &Outcome) -> String {
        let scenario = &self.scenario(outcome.seed);
        let run = |job| self.tool.testbed.run(scenario, job);
        let first = run(Job::Plain);
        let explained = run(Job::Explain(&first));
        let is_brief = outcome.fingerprint == EXPECTATION && !self.tool.verbose;
        let evidence = Evidence::of(&explained);
        let findings =
            String::from_iter(outcome.findings.iter().take(5).map(|it| format!("  {it}\n")));
        findings + &if is_brief { evidence.excerpt() } else { evidence }.to_text("  | ")
    }

    fn is_generated(&self, outcome: &Outcome) -> bool {
        !outcome.guided && self.file.is_none()
    }

    fn saved_file(&self, outcome: &Outcome) -> String {
        quote_path(self.path(outcome))
    }

    /// The saved scenario. That of a file has a name of its own, because `shrink` names its result after it.
    fn path(&self, outcome: &Outcome) -> PathBuf {
        let name =
            self.file.map(|file| format!("{}-{}-{}.toml", file.name, file.log_name, outcome.seed));
        let mut directory = PathBuf::from(FAILURES);
        directory.extend(self.file.map(|file| format!("{}-on-{}", file.name, file.log_name)));
        directory.extend([&outcome.fingerprint, &format!("seed-{}", outcome.seed)]);
        place(&directory, name.as_deref().unwrap_or(SCENARIO), &self.scenario(outcome.seed))
    }

    fn scenario(&self, seed: u64) -> Script {
        let mutated = self.state().mutated.get(&seed).cloned();
        mutated.unwrap_or_else(|| scenario_of(&self.tool.testbed, self.file, seed))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How many of the first failures with this fingerprint are saved, and how many of the shortest.
pub(super) fn kept(fingerprint: &str) -> usize {
    if fingerprint == EXPECTATION { 1 } else { KEPT }
}

fn verdict_of(outcome: &Outcome) -> Verdict {
    Verdict::of_word(&outcome.verdict).unwrap_or(Verdict::Testbed)
}

/// The path of a failed run's scenario. The directory gets a number if it has another scenario of that name.
pub(crate) fn place(directory: &Path, name: &str, scenario: &Script) -> PathBuf {
    let path = |suffix: &str| Path::new(&format!("{}{suffix}", directory.display())).join(name);
    file::first_free(path, scenario.to_toml().as_bytes())
}

/// Writes a failed run's scenario to `path`, and beside it the trace of `report` and the timeline of `explained`.
/// Returns whether that succeeded.
pub(crate) fn keep(
    tool: &Tool,
    path: &Path,
    scenario: &Script,
    report: &Report,
    explained: &Report,
) -> bool {
    let directory = path.parent().expect("it names a file");
    let files = [
        (path.to_owned(), scenario.to_toml()),
        (directory.join("trace.txt"), report.trace.to_string()),
        (directory.join(TIMELINE), timeline(explained, &[tool.replay_field(&quote_path(path))])),
    ];
    let written = files.iter().try_for_each(|(path, text)| file::replace(path, text.as_bytes()));
    if let Err(error) = &written {
        print_error(&format!("{}: cannot save the failure: {error}", directory.display()));
    }
    written.is_ok()
}

/// Names the failures that are only missed expectations.
pub(super) const MISSED: &str = "an expectation was missed";
/// The number of seeds saved per fingerprint.
const KEPT: usize = 4;
pub(super) const FAILURES: &str = "target/sim/failures";
/// The file name of a saved failure's scenario.
pub(crate) const SCENARIO: &str = "scenario.toml";
/// The file name of a saved failure's timeline.
pub(crate) const TIMELINE: &str = "timeline.html";
