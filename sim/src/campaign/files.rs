//! The results of a campaign over the seeds of scenario files. These types are the JSON of `fuzz FILE --json`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::seeds::{Ended, MergeError, Tally};
use crate::record::report::{Report, Verdict};
use crate::scenario::{Instruction, ScenarioError, Script, ScriptStep};

/// The version of the format. It shares its numbers with that of a [`Tally`], because `merge` reads both.
pub(crate) const SCHEMA: u64 = 3;

#[derive(Serialize, Deserialize)]
pub(crate) struct FileCampaign {
    pub(crate) schema: u64,
    pub(crate) files: Vec<FileTally>,
    pub(crate) skipped: Vec<Skipped>,
}

/// A file that cannot run on the campaign's log.
#[derive(Serialize, Deserialize)]
pub(crate) struct Skipped {
    pub(crate) file: String,
    pub(crate) reason: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FileTally {
    pub(crate) file: String,
    /// The name under which failures are saved. It is unique within the campaign.
    pub(crate) name: String,
    pub(crate) log: String,
    /// The scenario on that log, as TOML.
    scenario: String,
    may_miss: bool,
    pub(crate) steps: Vec<StepCount>,
    pub(crate) expectations: Vec<ExpectationCount>,
    pub(crate) tally: Tally,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StepCount {
    #[serde(skip)]
    position: Option<usize>,
    pub(crate) line: usize,
    pub(crate) text: String,
    /// The number of seeds in which the step took effect.
    pub(crate) effective: usize,
}

/// The results of an `[[expect]]`, or of a step's `answer`.
#[derive(Serialize, Deserialize)]
pub(crate) struct ExpectationCount {
    pub(crate) line: usize,
    pub(crate) text: String,
    /// The number of seeds that met it.
    pub(crate) met: usize,
    /// The seeds that missed it. The remaining seeds did not check it.
    pub(crate) missed: BTreeSet<u64>,
}

impl FileCampaign {
    /// The seeds and counts of all files together.
    pub(crate) fn total(&self) -> Tally {
        let mut total = Tally::default();
        self.files.iter().for_each(|file| total.absorb(file.tally.clone()));
        total
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.files.iter().map(FileTally::verdict).max().unwrap_or(Verdict::Vacuous)
    }

    /// Merges another shard into this one.
    pub(crate) fn merge(&mut self, other: Self) -> Result<(), MergeError> {
        let scenarios =
            |it: &Self| Vec::from_iter(it.files.iter().map(|file| file.scenario.clone()));
        if scenarios(self) != scenarios(&other) {
            return Err(MergeError::OtherCampaign(
                "its scenario files or its log differ".to_owned(),
            ));
        }
        for (own, other) in self.files.iter_mut().zip(other.files) {
            own.tally.merge(other.tally)?;
            for (own, other) in own.steps.iter_mut().zip(other.steps) {
                own.effective += other.effective;
            }
            for (own, other) in own.expectations.iter_mut().zip(other.expectations) {
                own.met += other.met;
                own.missed.extend(other.missed);
            }
        }
        Ok(())
    }
}

impl FileTally {
    pub(crate) fn new(file: String, script: &Script) -> Self {
        // A request to a numbered member is always sent.
        let may_be_idle = |step: &&ScriptStep| {
            !matches!(step.action, Instruction::Request { .. })
                || !step.variables.members.is_empty()
        };
        let has_answer = |step: &&ScriptStep| {
            matches!(step.action, Instruction::Request { expected: Some(_), .. })
        };
        let step = |it: &ScriptStep| StepCount {
            position: it.position,
            line: it.line,
            text: it.action_in_words(),
            effective: 0,
        };
        let answers =
            script.steps.iter().filter(has_answer).map(|it| (it.line, it.action_in_words()));
        let expects =
            script.expects.iter().map(|it| (it.line, format!("expect = {}", it.in_words())));
        let expectation =
            |(line, text)| ExpectationCount { line, text, met: 0, missed: BTreeSet::new() };
        Self {
            file,
            name: script.name.clone(),
            log: script.log_name.to_string(),
            scenario: script.to_toml(),
            may_miss: script.may_miss,
            steps: script.steps.iter().filter(may_be_idle).map(step).collect(),
            expectations: answers.chain(expects).map(expectation).collect(),
            tally: Tally::default(),
        }
    }

    pub(crate) fn script(&self) -> Result<Script, ScenarioError> {
        Script::from_toml(format!("{}.toml", self.name), &self.scenario)
    }

    /// Counts what became of the steps and expectations in one run.
    pub(crate) fn count(&mut self, report: &Report) {
        let fulfilment = &report.trace.fulfilment;
        for step in &mut self.steps {
            step.effective +=
                usize::from(step.position.is_some_and(|it| fulfilment.effective.contains(&it)));
        }
        for expectation in &mut self.expectations {
            if fulfilment.missed.iter().any(|miss| miss.line == expectation.line) {
                expectation.missed.insert(report.seed);
            } else if fulfilment.met.contains(&expectation.line) {
                expectation.met += 1;
            }
        }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        // The seeds that were not run here may give a step its effect.
        let is_whole = self.tally.campaign.of == 1 && self.tally.ended == Ended::Done;
        let has_idle_step = !self.may_miss && self.steps.iter().any(|step| step.effective == 0);
        let is_vacuous = is_whole && (has_idle_step || self.tally.seeds.is_empty());
        self.tally.worst().max(if is_vacuous { Verdict::Vacuous } else { Verdict::Clean })
    }
}
