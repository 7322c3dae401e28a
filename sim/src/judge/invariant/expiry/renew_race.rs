//! S1d, renew before expiry: a lease does not expire while a timely renew is pending within its
//! request timeout. Such a renew gets `LeaseNotFound` only if a client revoked the lease, or the leader
//! of a later term did. That leader knows nothing of the renews that wait at a deposed primary.
//!
//! A renew is timely if it was sent before the deadline, so that a slow commit or quorum check
//! cannot end a renewed lease. A busy host may deliver it late, unless a timer or batch has passed
//! the deadline since.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Error, Instant, LeaseId, MemberId, Request, RequestError, Term, Ticket};

use super::earliest::Earliest;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};
use crate::model::Lease;

/// Each primary's timely, undecided renews.
#[derive(Debug, Default)]
pub(crate) struct RenewRace {
    earliest: Earliest,
    pending: BTreeMap<(MemberId, LeaseId), Vec<(Ticket, Instant)>>,
    leases: BTreeMap<(MemberId, Ticket), LeaseId>,
    /// The time of each member's last timer.
    last_timer: BTreeMap<MemberId, Instant>,
    expiring: BTreeSet<(MemberId, LeaseId)>,
    revoked_by_client: BTreeSet<LeaseId>,
    /// The term that each member was last told to lead.
    terms: BTreeMap<MemberId, Term>,
    /// The term of each lease's last committed revoke.
    revoked_in: BTreeMap<LeaseId, Term>,
}

impl FactCheck for RenewRace {
    wants!(
        Demoted EntryApplied EntryCommitted Expired LeadershipAnnounced Promoted RequestCancelled
        RequestReceived RequestSent RequestServed ResponseDecided StoreOpened TimerFired
    );

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        self.earliest.note(scene, fact);
        match fact {
            Fact::RequestSent { request: Request::Revoke { id } } => {
                self.revoked_by_client.insert(*id);
            }
            Fact::RequestReceived { ticket, request: Request::Renew { id } } => {
                let renewed = (scene.member, *id);
                let due = self.earliest.of(scene.member, *id).map(|bound| bound.deadline);
                let last_timer = self.last_timer.get(&scene.member).copied().unwrap_or_default();
                let in_time = due.is_some_and(|due| scene.clock.max(last_timer) < due);
                let is_retired = scene.state.leases.get(id).is_some_and(Lease::is_retired);
                if in_time && !is_retired && !self.expiring.contains(&renewed) {
                    self.pending.entry(renewed).or_default().push((*ticket, scene.latest));
                    self.leases.insert((scene.member, *ticket), *id);
                }
            }
            Fact::TimerFired { .. } => {
                self.last_timer.insert(scene.member, scene.latest);
            }
            Fact::LeadershipAnnounced { term } => {
                self.terms.insert(scene.member, *term);
            }
            Fact::EntryCommitted { entry, applied } => {
                if let Some((id, _)) = &applied.revoked {
                    self.revoked_in.insert(*id, entry.term);
                }
            }
            Fact::EntryApplied { applied, .. } => {
                if let Some((id, _)) = &applied.revoked {
                    self.expiring.remove(&(scene.member, *id));
                }
            }
            Fact::RequestCancelled { ticket } => {
                self.complete(scene.member, *ticket);
            }
            Fact::ResponseDecided { ticket, answer } => {
                let Some(id) = self.complete(scene.member, *ticket) else { return Ok(()) };
                let refused = **answer == Err(RequestError::Refused(Error::LeaseNotFound));
                if refused && !self.is_revoked_by_another(scene.member, id) {
                    let what =
                        format!("expected a timely renew of lease {id} to succeed, but it is gone");
                    return Err(Finding::new(PropertyDef::S1d, what).about(id));
                }
                return checks.pass(&[PropertyDef::S1d]);
            }
            Fact::Demoted => {
                self.pending.retain(|(member, _), _| *member != scene.member);
                self.leases.retain(|(member, _), _| *member != scene.member);
                self.expiring.retain(|(member, _)| *member != scene.member);
            }
            Fact::StoreOpened { .. } => {
                self.last_timer.remove(&scene.member);
            }
            Fact::Expired { batch } => {
                for id in &batch.leases {
                    if let Some(arrived) = self.pending_since(scene, *id) {
                        let since = scene.latest.saturating_since(arrived);
                        let what = format!(
                            "expected lease {id} to await a renew of {since:.3?} ago, but it \
                             expired"
                        );
                        return Err(Finding::new(PropertyDef::S1d, what).about(*id));
                    }
                    self.expiring.insert((scene.member, *id));
                }
                return checks.pass(&[PropertyDef::S1d]);
            }
            _ => {}
        }
        Ok(())
    }
}

impl RenewRace {
    /// Whether a client or a successor of this primary has revoked the lease.
    fn is_revoked_by_another(&self, primary: MemberId, id: LeaseId) -> bool {
        let terms = self.revoked_in.get(&id).zip(self.terms.get(&primary));
        self.revoked_by_client.contains(&id) || terms.is_some_and(|(revoke, own)| revoke > own)
    }

    /// The arrival of the lease's oldest pending renew.
    fn pending_since(&self, scene: &Scene<'_>, id: LeaseId) -> Option<Instant> {
        let pending_since =
            self.pending.get(&(scene.member, id))?.iter().map(|(_, arrived)| *arrived);
        let over = |arrived: &Instant| {
            arrived.saturating_add(scene.config.request_timeout) <= scene.latest
        };
        pending_since.filter(|arrived| !over(arrived)).min()
    }

    /// Stops tracking a renew, and returns its lease.
    fn complete(&mut self, member: MemberId, ticket: Ticket) -> Option<LeaseId> {
        let id = self.leases.remove(&(member, ticket))?;
        if let Some(pending) = self.pending.get_mut(&(member, id)) {
            pending.retain(|(other, _)| *other != ticket);
            if pending.is_empty() {
                self.pending.remove(&(member, id));
            }
        }
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, batch, granted, lease, millis, promoted, renew, renewed, revoked,
    };

    const TICKET: Ticket = Ticket(1);

    /// A lease due at 10 s, with a pending renew.
    fn renewed_at(arrived: u64) -> History<RenewRace> {
        let mut history = History::<RenewRace>::default();
        history.holds(promoted());
        history.log(1, granted(7, 10_000));
        history.at(arrived);
        history.holds(Fact::RequestReceived { ticket: TICKET, request: &renew(7) });
        history
    }

    fn expires_at(history: &mut History<RenewRace>, at: u64) -> Result<Checked, PropertyDef> {
        history.at(at);
        history.check(Fact::Expired { batch: &batch(&[7]) }).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_expiry_overtakes_renew() {
        assert_eq!(expires_at(&mut renewed_at(9_999), 10_000), Err(PropertyDef::S1d));
        assert_eq!(expires_at(&mut renewed_at(10_000), 10_000), Ok(Checked::Holds));
    }

    #[test]
    fn canary_expiry_overtakes_delayed_renew() {
        let taken_late = |timer: bool| {
            let mut history = History::<RenewRace>::default();
            history.holds(promoted());
            history.log(1, granted(7, 10_000));
            history.at(10_500);
            if timer {
                history.holds(Fact::TimerFired { idle: false });
            }
            history.latest = millis(10_500);
            history.at(9_999);
            history.holds(Fact::RequestReceived { ticket: TICKET, request: &renew(7) });
            expires_at(&mut history, 10_600)
        };
        assert_eq!(taken_late(false), Err(PropertyDef::S1d));
        assert_eq!(taken_late(true), Ok(Checked::Holds));
    }

    #[test]
    fn renew_defers_expiry_until_timeout() {
        // The request timeout is seven seconds.
        assert_eq!(expires_at(&mut renewed_at(9_000), 15_999), Err(PropertyDef::S1d));
        assert_eq!(expires_at(&mut renewed_at(9_000), 16_000), Ok(Checked::Holds));
    }

    #[test]
    fn cancelled_renew_allows_expiry() {
        let mut history = renewed_at(9_000);
        history.holds(Fact::RequestCancelled { ticket: TICKET });
        assert_eq!(expires_at(&mut history, 10_000), Ok(Checked::Holds));
    }

    #[test]
    fn completed_renew_allows_expiry() {
        let mut history = renewed_at(9_000);
        let answer = Ok(renewed(10_000));
        let decided = Fact::ResponseDecided { ticket: TICKET, answer: &answer };
        assert_eq!(history.check(decided), Ok(Checked::Holds));
        assert_eq!(expires_at(&mut history, 19_000), Ok(Checked::Holds));
        let mut history = renewed_at(9_000);
        history.holds(Fact::Demoted);
        history.holds(promoted());
        assert_eq!(expires_at(&mut history, 30_000), Ok(Checked::Holds));
    }

    #[test]
    fn canary_timely_renew_not_found() {
        let answer = Err(RequestError::Refused(Error::LeaseNotFound));
        for (is_revoked, verdict) in [(true, Ok(Checked::Holds)), (false, Err(PropertyDef::S1d))] {
            let mut history = renewed_at(9_000);
            if is_revoked {
                history.holds(Fact::RequestSent { request: &Request::Revoke { id: lease(7) } });
            }
            history.log(2, revoked(7));
            let decided = history.check(Fact::ResponseDecided { ticket: TICKET, answer: &answer });
            assert_eq!(decided.map_err(|broken| broken.property), verdict);
        }
    }

    #[test]
    fn only_a_later_term_may_revoke_despite_a_renew() {
        let answer = Err(RequestError::Refused(Error::LeaseNotFound));
        // The revoke is an entry of term 1.
        for (own, verdict) in [(0, None), (1, Some(PropertyDef::S1d)), (2, Some(PropertyDef::S1d))]
        {
            let mut history = renewed_at(9_000);
            history.holds(Fact::LeadershipAnnounced { term: Term(own) });
            history.log(2, revoked(7));
            let decided = history.check(Fact::ResponseDecided { ticket: TICKET, answer: &answer });
            assert_eq!(decided.err().map(|broken| broken.property), verdict);
        }
    }
}
