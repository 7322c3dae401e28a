//! S6, primary only: only a primary expires and renews leases, or has a timer for them.
//!
//! S6b, promotion barrier: a member is promoted only after applying all entries of earlier terms.

use std::collections::BTreeSet;

use lessor::{MemberId, Request};

use crate::judge::Subject;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct Primary {
    promoted: BTreeSet<MemberId>,
}

impl FactCheck for Primary {
    wants!(Demoted Expired InputHandled Promoted RequestServed);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let (what, lease) = match fact {
            Fact::Promoted { barrier, .. } => {
                self.promoted.insert(scene.member);
                let applied = scene.state.applied;
                if applied >= *barrier {
                    return checks.pass(&[PropertyDef::S6b]);
                }
                let what =
                    format!("expected applied index {barrier} before promotion, got {applied}");
                return Err(Finding::new(PropertyDef::S6b, what).with([Subject::Entry(*barrier)]));
            }
            Fact::Demoted => {
                self.promoted.remove(&scene.member);
                return Ok(());
            }
            Fact::Expired { .. } | Fact::RequestServed { request: Request::Renew { .. }, .. }
                if self.promoted.contains(&scene.member) =>
            {
                return checks.pass(&[PropertyDef::S6]);
            }
            Fact::Expired { batch } => (format!("{} leases expired", batch.leases.len()), None),
            Fact::RequestServed { request: Request::Renew { id }, .. } => {
                (format!("lease {id} was renewed"), Some(*id))
            }
            Fact::InputHandled { timer: true, primary: false, .. } => {
                ("its leases have a timer".to_owned(), None)
            }
            _ => return Ok(()),
        };
        let what = format!("expected a non-primary to stay passive, but {what}");
        Err(Finding::new(PropertyDef::S6, what).about(lease))
    }
}

#[cfg(test)]
mod tests {
    use lessor::LogIndex;

    use crate::judge::invariant::harness::{
        Checked, History, batch, granted, millis, promoted, renew, renewed,
    };
    use std::collections::BTreeMap;
    use std::time::Duration;

    use super::*;

    #[test]
    fn canary_demoted_member_acts() {
        let mut history = History::<Primary>::default();
        let batch = batch(&[7]);
        let request = renew(7);
        let response = renewed(10_000);
        let expired = || Fact::Expired { batch: &batch };
        let served = || Fact::RequestServed {
            request: &request,
            asked: millis(0),
            came: Duration::ZERO,
            response: &response,
        };
        assert_eq!(history.check(expired()).map_err(|b| b.property), Err(PropertyDef::S6));
        history.holds(promoted());
        assert_eq!(history.check(expired()), Ok(Checked::Holds));
        assert_eq!(history.check(served()), Ok(Checked::Holds));
        history.holds(Fact::Demoted);
        assert_eq!(history.check(expired()).map_err(|b| b.property), Err(PropertyDef::S6));
        assert_eq!(history.check(served()).map_err(|b| b.property), Err(PropertyDef::S6));
    }

    #[test]
    fn canary_follower_with_timer() {
        let mut history = History::<Primary>::default();
        let deadlines = &BTreeMap::new();
        let items = &BTreeMap::new();
        let mut check = |primary| {
            let fact = Fact::InputHandled { records: &[], deadlines, timer: true, primary, items };
            history.check(fact).err().map(|broken| broken.property)
        };
        assert_eq!([check(true), check(false)], [None, Some(PropertyDef::S6)]);
    }

    #[test]
    fn canary_promotion_before_barrier() {
        let mut history = History::<Primary>::default();
        history.log(1, granted(7, 10_000));
        let promoted = |barrier| Fact::Promoted { again: false, barrier };
        assert_eq!(history.check(promoted(LogIndex(1))), Ok(Checked::Holds));
        assert_eq!(
            history.check(promoted(LogIndex(2))).map_err(|b| b.property),
            Err(PropertyDef::S6b)
        );
    }
}
