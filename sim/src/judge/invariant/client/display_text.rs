//! S24, the words are true: a command and a request name the leases that they are about, of a long list the first six,
//! and the ttl that they give. Each reads back as what it was.
//!
//! Needs nothing. Broken by a text that leaves out its lease, and by a ttl in another unit.

use std::collections::BTreeSet;

use lessor::{Command, LeaseId, Request, Ttl};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};
use crate::model::text::{leases_of_command, leases_of_request};

#[derive(Debug, Default)]
pub(crate) struct DisplayText;

impl Invariant for DisplayText {
    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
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
                // It names the request that the id follows from.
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
        judge(&text, &leases, ttl)?;
        judged.hold(&[Property::S24])
    }
}

fn judge(text: &str, leases: &BTreeSet<LeaseId>, ttl: Option<Ttl>) -> Result<(), Broken> {
    if tells(text, leases, ttl) {
        return Ok(());
    }
    let what = format!("\"{text}\" is said, of leases {leases:?} and ttl {ttl:?}");
    Err(Broken::new(Property::S24, what).about(leases.first().copied()))
}

/// Whether a text names so many of the leases as it has to, and the ttl.
fn tells(text: &str, leases: &BTreeSet<LeaseId>, ttl: Option<Ttl>) -> bool {
    let words = || text.split([' ', ',']).filter(|word| !word.is_empty());
    let named: BTreeSet<LeaseId> = words().filter_map(|word| word.parse().ok()).collect();
    named.intersection(leases).count() >= leases.len().min(SHOWN)
        && ttl.is_none_or(|ttl| words().any(|word| word.parse() == Ok(ttl)))
}

/// How many of a list are named.
const SHOWN: usize = 6;

#[cfg(test)]
mod tests {
    use lessor::Ticket;

    use super::*;
    use crate::judge::invariant::harness::{History, Judged, lease, renew};

    /// Judges that everything is said of lease 8.
    #[derive(Default)]
    struct Wrong;

    impl Invariant for Wrong {
        fn observe(
            &mut self,
            _: &Scene<'_>,
            _: &Fact<'_>,
            _: &mut Judgements,
        ) -> Result<(), Broken> {
            judge("renew lease 8", &BTreeSet::from([lease(7)]), None)
        }
    }

    #[test]
    fn canary_words_of_another_lease_are_found() {
        let request = &renew(7);
        let came = || Fact::Came { ticket: Ticket(1), request };
        let right = History::<DisplayText>::default().see(came());
        assert_eq!(right.map_err(|broken| broken.property), Ok(Judged::Holds));
        let wrong = History::<Wrong>::default().see(came());
        assert_eq!(wrong.map_err(|broken| broken.property), Err(Property::S24));
    }

    #[test]
    fn a_ttl_reads_back_as_what_it_was() {
        let (leases, ttl) = (BTreeSet::from([lease(7)]), Ttl::from_millis(2_500));
        assert!(tells("grant lease 7, ttl 2.5s", &leases, Some(ttl)));
        for text in ["grant lease 7, ttl 2500s", "grant lease 7", ""] {
            assert!(!tells(text, &leases, Some(ttl)), "{text}");
        }
    }
}
