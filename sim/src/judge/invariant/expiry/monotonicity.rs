//! S1b, monotonic deadline: no renew, checkpoint or repeated promotion moves a deadline earlier.
//!
//! S13, deadline bound: no remaining time, held or reported, exceeds TTL, extension and smoothing.
//!
//! S16, backward clock step: such a step shortens no lease.
//!
//! Deadlines are checked while a member has few leases; responses always.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Instant, LeaseId, MemberId, Response};

use crate::judge::invariant::liveness::revocation::smoothing;
use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// Each primary's deadlines after its last input.
#[derive(Debug, Default)]
pub(crate) struct Monotonicity {
    leaderships: BTreeMap<MemberId, BTreeMap<LeaseId, Instant>>,
    /// The peak lease count since promotion, which bounds smoothing.
    most: BTreeMap<MemberId, usize>,
}

impl Invariant for Monotonicity {
    wants!(After Applied Demoted Installed Opened Promoted Served);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let most = self.most.entry(scene.member).or_default();
        *most = scene.state.leases.len().max(*most);
        match fact {
            Fact::Promoted { again: false, .. } | Fact::Demoted | Fact::Opened { .. } => {
                self.leaderships.remove(&scene.member);
                *most = scene.state.leases.len();
            }
            Fact::Served { response: Response::Lookup(Some(status)), .. } => {
                let spread = smoothing(scene.config, *most);
                let ttl = status.record.ttl;
                if status.remaining > ttl.as_duration() + scene.config.extend + spread + TICK {
                    let (id, remaining) = (status.record.id, status.remaining);
                    let what = format!(
                        "expected lease {id} to report at most {ttl} plus extension, got \
                             {remaining:?}"
                    );
                    return Err(Broken::new(Property::S13, what).about(id));
                }
                return checks.hold(&[Property::S13]);
            }
            Fact::Applied { applied, .. } => {
                if let (Some((id, _)), Some(leadership)) =
                    (&applied.revoked, self.leaderships.get_mut(&scene.member))
                {
                    leadership.remove(id);
                }
            }
            Fact::After { deadlines, primary: true, .. } => {
                let before = self.leaderships.entry(scene.member).or_default();
                if scene.latest > scene.clock {
                    return stepped_back(scene, before, deadlines, checks);
                }
                let most = scene.config.extend + smoothing(scene.config, *most);
                for (id, deadline) in *deadlines {
                    let (Some(deadline), Some(lease)) = (deadline, scene.state.leases.get(id))
                    else {
                        continue;
                    };
                    let bound = scene.clock.saturating_add(lease.ttl.as_duration() + most + TICK);
                    if *deadline > bound {
                        let far = deadline.saturating_since(scene.clock);
                        let what = format!(
                            "expected lease {id} to have at most {} plus extension, got \
                                 {far:?}",
                            lease.ttl
                        );
                        return Err(Broken::new(Property::S13, what).about(*id));
                    }
                    // A lease that is due has nothing left, however late it is.
                    if let Some(was) = before.insert(*id, *deadline)
                        && was > scene.clock
                        && was.saturating_since(*deadline) > Duration::ZERO
                    {
                        let by = was.saturating_since(*deadline);
                        let what =
                            format!("expected lease {id} to keep its deadline, but it lost {by:?}");
                        return Err(Broken::new(Property::S1b, what).about(*id));
                    }
                }
                return checks.hold(&[Property::S13, Property::S1b]);
            }
            _ => {}
        }
        Ok(())
    }
}

/// After a backward step, the core may measure from any time up to the latest one seen.
fn stepped_back(
    scene: &Scene<'_>,
    before: &BTreeMap<LeaseId, Instant>,
    deadlines: &BTreeMap<LeaseId, Option<Instant>>,
    checks: &mut Judgements,
) -> Result<(), Broken> {
    for (id, was) in before.iter().filter(|(_, was)| **was > scene.latest) {
        let Some(deadline) = deadlines.get(id).copied().flatten() else { continue };
        let left = deadline.saturating_since(scene.clock);
        if scene.latest.saturating_add(left) < *was {
            let by = was.saturating_since(scene.latest.saturating_add(left));
            let what =
                format!("expected lease {id} to keep its deadline, but a clock step took {by:?}");
            return Err(Broken::new(Property::S16, what).about(*id));
        }
    }
    checks.hold(&[Property::S16])
}

/// Allows for rounding to seconds.
const TICK: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use lessor::{LeaseRecord, LeaseStatus, Request, Ttl};

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, granted, lease, millis};

    fn after(history: &mut History<Monotonicity>, at: u64, due: u64) -> Result<Checked, Property> {
        history.at(at);
        let deadlines = BTreeMap::from([(lease(7), Some(millis(due)))]);
        let items = BTreeMap::new();
        let (deadlines, items) = (&deadlines, &items);
        let fact = Fact::After { records: &[], deadlines, timer: true, primary: true, items };
        history.see(fact).map_err(|broken| broken.property)
    }

    fn primary() -> History<Monotonicity> {
        let mut history = History::<Monotonicity>::default();
        history.log(1, granted(7, 10_000));
        history
    }

    #[test]
    fn canary_a_deadline_that_goes_down_is_found() {
        let mut history = primary();
        assert_eq!(after(&mut history, 0, 10_000), Ok(Checked::Holds));
        assert_eq!(after(&mut history, 1_000, 11_000), Ok(Checked::Holds));
        assert_eq!(after(&mut history, 2_000, 10_999), Err(Property::S1b));
    }

    #[test]
    fn canary_a_step_back_that_takes_from_a_lease_is_found() {
        let mut history = primary();
        assert_eq!(after(&mut history, 5_000, 10_000), Ok(Checked::Holds));
        // The clock shows 3 s, but the core continues from 5 s.
        history.latest = millis(5_000);
        assert_eq!(after(&mut history, 3_000, 8_000), Ok(Checked::Holds));
        assert_eq!(after(&mut history, 3_000, 7_999), Err(Property::S16));
    }

    #[test]
    fn canary_a_lessee_that_is_told_of_too_much_is_found() {
        let mut history = primary();
        let mut acknowledged = |secs| {
            let record = LeaseRecord { id: lease(7), ttl: Ttl::from_secs(10), remaining: None };
            let remaining = Duration::from_secs(secs);
            let response =
                &Response::Lookup(Some(LeaseStatus { record, remaining, items: Vec::new() }));
            let (request, asked) = (&Request::Lookup { id: lease(7) }, Instant::ZERO);
            let served = Fact::Served { request, asked, came: Duration::ZERO, response };
            history.see(served).map_err(|broken| broken.property)
        };
        assert_eq!(acknowledged(12), Ok(Checked::Holds));
        assert_eq!(acknowledged(13), Err(Property::S13));
    }

    #[test]
    fn canary_a_deadline_that_is_too_far_away_is_found() {
        assert_eq!(after(&mut primary(), 0, 12_000), Ok(Checked::Holds));
        assert_eq!(after(&mut primary(), 0, 12_001), Err(Property::S13));
    }
}
