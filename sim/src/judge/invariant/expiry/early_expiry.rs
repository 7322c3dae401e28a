//! S1, no early expiry: on the primary's clock, no lease expires before the deadline set by its
//! grant, its last renew or the promotion.

use super::earliest::Earliest;
use crate::judge::Subject;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct EarlyExpiry {
    earliest: Earliest,
}

impl FactCheck for EarlyExpiry {
    wants!(Demoted EntryApplied Expired Promoted RequestServed);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        self.earliest.note(scene, fact);
        let Fact::Expired { batch } = fact else { return Ok(()) };
        if !self.earliest.is_primary(scene.member) {
            return Ok(());
        }
        for id in &batch.leases {
            if let Some(bound) = self.earliest.of(scene.member, *id)
                && bound.deadline > scene.latest
            {
                let early = bound.deadline.saturating_since(scene.latest);
                let what = format!("expected lease {id} to last another {early:?}, but it expired");
                return Err(Finding::new(PropertyDef::S1, what)
                    .about(*id)
                    .with([Subject::Event(bound.set_at)]));
            }
        }
        checks.pass(&[PropertyDef::S1])
    }
}

#[cfg(test)]
mod tests {
    use lessor::{ExpiredBatch, LogIndex, Request, Response, Ttl};

    use crate::judge::invariant::harness::{
        Checked, History, batch, granted, lease, millis, promoted, renew, renewed, revoked,
    };
    use std::time::Duration;

    use super::*;
    use crate::judge::invariant::harness::Broken;

    fn primary() -> History<EarlyExpiry> {
        let mut history = History::<EarlyExpiry>::default();
        history.log(1, granted(7, 10_000));
        history.at(1_000);
        history.holds(promoted());
        history
    }

    fn expired(history: &mut History<EarlyExpiry>, at: u64) -> Result<Checked, Broken> {
        history.at(at);
        let batch: ExpiredBatch = batch(&[7]);
        history.check(Fact::Expired { batch: &batch })
    }

    #[test]
    fn timely_expiry_after_promotion() {
        assert_eq!(expired(&mut primary(), 12_000), Ok(Checked::Holds));
    }

    #[test]
    fn canary_promotion_omits_extension() {
        let broken = expired(&mut primary(), 11_999).expect_err("it is early");
        assert_eq!(broken.property, PropertyDef::S1);
    }

    #[test]
    fn canary_renew_keeps_old_deadline() {
        let mut history = primary();
        history.at(5_000);
        let request = renew(7);
        let response = renewed(10_000);
        let asked = millis(5_000);
        history.holds(Fact::RequestServed {
            request: &request,
            asked,
            came: Duration::ZERO,
            response: &response,
        });
        assert_eq!(expired(&mut history, 14_999).map_err(|b| b.property), Err(PropertyDef::S1));
        assert_eq!(expired(&mut history, 15_000), Ok(Checked::Holds));
    }

    #[test]
    fn canary_early_expiry_after_backward_step() {
        let mut history = primary();
        history.at(500);
        history.latest = millis(11_999);
        assert!(expired(&mut history, 500).is_err());
        history.latest = millis(12_000);
        assert_eq!(expired(&mut history, 500), Ok(Checked::Holds));
    }

    #[test]
    fn canary_new_grant_expires_early() {
        let mut history = History::<EarlyExpiry>::default();
        history.holds(promoted());
        history.log(1, granted(7, 10_000));
        assert_eq!(expired(&mut history, 9_999).map_err(|b| b.property), Err(PropertyDef::S1));
        assert_eq!(expired(&mut history, 10_000), Ok(Checked::Holds));
    }

    /// After a pause, a grant, its revoke and the next grant arrive in one delivery.
    #[test]
    fn earlier_lease_response_is_ignored() {
        let mut history = History::<EarlyExpiry>::default();
        history.holds(promoted());
        history.log(1, granted(7, 38_000));
        history.log(2, revoked(7));
        history.log(3, granted(7, 1_000));
        let request = Request::Grant { id: Some(lease(7)), ttl: Ttl::from_secs(38) };
        let ttl = Ttl::from_secs(38);
        let index = lessor::LogIndex(1);
        let response = Response::Granted { id: lease(7), ttl, index };
        let asked = millis(0);
        history.holds(Fact::RequestServed {
            request: &request,
            asked,
            came: Duration::ZERO,
            response: &response,
        });
        assert_eq!(expired(&mut history, 999).map_err(|b| b.property), Err(PropertyDef::S1));
        assert_eq!(expired(&mut history, 1_000), Ok(Checked::Holds));
    }

    #[test]
    fn canary_second_promotion_shortens_lease() {
        let mut history = primary();
        history.at(6_000);
        history.holds(Fact::Promoted { again: true, barrier: LogIndex(0) });
        assert_eq!(expired(&mut history, 16_999).map_err(|b| b.property), Err(PropertyDef::S1));
    }
}
