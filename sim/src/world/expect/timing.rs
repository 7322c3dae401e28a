//! How long a condition stayed false after the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::record::fulfilment::{Fulfilment, Timing};
use crate::scenario::{Condition, ExpectId, ScriptStep};
use crate::world::World;
use crate::world::parts::expectations::Tracked;

/// A fault has made a condition false if that follows within this time.
const AT_ONCE: Duration = Duration::from_micros(500);

impl World {
    pub(in crate::world) fn timings(&self, fulfilment: &Fulfilment) -> BTreeMap<ExpectId, Timing> {
        let faults = self.begun_faults().filter(|(_, step)| fulfilment.had_effect(step));
        let faults =
            Vec::from_iter(faults.filter_map(|(began, step)| Some((began, step.position?))));
        let timed = self.expectations.all().iter().filter(|it| it.is_timed);
        timed.map(|it| (it.expect.id(), self.timing(it, &faults))).collect()
    }

    /// The harmful steps so far, each with the time at which it began.
    pub(super) fn begun_faults(&self) -> impl Iterator<Item = (Duration, &ScriptStep)> {
        let steps = self
            .faults
            .outcomes
            .iter()
            .filter_map(|it| Some((it.began, self.scenario.steps.get(it.step)?)));
        steps.filter(|(_, step)| step.action.is_harmful())
    }

    /// When the latest fault began that still lasts. One without a length lasts until the cluster is healthy.
    pub(super) fn lasting_fault_began(&self) -> Option<Duration> {
        let voters = Vec::from_iter(self.deployment.voters().iter().copied());
        let is_impaired = self.health.healthy_since(&voters).is_none();
        let lasting = self.begun_faults().filter(|(began, step)| {
            step.length().map_or(is_impaired, |it| self.now() < *began + it)
        });
        lasting.map(|(began, _)| began).max().filter(|_| self.allows_faults())
    }

    /// The ending heals the faults and ends the holds, so what becomes true after it has no time.
    fn timing(
        &self,
        Tracked { expect, gaps, .. }: &Tracked,
        faults: &[(Duration, usize)],
    ) -> Timing {
        let end = self.scenario.recipes_end();
        let mut delays = BTreeMap::new();
        let mut true_since = Duration::ZERO;
        for gap in gaps.iter().filter(|gap| !gap.is_empty() && gap.end < end) {
            let is_cause = |began: Duration| (began..began + AT_ONCE).contains(&gap.start);
            let has_cause = faults.iter().any(|(began, _)| is_cause(*began));
            for (began, step) in
                faults.iter().filter(|(began, _)| (true_since..=gap.end).contains(began))
            {
                if is_cause(*began) || !has_cause {
                    // The slowest round of a step that repeats counts.
                    let delay: &mut Duration = delays.entry(*step).or_default();
                    *delay = (gap.end - *began).max(*delay);
                }
            }
            true_since = gap.end;
        }
        // A lapse is for good, which needs no saying.
        let can_recover = !matches!(expect.condition, Condition::Lapsed(_));
        let stays_false = can_recover && gaps.iter().any(|gap| gap.start <= end && end <= gap.end);
        Timing { delays, stays_false }
    }
}
