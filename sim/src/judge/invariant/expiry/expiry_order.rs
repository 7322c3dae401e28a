//! L8, expiry order: no lease expires before one with an earlier deadline, unless that one is being
//! renewed.
//!
//! L4, revoke retry: an expired lease that is not revoked expires again after the retry interval.
//!
//! Both need few leases and a clock that has not stepped back. L4 also needs all leases to fit in
//! one batch, and no backpressure.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Instant, LeaseId, MemberId};

use crate::judge::invariant::waiting::{Backpressure, Renewing};
use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// Each primary's deadlines.
#[derive(Debug, Default)]
pub(crate) struct ExpiryOrder {
    leaderships: BTreeMap<MemberId, Leadership>,
    renewing: Renewing,
    held: Backpressure,
}

#[derive(Debug, Default)]
struct Leadership {
    /// The last observed deadline of each unexpired lease.
    due: BTreeMap<LeaseId, Instant>,
    /// Whether that was after the last input.
    seen: bool,
    /// When each expired lease was last in a batch.
    left: BTreeMap<LeaseId, Instant>,
    /// When there last were more leases than fit in a batch, or they had to wait for a subscriber.
    crowded: Instant,
}

impl Invariant for ExpiryOrder {
    wants!(After Applied Came Decided Demoted Expired Forgot Held Opened Promoted Stands Timer);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        self.held.note(scene, fact);
        if let Some(id) = self.renewing.note(scene, fact)
            && let Some(leadership) = self.leaderships.get_mut(&scene.member)
        {
            // Its earlier deadline does not count, until the member is looked at again.
            leadership.due.remove(&id);
        }
        match fact {
            Fact::Promoted { .. } | Fact::Demoted | Fact::Opened { .. } => {
                self.leaderships.remove(&scene.member);
                return Ok(());
            }
            _ if scene.latest > scene.clock => {
                self.leaderships.remove(&scene.member);
                return Ok(());
            }
            _ => {}
        }
        match fact {
            Fact::Applied { applied, .. } => {
                if let (Some((id, _)), Some(leadership)) =
                    (&applied.revoked, self.leaderships.get_mut(&scene.member))
                {
                    leadership.due.remove(id);
                    leadership.left.remove(id);
                }
            }
            Fact::Stands { .. } => {
                if let Some(leadership) = self.leaderships.get_mut(&scene.member)
                    && !std::mem::take(&mut leadership.seen)
                {
                    leadership.due.clear();
                }
            }
            Fact::After { deadlines, primary: true, .. } => {
                let leadership = self.leaderships.entry(scene.member).or_default();
                leadership.seen = true;
                for (id, deadline) in *deadlines {
                    // An overdue lease seems to be due now.
                    if let Some(deadline) = deadline
                        && *deadline > scene.clock
                    {
                        leadership.due.insert(*id, *deadline);
                        leadership.left.remove(id);
                    }
                }
            }
            Fact::Expired { batch } => {
                let leadership = self.leaderships.entry(scene.member).or_default();
                let due = batch.leases.iter().filter_map(|id| leadership.due.get(id));
                let last = due.max().copied().filter(|_| leadership.seen);
                for id in &batch.leases {
                    leadership.due.remove(id);
                    leadership.left.insert(*id, scene.clock);
                }
                let Some(last) = last else { return Ok(()) };
                let overtaken = |id: &LeaseId, due: &Instant| {
                    *due < last && !self.renewing.has(scene.member, *id)
                };
                if let Some((id, due)) = leadership.due.iter().find(|(id, due)| overtaken(id, due))
                {
                    let by = last.saturating_since(*due);
                    let what = format!(
                        "expected lease {id} to expire first, but one due {by:?} later did"
                    );
                    return Err(Broken::new(Property::L8, what).about(*id));
                }
                return checks.hold(&[Property::L8]);
            }
            Fact::Timer { .. } => {
                let Some(leadership) = self.leaderships.get_mut(&scene.member) else {
                    return Ok(());
                };
                let held = self.held.may_wait(scene, scene.clock);
                let few = (scene.config.revoke_rate.get() / 2).max(1) as usize;
                if held || scene.state.leases.len() > few {
                    leadership.crowded = scene.clock;
                    return Ok(());
                }
                let timeout = scene.config.retry_interval + TICK;
                for (id, left) in &leadership.left {
                    let waits = scene.clock.saturating_since(leadership.crowded.max(*left));
                    if waits > timeout {
                        let what = format!(
                            "expected a retry of the revoke of lease {id}, got none in {waits:?}"
                        );
                        return Err(Broken::new(Property::L4, what).about(*id));
                    }
                    checks.add_one(Property::L4);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// The longest delay that the rate limit adds.
const TICK: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use lessor::{Digest, LogIndex, Ticket};

    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, batch, granted, lease, millis, renew, revoked,
    };

    /// Two leases, due at 10 s and 11 s.
    fn primary() -> History<ExpiryOrder> {
        let mut history = History::<ExpiryOrder>::default();
        history.log(1, granted(7, 10_000));
        history.log(2, granted(8, 11_000));
        let due = |id, at| (lease(id), Some(millis(at)));
        let deadlines = &BTreeMap::from([due(7, 10_000), due(8, 11_000)]);
        let items = &BTreeMap::new();
        history.holds(Fact::After { records: &[], deadlines, timer: true, primary: true, items });
        history
    }

    fn leaves(history: &mut History<ExpiryOrder>, at: u64, id: i64) -> Result<Checked, Property> {
        history.at(at);
        let batch = batch(&[id]);
        history.see(Fact::Expired { batch: &batch }).map_err(|broken| broken.property)
    }

    fn timer(history: &mut History<ExpiryOrder>, at: u64) -> Result<Checked, Property> {
        history.at(at);
        history.see(Fact::Timer { idle: false }).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_a_lease_that_leaves_before_its_turn_is_found() {
        assert_eq!(leaves(&mut primary(), 12_000, 8), Err(Property::L8));
        let mut history = primary();
        assert_eq!(leaves(&mut history, 12_000, 7), Ok(Checked::Holds));
        assert_eq!(leaves(&mut history, 12_000, 8), Ok(Checked::Holds));
    }

    #[test]
    fn canary_only_a_lease_that_is_being_renewed_may_be_overtaken() {
        for (renewed, verdict) in [(7, Ok(Checked::Holds)), (8, Err(Property::L8))] {
            let mut history = primary();
            history.holds(Fact::Came { ticket: Ticket(1), request: &renew(renewed) });
            assert_eq!(leaves(&mut history, 12_000, 8), verdict);
        }
    }

    #[test]
    fn what_was_not_looked_at_lately_may_have_been_renewed() {
        let mut history = primary();
        for _ in 0..2 {
            let (applied, digest) = (LogIndex(2), Digest::default());
            history.holds(Fact::Stands { applied, digest });
        }
        assert_eq!(leaves(&mut history, 12_000, 8), Ok(Checked::NotConcerned));
    }

    #[test]
    fn canary_a_lease_that_leaves_once_and_never_again_is_found() {
        let mut history = primary();
        assert_eq!(leaves(&mut history, 10_000, 7), Ok(Checked::Holds));
        // A retry of three seconds.
        assert_eq!(timer(&mut history, 14_000), Ok(Checked::Holds));
        assert_eq!(timer(&mut history, 14_001), Err(Property::L4));
        assert_eq!(leaves(&mut history, 14_001, 7), Ok(Checked::NotConcerned));
        assert_eq!(timer(&mut history, 14_001), Ok(Checked::Holds));
        history.log(3, revoked(7));
        assert_eq!(timer(&mut history, 60_000), Ok(Checked::NotConcerned));
    }
}
