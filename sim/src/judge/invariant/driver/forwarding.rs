//! S22, forwarding: a forwarding member returns `NotPrimary` with a known leader only if it has
//! forwarded the request.

use lessor::{Request, RequestError};

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct Forwarding;

impl FactCheck for Forwarding {
    wants!(ForwarderResponded);

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        // Promotions and demotions are never forwarded.
        let Fact::ForwarderResponded { request, taken, answer } = fact else { return Ok(()) };
        if matches!(request, Request::Promote | Request::Demote) {
            return Ok(());
        }
        match answer {
            Err(RequestError::NotPrimary { leader: Some(leader) }) if !taken => {
                let what =
                    format!("expected {request} to go to leader {leader}, but it was rejected");
                Err(Finding::new(PropertyDef::S22, what).about(request.lease()))
            }
            _ if *taken => checks.pass(&[PropertyDef::S22]),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::MemberId;

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, renew, renewed};

    #[test]
    fn canary_request_not_forwarded() {
        let mut history = History::<Forwarding>::default();
        let request = &renew(7);
        let leader = Some(MemberId(2));
        let served = &Ok(renewed(10_000));
        let refused = &Err(RequestError::NotPrimary { leader });
        let mut see = |taken, answer| {
            let fact = Fact::ForwarderResponded { request, taken, answer };
            history.check(fact).map_err(|broken| broken.property)
        };
        assert_eq!(see(true, served), Ok(Checked::Holds));
        assert_eq!(see(true, refused), Ok(Checked::Holds));
        assert_eq!(see(false, refused), Err(PropertyDef::S22));
        let leaderless = &Err(RequestError::NotPrimary { leader: None });
        assert_eq!(see(false, leaderless), Ok(Checked::Skipped));
    }
}
