//! S22, every member serves: a member that takes requests to the one that leads refuses none because it does not lead
//! itself. If an answer names another one that leads, it comes from a member to which the request was taken.
//!
//! Needs members that forward. Broken by a weak handle that forgets to forward.

use lessor::{Request, RequestError};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

#[derive(Debug, Default)]
pub(crate) struct Forwarding;

impl Invariant for Forwarding {
    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        // Promotions and demotions are of the member that is asked.
        let Fact::Forwards { request, taken, answer } = fact else { return Ok(()) };
        if matches!(request, Request::Promote | Request::Demote) {
            return Ok(());
        }
        match answer {
            Err(RequestError::NotPrimary { leader: Some(leader) }) if !taken => {
                let what =
                    format!("{request}: refused, as member {leader} leads, which was not asked");
                Err(Broken::new(Property::S22, what).about(request.lease()))
            }
            _ if *taken => judged.hold(&[Property::S22]),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::MemberId;

    use super::*;
    use crate::judge::invariant::harness::{History, Judged, renew, renewed};

    #[test]
    fn canary_a_member_that_names_the_leader_and_does_not_ask_it_is_found() {
        let mut history = History::<Forwarding>::default();
        let (request, leader) = (&renew(7), Some(MemberId(2)));
        let (served, refused) = (&Ok(renewed(10_000)), &Err(RequestError::NotPrimary { leader }));
        let mut see = |taken, answer| {
            let fact = Fact::Forwards { request, taken, answer };
            history.see(fact).map_err(|broken| broken.property)
        };
        assert_eq!(see(true, served), Ok(Judged::Holds));
        assert_eq!(see(true, refused), Ok(Judged::Holds));
        assert_eq!(see(false, refused), Err(Property::S22));
        let nobody = &Err(RequestError::NotPrimary { leader: None });
        assert_eq!(see(false, nobody), Ok(Judged::NotConcerned));
    }
}
