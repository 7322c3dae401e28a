//! The results of a campaign over the seeds of scenario files. These types are the JSON of `fuzz FILE --json`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::answers::{Answer, RangeValues, Samples};
use super::seeds::{Ended, MergeError, Tally};
use crate::host::HostError;
use crate::record::report::{Report, Verdict};
use crate::scenario::ranges::Range;
use crate::scenario::{Instruction, PartName, Script, ScriptExpect, ScriptStep};

/// The version of the format. It shares its numbers with that of a [`Tally`], because `merge` reads both.
pub(crate) const SCHEMA: u64 = 5;
/// The first version, which lacks the fields that have a default.
pub(crate) const FIRST_SCHEMA: u64 = 3;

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
    /// The scenario as TOML. With ranges, it still names its own log.
    scenario: String,
    may_miss: bool,
    /// The note that `min_ttl` raises a TTL of the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) raised_ttl: Option<String>,
    /// Says which clients were simulated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clients: Option<String>,
    pub(crate) steps: Vec<StepCount>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ranges: Vec<RangeValues>,
    pub(crate) expectations: Vec<Answer>,
    pub(crate) tally: Tally,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StepCount {
    pub(crate) line: usize,
    pub(crate) text: String,
    /// The number of seeds in which the step took effect.
    pub(crate) effective: usize,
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
        let scenarios = |it: &Self| {
            Vec::from_iter(it.files.iter().map(|file| (file.scenario.clone(), file.log.clone())))
        };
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
                own.merge(other);
            }
            for (own, other) in own.ranges.iter_mut().zip(other.ranges) {
                own.ms_by_seed.extend(other.ms_by_seed);
            }
            own.summarise();
        }
        Ok(())
    }
}

impl FileTally {
    pub(crate) fn new(file: String, script: &Script) -> Self {
        let write = script.step_writer();
        let step = |it: &ScriptStep| StepCount { line: it.line, text: write(it), effective: 0 };
        let answers = script.steps.iter().filter(|it| it.answer_id().is_some());
        let answers = answers.map(|it| (it.line, write(it)));
        let expects = script
            .expects
            .iter()
            .map(|it| (it.line, format!("expect = {}", script.write_expectation(it))));
        let expectation = |(line, text)| Answer { line, text, ..Answer::default() };
        let range = |it: &Range| RangeValues {
            text: it.label.clone(),
            key: Some(it.key.clone()),
            ends_ms: Some([it.least, it.most].map(millis)),
            ms_by_seed: Samples::new(),
        };
        Self {
            file,
            name: script.name.clone(),
            log: script.log_name.to_string(),
            scenario: script.to_toml(),
            may_miss: script.may_miss,
            raised_ttl: script.describe_raised_ttl(),
            clients: script.describe_clients(),
            steps: fallible_steps(script).map(step).collect(),
            ranges: script.ranges().iter().map(range).collect(),
            expectations: answers.chain(expects).map(expectation).collect(),
            tally: Tally::default(),
        }
    }

    pub(crate) fn script(&self) -> Result<Script, HostError> {
        let log =
            PartName::new(&self.log).ok_or_else(|| format!("there is no log {:?}", self.log))?;
        Ok(Script::from_toml(format!("{}.toml", self.name), &self.scenario)?.moved_to(&log)?)
    }

    /// Counts what became of the steps and expectations in one run of the file's script.
    pub(crate) fn count(&mut self, script: &Script, report: &Report) {
        let seed = report.seed;
        let fulfilment = &report.trace.fulfilment;
        for (count, step) in self.steps.iter_mut().zip(fallible_steps(script)) {
            count.effective += usize::from(fulfilment.had_effect(step));
        }
        for (range, drawn) in self.ranges.iter_mut().zip(script.draws(seed)) {
            range.ms_by_seed.insert(seed, millis(drawn));
        }
        let answers = script.steps.iter().filter_map(ScriptStep::answer_id);
        let ids = answers.chain(script.expects.iter().map(ScriptExpect::id));
        for (answer, id) in self.expectations.iter_mut().zip(ids) {
            if let Some(caveat) = fulfilment.met.get(&id) {
                answer.met += 1;
                caveat.iter().for_each(|it| *answer.caveats.entry(it.clone()).or_default() += 1);
            } else if fulfilment.missed.iter().any(|miss| miss.id == id) {
                answer.missed.insert(seed);
            } else {
                answer.unchecked.insert(seed);
            }
            for (group, share) in fulfilment.lapses.get(&id).into_iter().flatten() {
                answer.lapses.entry(group.clone()).or_default().insert(seed, *share);
            }
            if let Some(delay) = fulfilment.delays.get(&id) {
                let step = fallible_steps(script).position(|it| it.position == Some(delay.step));
                answer
                    .add_delays(step.expect("every fault is listed"), [(seed, millis(delay.time))]);
            }
        }
    }

    /// Derives the figures from the seeds that were counted.
    pub(crate) fn summarise(&mut self) {
        self.expectations.iter_mut().for_each(|answer| answer.summarise(&self.ranges));
    }

    pub(crate) fn verdict(&self) -> Verdict {
        // The seeds that were not run here may give a step its effect.
        let is_whole = self.tally.campaign.of == 1 && self.tally.ended == Ended::Done;
        let has_gap = self.steps.iter().any(|step| step.effective == 0)
            || self.expectations.iter().any(|it| it.met == 0 && it.missed.is_empty());
        let is_vacuous = is_whole && (has_gap && !self.may_miss || self.tally.seeds.is_empty());
        self.tally.worst().max(if is_vacuous { Verdict::Vacuous } else { Verdict::Clean })
    }
}

/// The steps that can fail to take effect. A request to a numbered member is always sent.
fn fallible_steps(script: &Script) -> impl Iterator<Item = &ScriptStep> {
    script.steps.iter().filter(|step| {
        !matches!(step.action, Instruction::Request { .. }) || !step.variables.members.is_empty()
    })
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
