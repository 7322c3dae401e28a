//! S7, no resurrection: a member neither expires nor finds a revoked lease, unless it is granted
//! again.
//!
//! S9a, no renew after revoke: a member does not renew a revoked lease either.

use lessor::{Request, Response};

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct Resurrection;

impl FactCheck for Resurrection {
    wants!(Expired RequestServed);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let exists = |id| scene.state.leases.contains_key(id);
        match fact {
            Fact::Expired { batch } => match batch.leases.iter().find(|id| !exists(id)) {
                Some(id) => {
                    let what = format!("expected revoked lease {id} to stay gone, but it expired");
                    Err(Finding::new(PropertyDef::S7, what).about(*id))
                }
                None => checks.pass(&[PropertyDef::S7]),
            },
            Fact::RequestServed { request: Request::Renew { id }, .. } => {
                if exists(id) || scene.renewed_and_gone.contains(id) {
                    return checks.pass(&[PropertyDef::S9a]);
                }
                let what =
                    format!("expected a renew of revoked lease {id} to fail, but it succeeded");
                Err(Finding::new(PropertyDef::S9a, what).about(*id))
            }
            Fact::RequestServed {
                request: Request::Lookup { id },
                response: Response::Lookup(found),
                ..
            } => {
                let items = scene.state.leases.get(id).map(|lease| &lease.items);
                if found.as_ref().map(|found| found.items.iter().collect::<Vec<_>>())
                    == items.map(|items| items.iter().collect())
                {
                    return checks.pass(&[PropertyDef::S7]);
                }
                let what =
                    format!("expected a lookup of lease {id} to match the log, but it differs");
                Err(Finding::new(PropertyDef::S7, what).about(*id))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::{LeaseRecord, LeaseStatus, Ttl};
    use std::time::Duration;

    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, batch, granted, lease, millis, renew, renewed, revoked,
    };

    fn gone() -> History<Resurrection> {
        let mut history = History::<Resurrection>::default();
        history.log(1, granted(7, 10_000));
        let batch = batch(&[7]);
        history.holds(Fact::Expired { batch: &batch });
        history.log(2, revoked(7));
        history
    }

    #[test]
    fn canary_expiry_after_revoke() {
        let batch = batch(&[7]);
        let expired = Fact::Expired { batch: &batch };
        assert_eq!(gone().check(expired).map_err(|b| b.property), Err(PropertyDef::S7));
    }

    #[test]
    fn canary_renew_after_revoke() {
        let request = renew(7);
        let response = renewed(10_000);
        let served = Fact::RequestServed {
            request: &request,
            asked: millis(0),
            came: Duration::ZERO,
            response: &response,
        };
        assert_eq!(gone().check(served).map_err(|b| b.property), Err(PropertyDef::S9a));
    }

    #[test]
    fn canary_lookup_finds_revoked_lease() {
        let record = LeaseRecord { id: lease(7), ttl: Ttl::from_secs(10), remaining: None };
        let status = LeaseStatus { record, remaining: Duration::ZERO, items: Vec::new() };
        let request = Request::Lookup { id: lease(7) };
        let response = Response::Lookup(Some(status));
        let served = Fact::RequestServed {
            request: &request,
            asked: millis(0),
            came: Duration::ZERO,
            response: &response,
        };
        assert_eq!(gone().check(served).map_err(|b| b.property), Err(PropertyDef::S7));
        let response = Response::Lookup(None);
        let served = Fact::RequestServed {
            request: &request,
            asked: millis(0),
            came: Duration::ZERO,
            response: &response,
        };
        assert_eq!(gone().check(served), Ok(Checked::Holds));
    }
}
