//! What the seeds of one file say about its steps and expectations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::answers::{Answer, RangeValues, Samples};
use crate::record::fulfilment::RunResults;
use crate::scenario::ranges::Range;
use crate::scenario::{Script, ScriptExpect, ScriptStep};

/// `T` is what the caller counts besides.
#[derive(Serialize, Deserialize)]
pub(crate) struct FileResults<T> {
    pub(crate) file: String,
    /// The name under which failures are saved. It is unique within the campaign.
    pub(crate) name: String,
    pub(crate) log: String,
    /// The scenario as TOML. With ranges, it still names its own log.
    pub(super) scenario: String,
    may_miss: bool,
    /// The note that `min_ttl` raises a TTL of the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) raised_ttl: Option<String>,
    /// What else differs from what the file seems to say.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
    /// Says which clients were simulated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clients: Option<String>,
    pub(crate) steps: Vec<StepCount>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ranges: Vec<RangeValues>,
    pub(crate) expectations: Vec<Answer>,
    pub(crate) tally: T,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StepCount {
    pub(crate) line: usize,
    pub(crate) text: String,
    /// The number of seeds in which the step took effect.
    pub(crate) effective: usize,
    /// Why it had none in the others.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) reasons: BTreeSet<String>,
}

impl<T: Default> FileResults<T> {
    pub(crate) fn new(file: String, script: &Script, notes: Vec<String>) -> Self {
        let write = script.step_writer();
        let step = |it: &ScriptStep| StepCount {
            line: it.line,
            text: write(it, false),
            effective: 0,
            reasons: BTreeSet::new(),
        };
        let answers = script.first_rounds().filter(|it| it.answer_id().is_some());
        let answers = answers.map(|it| (it.line, write(it, false)));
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
            notes,
            clients: script.describe_clients(),
            steps: fallible_steps(script).map(step).collect(),
            ranges: script.ranges().iter().map(range).collect(),
            expectations: answers.chain(expects).map(expectation).collect(),
            tally: T::default(),
        }
    }

    /// Counts what became of the steps and expectations in one run of the file's script.
    pub(crate) fn count(&mut self, script: &Script, seed: u64, run: &RunResults) {
        let positions = Vec::from_iter(fallible_steps(script).filter_map(|step| step.position));
        for (count, position) in self.steps.iter_mut().zip(&positions) {
            count.effective += usize::from(run.effective.contains(position));
            count.reasons.extend(run.reasons.get(position).cloned());
        }
        for (range, drawn) in self.ranges.iter_mut().zip(script.draws(seed)) {
            range.ms_by_seed.insert(seed, millis(drawn));
        }
        let answers = script.first_rounds().filter_map(ScriptStep::answer_id);
        let ids = answers.chain(script.expects.iter().map(ScriptExpect::id));
        let checked = BTreeMap::from_iter(run.expectations.iter().map(|(id, it)| (*id, it)));
        for (answer, id) in self.expectations.iter_mut().zip(ids) {
            let Some(checked) = checked.get(&id) else {
                answer.unchecked.insert(seed);
                continue;
            };
            answer.count(seed, checked);
            for (position, delay) in &checked.timing.delays {
                let step = positions.iter().position(|it| it == position);
                answer.add_delays(step.expect("every fault is listed"), [(seed, millis(*delay))]);
            }
        }
    }

    /// Derives the figures from the seeds that were counted.
    pub(crate) fn summarise(&mut self) {
        self.expectations.iter_mut().for_each(|answer| answer.summarise(&self.ranges));
    }

    /// Whether a step never took effect, or an expectation was never checked.
    pub(crate) fn is_vacuous(&self) -> bool {
        let has_gap = self.steps.iter().any(|step| step.effective == 0)
            || self.expectations.iter().any(|it| it.met == 0 && it.missed.is_empty());
        has_gap && !self.may_miss
    }
}

/// The steps that have a [`StepCount`], in its order.
pub(super) fn fallible_steps(script: &Script) -> impl Iterator<Item = &ScriptStep> {
    script.first_rounds().filter(|step| step.is_fallible())
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
