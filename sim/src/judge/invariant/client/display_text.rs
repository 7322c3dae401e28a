//! S24, display text: commands and requests display their TTL and their first six leases, in a form
//! that parses back.

use std::collections::BTreeSet;

use lessor::{Command, LeaseId, Request, Ttl};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};
use crate::model::text::{leases_of_command, leases_of_request};

#[derive(Debug, Default)]
pub(crate) struct DisplayText {
    /// Leases whose renew was checked. Its text depends on nothing else.
    renewed: BTreeSet<LeaseId>,
}

impl Invariant for DisplayText {
    wants!(Agreed Came);

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let (text, leases, ttl) = match fact {
            Fact::Agreed { entry, .. } => {
                let Some(command) = entry.proposal.as_ref().map(|it| &it.command) else {
                    return Ok(());
                };
                let ttl = if let Command::Grant { ttl, .. } = command { Some(*ttl) } else { None };
                (command.to_string(), leases_of_command(command), ttl)
            }
            Fact::Came { request, .. } => match request {
                Request::Renew { id } if !self.renewed.insert(*id) => return Ok(()),
                // It displays the request ID from which the lease ID derives.
                Request::GrantOnce { ttl, .. } => {
                    (request.to_string(), BTreeSet::new(), Some(*ttl))
                }
                Request::Grant { ttl, .. } => {
                    (request.to_string(), leases_of_request(request), Some(*ttl))
                }
                _ => (request.to_string(), leases_of_request(request), None),
            },
            _ => return Ok(()),
        };
        check(&text, &leases, ttl)?;
        checks.hold(&[Property::S24])
    }
}

fn check(text: &str, leases: &BTreeSet<LeaseId>, ttl: Option<Ttl>) -> Result<(), Broken> {
    if displays(text, leases, ttl) {
        return Ok(());
    }
    let what = format!("expected leases {leases:?} and TTL {ttl:?} in the text, got \"{text}\"");
    Err(Broken::new(Property::S24, what).about(leases.first().copied()))
}

fn displays(text: &str, leases: &BTreeSet<LeaseId>, ttl: Option<Ttl>) -> bool {
    let words = || text.split([' ', ',']).filter(|word| !word.is_empty());
    let named: BTreeSet<LeaseId> = words().filter_map(|word| word.parse().ok()).collect();
    named.intersection(leases).count() >= leases.len().min(SHOWN)
        && ttl.is_none_or(|ttl| words().any(|word| word.parse() == Ok(ttl)))
}

/// Longer lists are truncated.
const SHOWN: usize = 6;

#[cfg(test)]
mod tests {
    use lessor::Ticket;

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, lease, renew};

    /// Checks every text against lease 8.
    #[derive(Default)]
    struct Wrong;

    impl Invariant for Wrong {
        fn observe(
            &mut self,
            _: &Scene<'_>,
            _: &Fact<'_>,
            _: &mut Judgements,
        ) -> Result<(), Broken> {
            check("renew lease 8", &BTreeSet::from([lease(7)]), None)
        }
    }

    #[test]
    fn canary_text_names_wrong_lease() {
        let request = &renew(7);
        let came = || Fact::Came { ticket: Ticket(1), request };
        let right = History::<DisplayText>::default().check(came());
        assert_eq!(right.map_err(|broken| broken.property), Ok(Checked::Holds));
        let wrong = History::<Wrong>::default().check(came());
        assert_eq!(wrong.map_err(|broken| broken.property), Err(Property::S24));
    }

    #[test]
    fn displayed_ttl_round_trips() {
        let (leases, ttl) = (BTreeSet::from([lease(7)]), Ttl::from_millis(2_500));
        assert!(displays("grant lease 7, ttl 2.5s", &leases, Some(ttl)));
        for text in ["grant lease 7, ttl 2500s", "grant lease 7", ""] {
            assert!(!displays(text, &leases, Some(ttl)), "{text}");
        }
    }
}
