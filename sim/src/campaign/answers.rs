//! What the seeds of a file say about one expectation: how often it was met, how soon, and with which values.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::results::millis;
use crate::record::fulfilment::{Checked, Share, Status};

/// A duration in milliseconds for each seed.
pub(crate) type Samples = BTreeMap<u64, u64>;

/// The results of an `[[expect]]`, of a step's `answer`, or of a test's invariant.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Answer {
    /// The line in the file, or 0 for an invariant.
    pub(crate) line: usize,
    pub(crate) text: String,
    /// The number of seeds that met it.
    pub(crate) met: usize,
    pub(crate) missed: BTreeSet<u64>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unchecked: BTreeSet<u64>,
    /// The seeds that met it although it could not have failed. Only stored campaigns have any; a run counts them as unchecked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) doubtful: BTreeSet<u64>,
    /// The missed seeds in which the condition was false when the faults ended.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) still_false: BTreeSet<u64>,
    /// How many seeds are unchecked, by the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) caveats: BTreeMap<String, usize>,
    /// One entry for each fault after which the condition became true in some seed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) became_true: Vec<Delays>,
    /// For `lapsed`: the lapsed clients of each group, by seed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) lapses: BTreeMap<String, BTreeMap<u64, Share>>,
    /// For an `answer`: the seeds in which only a retry has got it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) retried: BTreeMap<u64, Attempts>,
    /// An entry for each range, if some seeds have missed it and some have met it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) depends_on: Vec<Dependence>,
}

/// How often a request was sent, and how long that took.
#[derive(Serialize, Deserialize)]
pub(crate) struct Attempts {
    pub(crate) attempts: u32,
    pub(crate) ms: u64,
}

/// How long after a fault a condition became true.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Delays {
    /// The fault's index among the file's `steps`.
    pub(crate) step: usize,
    pub(crate) least_ms: u64,
    pub(crate) median_ms: u64,
    pub(crate) most_ms: u64,
    pub(crate) slowest_seed: u64,
    pub(crate) ms_by_seed: Samples,
}

/// What the seeds have drawn from a range.
#[derive(Serialize, Deserialize)]
pub(crate) struct RangeValues {
    pub(crate) text: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ends_ms: Option<[u64; 2]>,
    pub(crate) ms_by_seed: Samples,
}

/// The results of the seeds that have drawn from one part of a range.
#[derive(Default)]
pub(crate) struct Part {
    pub(crate) ends_ms: [u64; 2],
    pub(crate) missed: Share,
    /// The lapsed clients of each group.
    pub(crate) lapsed: BTreeMap<String, Share>,
}

/// The least and the greatest value of a range among the missed seeds, and among the met ones.
#[derive(Serialize, Deserialize)]
pub(crate) struct Dependence {
    /// The index among the file's `ranges`.
    pub(crate) range: usize,
    pub(crate) missed_ms: [u64; 2],
    pub(crate) met_ms: [u64; 2],
}

impl Answer {
    pub(crate) fn count(&mut self, seed: u64, checked: &Checked) {
        let Checked { status, timing, lapses, retried } = checked;
        let attempts = retried.map(|(attempts, took)| Attempts { attempts, ms: millis(took) });
        self.retried.extend(attempts.map(|it| (seed, it)));
        let reason = match status {
            Status::Met => {
                self.met += 1;
                None
            }
            Status::Missed => {
                self.missed.insert(seed);
                self.still_false.extend(timing.stays_false.then_some(seed));
                None
            }
            Status::Skipped { why } => {
                self.unchecked.insert(seed);
                Some(why)
            }
        };
        if let Some(reason) = reason {
            *self.caveats.entry(reason.clone()).or_default() += 1;
        }
        for (group, share) in lapses {
            self.lapses.entry(group.clone()).or_default().insert(seed, *share);
        }
    }

    pub(super) fn add_delays(
        &mut self,
        step: usize,
        samples: impl IntoIterator<Item = (u64, u64)>,
    ) {
        let found = self.became_true.binary_search_by_key(&step, |delays| delays.step);
        let index = found.unwrap_or_else(|index| {
            self.became_true.insert(index, Delays { step, ..Delays::default() });
            index
        });
        self.became_true[index].ms_by_seed.extend(samples);
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.met += other.met;
        self.missed.extend(other.missed);
        self.unchecked.extend(other.unchecked);
        self.doubtful.extend(other.doubtful);
        self.still_false.extend(other.still_false);
        self.retried.extend(other.retried);
        for (caveat, seeds) in other.caveats {
            *self.caveats.entry(caveat).or_default() += seeds;
        }
        for (group, shares) in other.lapses {
            self.lapses.entry(group).or_default().extend(shares);
        }
        for delays in other.became_true {
            self.add_delays(delays.step, delays.ms_by_seed);
        }
    }

    /// Derives the figures from the values of the seeds.
    pub(super) fn summarise(&mut self, ranges: &[RangeValues]) {
        for delays in &mut self.became_true {
            let mut sorted =
                Vec::from_iter(delays.ms_by_seed.iter().map(|(seed, ms)| (*ms, *seed)));
            sorted.sort_unstable();
            let Some(slowest) = sorted.last() else { continue };
            (delays.most_ms, delays.slowest_seed) = *slowest;
            delays.least_ms = sorted[0].0;
            delays.median_ms = sorted[sorted.len() / 2].0;
        }
        let ranges = ranges.iter().enumerate();
        self.depends_on =
            ranges.filter_map(|(index, it)| self.dependence(index, &it.ms_by_seed)).collect();
    }

    /// The values of the missed seeds, and those of the met ones.
    pub(crate) fn split(&self, samples: &Samples) -> [Samples; 2] {
        let checked = samples.iter().filter(|(seed, _)| !self.unchecked.contains(seed));
        checked.partition(|(seed, _)| self.missed.contains(seed)).into()
    }

    fn dependence(&self, range: usize, samples: &Samples) -> Option<Dependence> {
        let [missed, met] = self.split(samples);
        Some(Dependence { range, missed_ms: extremes(&missed)?, met_ms: extremes(&met)? })
    }

    /// Divides a range into equal parts. A value on a border belongs to the upper one.
    pub(crate) fn parts(&self, range: &RangeValues) -> Vec<Part> {
        let [least, most] = range.ends_ms.or(extremes(&range.ms_by_seed)).unwrap_or_default();
        let width = most.saturating_sub(least).div_ceil(PARTS).max(1);
        let starts = (0..PARTS).map(|part| least + part * width).filter(|start| *start < most);
        let part = |start: u64| Part {
            ends_ms: [start, most.min(start.saturating_add(width))],
            ..Part::default()
        };
        let mut parts = Vec::from_iter(starts.map(part));
        for (seed, ms) in range.ms_by_seed.iter().filter(|it| !self.unchecked.contains(it.0)) {
            let Some(part) = parts.iter_mut().rfind(|it| it.ends_ms[0] <= *ms) else { continue };
            part.missed.record(self.missed.contains(seed));
            for (group, shares) in &self.lapses {
                let sum = part.lapsed.entry(group.clone()).or_default();
                *sum = shares.get(seed).into_iter().fold(*sum, Share::plus);
            }
        }
        parts
    }
}

pub(crate) fn extremes(samples: &Samples) -> Option<[u64; 2]> {
    Some([*samples.values().min()?, *samples.values().max()?])
}

const PARTS: u64 = 5;
