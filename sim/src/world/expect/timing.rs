//! How long a condition stayed false after the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::record::fulfilment::{Fulfilment, Timing};
use crate::scenario::{Condition, ExpectId};
use crate::world::World;
use crate::world::parts::expectations::Tracked;

/// A fault has made a condition false if that follows within this time.
const AT_ONCE: Duration = Duration::from_micros(500);

impl World {
    pub(in crate::world) fn timings(&self, fulfilment: &Fulfilment) -> BTreeMap<ExpectId, Timing> {
        let faults = self.faults.outcomes.iter().filter_map(|outcome| {
            let step = self.scenario.steps.get(outcome.step)?;
            let counts = step.action.is_harmful() && fulfilment.had_effect(step);
            counts.then_some((outcome.began, step.position?))
        });
        let faults = Vec::from_iter(faults);
        let timed = self.expectations.all().iter().filter(|it| it.is_timed);
        timed.map(|it| (it.expect.id(), self.timing(it, &faults))).collect()
    }

    /// The ending heals the faults and ends the holds, so what becomes true after it has no time.
    fn timing(
        &self,
        Tracked { expect, gaps, .. }: &Tracked,
        faults: &[(Duration, usize)],
    ) -> Timing {
        let end = self.faults_end();
        let mut delays = BTreeMap::new();
        for gap in gaps.iter().filter(|gap| gap.end < end) {
            let is_cause = |began: Duration| (began..began + AT_ONCE).contains(&gap.start);
            let has_cause = faults.iter().any(|(began, _)| is_cause(*began));
            let is_last = Some(gap) == gaps.last();
            for (began, step) in faults.iter().filter(|(began, _)| *began <= gap.end) {
                if is_cause(*began) || is_last && !has_cause {
                    delays.entry(*step).or_insert(gap.end - *began);
                }
            }
        }
        // A lapse is for good, which needs no saying.
        let can_recover = !matches!(expect.condition, Condition::Lapsed(_));
        let stays_false = can_recover && gaps.iter().any(|gap| gap.start <= end && end <= gap.end);
        Timing { delays, stays_false }
    }
}
