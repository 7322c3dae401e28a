//! S9b, no stale leader: a renew succeeds only if no later term had a leader when it arrived. `oracle::lock` checks the same
//! for a store that has lost its lock.
//!
//! S2a, granted TTL: a lease gets the requested TTL, or the minimum if that is longer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{Command, Entry, LeaseId, MemberId, Request, Response, Term, Ttl};

use crate::judge::Subject;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};
use crate::model::Applied;
use crate::model::text;

/// Keeps every TTL that an ID was granted with, because one delivery can reuse the ID.
#[derive(Debug, Default)]
pub(crate) struct StaleLeader {
    elected: Vec<(Term, Duration)>,
    terms: BTreeMap<MemberId, Term>,
    granted: BTreeSet<(LeaseId, Ttl)>,
}

impl FactCheck for StaleLeader {
    wants!(Elected EntriesLost EntryApplied EntryCommitted LeadershipAnnounced RequestServed);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::EntryCommitted { entry, applied } => self.note_grant(entry, applied),
            // A standalone member's terms restart from its store.
            Fact::EntriesLost { .. } => self.elected.clear(),
            Fact::Elected { term, .. } => self.elected.push((*term, scene.now)),
            Fact::LeadershipAnnounced { term } => {
                self.terms.insert(scene.member, *term);
            }
            // A standalone member decides its response before the entry counts as committed.
            Fact::EntryApplied { entry, applied } => self.note_grant(entry, applied),
            Fact::RequestServed { request: Request::Renew { id }, came, .. } => {
                let term = self.terms.get(&scene.member).copied().unwrap_or_default();
                let later =
                    self.elected.iter().rev().find(|(later, at)| *later > term && at < came);
                if let Some((later, elected_at)) = later {
                    let renewer = self
                        .terms
                        .get(&scene.member)
                        .map_or("a member that has never led".to_owned(), |term| {
                            format!("term {term}'s")
                        });
                    let what = format!(
                        "expected term {later}'s leader to renew lease {id}, but {renewer} did"
                    );
                    let compared = [*elected_at, *came].map(Subject::Event);
                    return Err(Finding::new(PropertyDef::S9b, what).about(*id).with(compared));
                }
                return checks.pass(&[PropertyDef::S9b]);
            }
            Fact::RequestServed {
                request: Request::Grant { ttl: requested, .. },
                response: Response::Granted { id, ttl, .. },
                ..
            } => {
                if ttl < requested || !self.granted.contains(&(*id, *ttl)) {
                    let expected = if ttl < requested {
                        format!("at least the requested TTL ({requested})")
                    } else {
                        let logged = self.granted.iter().filter(|(lease, _)| lease == id);
                        let logged = Vec::from_iter(logged.map(|(_, ttl)| ttl));
                        format!("the logged TTL ({})", text::list(&logged, "none"))
                    };
                    let what = format!(
                        "expected {expected} in the response that grants lease {id}, got {ttl}"
                    );
                    return Err(Finding::new(PropertyDef::S2a, what).about(*id));
                }
                return checks.pass(&[PropertyDef::S2a]);
            }
            // An existing lease keeps its TTL.
            Fact::RequestServed {
                request: Request::GrantOnce { request, .. },
                response: Response::Granted { id, ttl, .. },
                ..
            } => {
                if *id != request.lease() || !self.granted.contains(&(*id, *ttl)) {
                    let what = format!(
                        "expected the logged lease of request {request}, got lease {id}, TTL \
                         {ttl}"
                    );
                    return Err(Finding::new(PropertyDef::S2a, what).about(*id));
                }
                return checks.pass(&[PropertyDef::S2a]);
            }
            _ => {}
        }
        Ok(())
    }
}

impl StaleLeader {
    fn note_grant(&mut self, entry: &Entry, applied: &Applied) {
        if let Some(proposal) = &entry.proposal
            && let Command::Grant { id, ttl } = proposal.command
            && applied.leases.contains(&id)
        {
            self.granted.insert((id, ttl));
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::{LogIndex, RequestId};

    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, granted, lease, millis, renew, renewed, revoked,
    };

    fn served(history: &mut History<StaleLeader>, came: u64) -> Result<Checked, PropertyDef> {
        let request = renew(7);
        let response = renewed(10_000);
        let asked = millis(came);
        let came = Duration::from_millis(came);
        let served = Fact::RequestServed { request: &request, asked, came, response: &response };
        history.check(served).map_err(|broken| broken.property)
    }

    fn leader() -> History<StaleLeader> {
        let mut history = History::<StaleLeader>::default();
        history.holds(Fact::Elected { term: Term(1), leader: MemberId(1) });
        history.holds(Fact::LeadershipAnnounced { term: Term(1) });
        history.log(1, granted(7, 10_000));
        history
    }

    #[test]
    fn canary_renew_by_stale_leader() {
        let mut history = leader();
        history.at(5_000);
        history.holds(Fact::Elected { term: Term(2), leader: MemberId(2) });
        assert_eq!(served(&mut history, 4_000), Ok(Checked::Holds));
        assert_eq!(served(&mut history, 5_001), Err(PropertyDef::S9b));
    }

    fn acknowledged(
        history: &mut History<StaleLeader>,
        requested: u64,
        acknowledged: u64,
    ) -> Result<Checked, PropertyDef> {
        let request = Request::Grant { id: Some(lease(7)), ttl: Ttl::from_millis(requested) };
        let ttl = Ttl::from_millis(acknowledged);
        let index = LogIndex(1);
        let response = Response::Granted { id: lease(7), ttl, index };
        let asked = millis(0);
        let served = Fact::RequestServed {
            request: &request,
            asked,
            came: Duration::ZERO,
            response: &response,
        };
        history.check(served).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_wrong_granted_ttl() {
        let mut history = leader();
        assert_eq!(acknowledged(&mut history, 10_001, 10_000), Err(PropertyDef::S2a));
        assert_eq!(acknowledged(&mut history, 10_000, 10_001), Err(PropertyDef::S2a));
        assert_eq!(acknowledged(&mut history, 9_999, 10_000), Ok(Checked::Holds));
    }

    #[test]
    fn canary_grant_once_returns_wrong_lease() {
        let mut history = leader();
        let request = RequestId(7);
        let id = request.lease();
        history.log(2, granted(id.get(), 10_000));
        let mut acknowledged = |id, secs| {
            let ttl = Ttl::from_secs(secs);
            let index = LogIndex(2);
            let request = Request::GrantOnce { request, ttl: Ttl::from_secs(20) };
            let response = Response::Granted { id, ttl, index };
            let asked = millis(0);
            let served = Fact::RequestServed {
                request: &request,
                asked,
                came: Duration::ZERO,
                response: &response,
            };
            history.check(served).map_err(|broken| broken.property)
        };
        assert_eq!(acknowledged(id, 10), Ok(Checked::Holds));
        assert_eq!(acknowledged(id, 20), Err(PropertyDef::S2a));
        assert_eq!(acknowledged(lease(7), 10), Err(PropertyDef::S2a));
    }

    #[test]
    fn response_about_reused_id() {
        let mut history = leader();
        history.log(2, revoked(7));
        history.log(3, granted(7, 2_000));
        assert_eq!(acknowledged(&mut history, 10_000, 10_000), Ok(Checked::Holds));
    }
}
