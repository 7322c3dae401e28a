//! What the seeds of a file say about one expectation: how often it was met, how soon, and with which values.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A duration in milliseconds for each seed.
pub(crate) type Samples = BTreeMap<u64, u64>;

/// The results of an `[[expect]]`, or of a step's `answer`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Answer {
    pub(crate) line: usize,
    pub(crate) text: String,
    /// The number of seeds that met it.
    pub(crate) met: usize,
    pub(crate) missed: BTreeSet<u64>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unchecked: BTreeSet<u64>,
    /// How many seeds met it although its lease or lock never existed, by the sentence that says so.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) caveats: BTreeMap<String, usize>,
    /// One entry for each fault after which the condition became true in some seed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) became_true: Vec<Delays>,
    /// The ranges whose values differ between the missed and the met seeds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) depends_on: Vec<Dependence>,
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
    pub(crate) ms_by_seed: Samples,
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
        for (caveat, seeds) in other.caveats {
            *self.caveats.entry(caveat).or_default() += seeds;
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

    /// The number of missed seeds in which the condition did not become true later either.
    pub(crate) fn never_true(&self) -> usize {
        let is_timed = |seed| self.became_true.iter().any(|it| it.ms_by_seed.contains_key(seed));
        self.missed.iter().filter(|seed| !is_timed(*seed)).count()
    }

    /// Two samples never have quite the same extremes. They differ if chance would hardly keep them apart, or make
    /// one so narrow.
    fn dependence(&self, range: usize, samples: &Samples) -> Option<Dependence> {
        let [missed, met] = self.split(samples);
        let missed_ms = extremes(&missed)?;
        let met_ms = extremes(&met)?;
        let is_narrow = |group: &Samples, [least, most]: [u64; 2]| {
            let within =
                missed.values().chain(met.values()).filter(|it| (least..=most).contains(it));
            let share = within.count() as f64 / (missed.len() + met.len()) as f64;
            let count = group.len() as f64;
            // This bounds the probability that so many random seeds lie within such a share of all.
            count * (1..group.len()).map(|_| share).product::<f64>() < SIGNIFICANCE
        };
        let orders: f64 =
            (1..=missed.len()).map(|it| (met.len() + it) as f64 / it as f64).product();
        let are_apart =
            (missed_ms[1] < met_ms[0] || met_ms[1] < missed_ms[0]) && 2.0 / orders < SIGNIFICANCE;
        (are_apart || is_narrow(&missed, missed_ms) || is_narrow(&met, met_ms))
            .then_some(Dependence { range, missed_ms, met_ms })
    }
}

pub(crate) fn extremes(samples: &Samples) -> Option<[u64; 2]> {
    Some([*samples.values().min()?, *samples.values().max()?])
}

const SIGNIFICANCE: f64 = 0.02;
