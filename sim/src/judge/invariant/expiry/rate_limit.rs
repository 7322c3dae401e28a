//! S10, expiry rate limit: a primary expires at most `revoke_rate` leases in any second `[t, t + 1
//! s)` of its clock. Not checked after a backward step.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lessor::{Instant, MemberId};

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

/// Each primary's batches of the last second.
#[derive(Debug, Default)]
pub(crate) struct RateLimit {
    last: BTreeMap<MemberId, VecDeque<(Instant, usize)>>,
}

impl FactCheck for RateLimit {
    wants!(Expired Promoted StoreOpened);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::Promoted { again: false, .. } | Fact::StoreOpened { .. } => {
                self.last.remove(&scene.member);
            }
            Fact::Expired { batch } => {
                let last = self.last.entry(scene.member).or_default();
                // Once a clock has stepped back, only the core knows how it counts a second.
                if scene.latest > scene.clock {
                    last.clear();
                    return Ok(());
                }
                last.push_back((scene.clock, batch.leases.len()));
                while let Some((at, _)) = last.front()
                    && scene.clock.saturating_since(*at) >= Duration::from_secs(1)
                {
                    last.pop_front();
                }
                let count: usize = last.iter().map(|(_, count)| count).sum();
                let most = scene.config.revoke_rate.get() as usize;
                if count > most {
                    let what = format!("expected at most {most} expiries in a second, got {count}");
                    return Err(Finding::new(PropertyDef::S10, what));
                }
                return checks.pass(&[PropertyDef::S10]);
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lessor::ExpiredBatch;

    use super::*;
    use crate::judge::invariant::harness::Broken;
    use crate::judge::invariant::harness::{Checked, History, lease};

    fn expire(history: &mut History<RateLimit>, at: u64, count: i64) -> Result<Checked, Broken> {
        history.at(at);
        let batch = ExpiredBatch { leases: (1..=count).map(lease).collect() };
        history.check(Fact::Expired { batch: &batch })
    }

    #[test]
    fn canary_rate_limited_per_batch() {
        let mut history = History::<RateLimit>::default();
        assert_eq!(expire(&mut history, 1_000, 500), Ok(Checked::Holds));
        assert_eq!(expire(&mut history, 1_500, 500), Ok(Checked::Holds));
        assert_eq!(expire(&mut history, 1_999, 1).map_err(|b| b.property), Err(PropertyDef::S10));
    }

    #[test]
    fn rate_limit_window_slides() {
        let mut history = History::<RateLimit>::default();
        assert_eq!(expire(&mut history, 1_000, 1_000), Ok(Checked::Holds));
        assert_eq!(expire(&mut history, 2_000, 1_000), Ok(Checked::Holds));
    }
}
