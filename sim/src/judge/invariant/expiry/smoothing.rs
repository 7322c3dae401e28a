//! S1a, smoothing: let `D` be the promotion time plus the extension plus a lease's remaining time.
//! Its deadline is the earliest one from `D` on that keeps the order of `D` and puts at most three
//! quarters of the revoke rate into any second. With fewer leases than the rate, it is `D`.
//!
//! Not checked after a backward clock step.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::MemberId;

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene, left};

/// The members that were just promoted.
#[derive(Debug, Default)]
pub(crate) struct Smoothing {
    promoted: BTreeSet<MemberId>,
}

impl FactCheck for Smoothing {
    wants!(InputHandled Promoted);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let deadlines = match fact {
            Fact::Promoted { again: false, .. } => {
                self.promoted.insert(scene.member);
                return Ok(());
            }
            Fact::InputHandled { deadlines, primary: true, .. } => *deadlines,
            _ => return Ok(()),
        };
        if !self.promoted.remove(&scene.member) || scene.latest > scene.clock {
            return Ok(());
        }
        let start = scene.clock.saturating_add(scene.config.extend);
        let mut dues: Vec<_> = scene
            .state
            .leases
            .iter()
            .filter_map(|(id, lease)| {
                let deadline = deadlines.get(id).copied().flatten()?;
                Some((start.saturating_add(left(lease)), deadline, *id))
            })
            .collect();
        dues.sort_unstable();
        let rate = scene.config.revoke_rate.get() as usize;
        let target = if dues.len() < rate { usize::MAX } else { (3 * rate / 4).max(1) };
        for (position, (due, deadline, id)) in dues.iter().enumerate() {
            let full = position.checked_sub(target).map(|before| dues[before].1 + SECOND);
            let soonest = full.max(Some(*due)).unwrap_or_default();
            let what = if deadline < due {
                let early = *due - *deadline;
                format!("expected promotion not to shorten lease {id}, but it lost {early:?}")
            } else if *deadline < soonest {
                format!("expected at most {target} deadlines a second, but lease {id} is one more")
            } else if *deadline > soonest {
                let late = *deadline - *due;
                let least = soonest - *due;
                format!("expected promotion to delay lease {id} by {least:?}, got {late:?}")
            } else {
                continue;
            };
            return Err(Finding::new(PropertyDef::S1a, what).about(*id));
        }
        checks.pass(&[PropertyDef::S1a])
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lessor::{Config, Instant};

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, granted, lease, promoted};

    /// A deadline this many milliseconds after the extension of a promotion at the start.
    fn extended(millis: u64) -> Option<Instant> {
        Some(Instant::from_millis(millis).saturating_add(Config::default().extend))
    }

    fn promoted_with(dues: &[u64]) -> Result<Checked, PropertyDef> {
        let mut history = History::<Smoothing>::default();
        history.log(1, granted(1, 10_000));
        history.log(2, granted(2, 11_000));
        history.holds(promoted());
        let deadlines = (1..).map(lease).zip(dues.iter().copied().map(extended));
        let deadlines = &deadlines.collect();
        let items = &BTreeMap::new();
        let fact =
            Fact::InputHandled { records: &[], deadlines, timer: true, primary: true, items };
        history.check(fact).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_promotion_moves_deadline() {
        assert_eq!(promoted_with(&[10_000, 11_000]), Ok(Checked::Holds));
        assert_eq!(promoted_with(&[9_999, 11_000]), Err(PropertyDef::S1a));
        assert_eq!(promoted_with(&[10_000, 11_001]), Err(PropertyDef::S1a));
    }

    /// 1,000 leases are due one millisecond apart from 10 s on. The first 750 keep their deadlines, and the others move
    /// to the next second.
    #[test]
    fn canary_wrong_smoothing_of_pile_up() {
        type Mutation = fn(&mut Vec<u64>);
        let mutations: [(Mutation, Result<Checked, PropertyDef>); 5] = [
            (|_| {}, Ok(Checked::Holds)),
            (|dues| dues.swap(3, 4), Err(PropertyDef::S1a)),
            (|dues| dues.swap(803, 804), Err(PropertyDef::S1a)),
            (|dues| dues[750] -= 1, Err(PropertyDef::S1a)),
            (|dues| dues[999] += 1, Err(PropertyDef::S1a)),
        ];
        for (mutate, verdict) in mutations {
            let mut history = History::<Smoothing>::default();
            for id in 1..=1_000 {
                let number = i64::try_from(id).expect("it is small");
                history.log(id, granted(number, 9_999 + id));
            }
            history.holds(promoted());
            let mut dues: Vec<u64> = (10_000..10_750).chain(11_000..11_250).collect();
            mutate(&mut dues);
            let deadlines = (1..).map(lease).zip(dues.into_iter().map(extended)).collect();
            let deadlines = &deadlines;
            let items = &BTreeMap::new();
            let fact =
                Fact::InputHandled { records: &[], deadlines, timer: true, primary: true, items };
            assert_eq!(history.check(fact).map_err(|broken| broken.property), verdict);
        }
    }
}
