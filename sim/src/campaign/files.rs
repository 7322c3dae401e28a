//! The results of a campaign over the seeds of scenario files. These types are the JSON of `fuzz FILE --json`.

use serde::{Deserialize, Serialize};

use super::results::FileResults;
use super::seeds::{Ended, MergeError, Tally};
use crate::host::{HostError, Testbed};
use crate::record::report::Verdict;
use crate::scenario::{PartName, Script};

/// The version of the format. It shares its numbers with that of a [`Tally`], because `merge` reads both.
pub(crate) const SCHEMA: u64 = 6;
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

pub(crate) type FileTally = FileResults<Tally>;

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

    /// For each file, the number of seeds that have exercised its expectation.
    pub(crate) fn asked(&self) -> Vec<usize> {
        self.files.iter().map(|file| file.tally.asked()).collect()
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
                own.reasons.extend(other.reasons);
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
    pub(crate) fn script(&self, testbed: &Testbed) -> Result<Script, HostError> {
        let log =
            PartName::new(&self.log).ok_or_else(|| format!("there is no log {:?}", self.log))?;
        let script = Script::from_toml(format!("{}.toml", self.name), &self.scenario)?;
        let mut script = testbed.with_defaults(&script)?.moved_to(&log)?;
        // A file that leaves nothing open is stored in another layout.
        let steps = script.steps.iter_mut().filter(|it| it.round == 0 && it.is_fallible());
        for (step, count) in steps.zip(&self.steps) {
            step.line = count.line;
        }
        Ok(script)
    }

    pub(crate) fn verdict(&self) -> Verdict {
        // The seeds that were not run here may exercise the expectation.
        let is_whole = self.tally.campaign.of == 1 && self.tally.ended == Ended::Done;
        let is_vacuous = is_whole && (self.is_vacuous() || self.tally.asked() == 0);
        self.tally.worst().max(if is_vacuous { Verdict::Vacuous } else { Verdict::Clean })
    }
}
