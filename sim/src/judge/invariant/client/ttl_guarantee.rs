//! S2, TTL guarantee: after a successful grant or renew *sent* at `s` on the client's clock, the
//! lease exists until `s + ttl * (1 - r) / (1 + r)`, unless a client revokes it.
//!
//! S1c, checkpoint safety: if a lease is guaranteed until `u`, a checkpoint leaves it `x` only if
//! `u <= now + x * (1 - r) / (1 + r)`, so that a failover cannot shorten it.
//!
//! L2, lease survival: S2 holds for requests sent after the faults, whatever clocks did before.
//!
//! All three properties need clock drift of at most `r` and no forward step; L2 needs that only after the faults.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Command, LeaseId, Ttl};

use super::revokes::Revokes;
use crate::judge::Subject;
use crate::judge::invariant::{
    Fact, FactCheck, Finding, Judgements, PropertyDef, Scene, guaranteed_by,
};

/// The guaranteed end of each lease.
#[derive(Debug, Default)]
pub(crate) struct TtlGuarantee {
    until: BTreeMap<LeaseId, Duration>,
    /// Like `until`, for requests sent after the faults.
    healed_until: BTreeMap<LeaseId, Duration>,
    /// When the response that gave each lease its guarantee arrived.
    promised_at: BTreeMap<LeaseId, Duration>,
    revokes: Revokes,
    /// When a client's revoke last ended a lease with each ID.
    revoked_at: BTreeMap<LeaseId, Duration>,
}

impl FactCheck for TtlGuarantee {
    wants!(EntryCommitted RequestSent ResponseReceived);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        self.revokes.note(fact);
        match fact {
            Fact::ResponseReceived { request, sent, answer: Ok(response), .. } => {
                let Some((id, ttl)) = guaranteed_by(scene.state, request, response) else {
                    return Ok(());
                };
                // The response may be about the revoked lease, however often its ID has been granted since.
                if self.revoked_at.get(&id).is_some_and(|revoked| revoked > sent) {
                    return Ok(());
                }
                let until =
                    sent.saturating_add(guaranteed_part(ttl.as_duration(), scene.bound_ppm));
                let guarantee = self.until.entry(id).or_default();
                if until > *guarantee {
                    *guarantee = until;
                    self.promised_at.insert(id, scene.now);
                }
                if scene.healed.is_some_and(|healed| healed <= *sent) {
                    let guarantee = self.healed_until.entry(id).or_default();
                    *guarantee = until.max(*guarantee);
                }
                return match scene.state.leases.get(&id) {
                    None => self.check(scene, id, checks),
                    Some(lease) => self.check_checkpoint(scene, id, lease.checkpoint(), checks),
                };
            }
            Fact::EntryCommitted { entry, applied } => {
                if let Some((id, _)) = &applied.revoked {
                    self.revoked_at.extend(self.revokes.has(*id).then_some((*id, scene.lessees)));
                    return self.check(scene, *id, checks);
                }
                match &entry.proposal.as_ref().map(|proposal| &proposal.command) {
                    Some(Command::Grant { id, .. }) if applied.leases.contains(id) => {
                        // A reused ID inherits no guarantee.
                        self.until.remove(id);
                        self.healed_until.remove(id);
                    }
                    Some(Command::Checkpoint { checkpoints }) => {
                        for checkpoint in checkpoints {
                            let id = checkpoint.id;
                            let left = checkpoint.remaining;
                            if applied.leases.contains(&id) {
                                self.check_checkpoint(scene, id, left, checks)?;
                            }
                        }
                    }
                    _ => {}
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl TtlGuarantee {
    fn finding(&self, property: PropertyDef, id: LeaseId, what: String) -> Finding {
        let promise = self.promised_at.get(&id).copied().map(Subject::Event);
        Finding::new(property, what).about(id).with(promise)
    }

    /// Checks that the lease was allowed to end.
    fn check(
        &self,
        scene: &Scene<'_>,
        id: LeaseId,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let guarantees = [
            (PropertyDef::S2, self.until.get(&id).filter(|_| scene.clocks_hold)),
            (PropertyDef::L2, self.healed_until.get(&id)),
        ];
        for (property, until) in guarantees {
            let Some(until) = until else { continue };
            if *until > scene.lessees && !self.revokes.has(id) {
                let short = until.saturating_sub(scene.lessees);
                let what = format!("expected lease {id} to last another {short:?}, but it is gone");
                return Err(self.finding(property, id, what));
            }
            checks.add_one(property);
        }
        Ok(())
    }

    /// Checks `left`, which is all that the lease would keep after a failover.
    fn check_checkpoint(
        &self,
        scene: &Scene<'_>,
        id: LeaseId,
        left: Option<Ttl>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let (Some(until), Some(left)) = (self.until.get(&id), left) else { return Ok(()) };
        if !scene.clocks_hold {
            return Ok(());
        }
        let end = scene.lessees + guaranteed_part(left.as_duration(), scene.bound_ppm) + ROUNDING;
        if *until > end {
            let short = until.saturating_sub(end);
            let what = format!(
                "expected lease {id}'s checkpoint to cover its guarantee, got {left}, \
                 {short:?} short"
            );
            return Err(self.finding(PropertyDef::S1c, id, what));
        }
        checks.pass(&[PropertyDef::S1c])
    }
}

/// A checkpoint is in whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);

/// The part of a TTL that survives the worst allowed drift of two clocks.
pub(crate) fn guaranteed_part(ttl: Duration, bound_ppm: u32) -> Duration {
    let less = 1_000_000 - u128::from(bound_ppm);
    let more = 1_000_000 + u128::from(bound_ppm);
    let nanos = ttl.as_nanos().saturating_mul(less) / more;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use lessor::{Request, RequestError, Response};

    use super::*;
    use crate::judge::invariant::harness::{
        Checked, History, checkpointed, granted, lease, renew, renewed, revoked,
    };

    fn answered<'a>(
        request: &'a Request,
        sent: Duration,
        answer: &'a Result<Response, RequestError>,
    ) -> Fact<'a> {
        Fact::ResponseReceived { request, began: sent, sent, answer }
    }

    fn guaranteed_until_15_s() -> History<TtlGuarantee> {
        let mut history = History::<TtlGuarantee>::default();
        history.log(1, granted(7, 10_000));
        history.at(5_100);
        let request = renew(7);
        let answer = Ok(renewed(10_000));
        let sent = Duration::from_secs(5);
        history.holds(answered(&request, sent, &answer));
        history
    }

    #[test]
    fn canary_lease_ends_before_guarantee() {
        let mut history = guaranteed_until_15_s();
        history.at(14_999);
        assert_eq!(history.try_log(2, revoked(7)).map_err(|b| b.property), Err(PropertyDef::S2));
    }

    #[test]
    fn lease_ends_after_guarantee() {
        let mut history = guaranteed_until_15_s();
        history.at(15_000);
        assert_eq!(history.try_log(2, revoked(7)), Ok(Checked::Holds));
    }

    #[test]
    fn canary_drift_shortens_guarantee() {
        for (bound_ppm, kept) in [(0, false), (100_000, true)] {
            let mut history = History::<TtlGuarantee>::default();
            history.bound_ppm = bound_ppm;
            history.log(1, granted(7, 10_000));
            let request = renew(7);
            let answer = Ok(renewed(11_000));
            let sent = Duration::ZERO;
            // The response is about another lease.
            history.holds(answered(&request, sent, &answer));
            let answer = Ok(renewed(10_000));
            history.holds(answered(&request, sent, &answer));
            // 10 s * 0.9 / 1.1 is 8.18 s.
            history.at(8_200);
            assert_eq!(history.try_log(2, revoked(7)).is_ok(), kept, "{bound_ppm}");
        }
    }

    #[test]
    fn excess_drift_voids_guarantee() {
        let mut history = guaranteed_until_15_s();
        history.clocks_hold = false;
        assert_eq!(history.try_log(2, revoked(7)), Ok(Checked::Skipped));
    }

    #[test]
    fn canary_lease_lost_after_healing() {
        for (healed, property) in [(5_001, None), (5_000, Some(PropertyDef::L2))] {
            let mut history = History::<TtlGuarantee>::default();
            history.clocks_hold = false;
            history.healed = Some(Duration::from_millis(healed));
            history.log(1, granted(7, 10_000));
            let request = renew(7);
            let answer = Ok(renewed(10_000));
            let sent = Duration::from_secs(5);
            history.holds(answered(&request, sent, &answer));
            history.at(14_999);
            let gone = history.try_log(2, revoked(7));
            assert_eq!(gone.err().map(|broken| broken.property), property);
        }
    }

    #[test]
    fn canary_checkpoint_shorter_than_guarantee() {
        // The lease is guaranteed until 15 s.
        let mut history = guaranteed_until_15_s();
        history.at(7_000);
        assert_eq!(history.try_log(2, checkpointed(7, 8_000)), Ok(Checked::Holds));
        let short = history.try_log(3, checkpointed(7, 7_998));
        assert_eq!(short.map_err(|broken| broken.property), Err(PropertyDef::S1c));
    }

    #[test]
    fn canary_renew_keeps_stale_checkpoint() {
        let mut history = History::<TtlGuarantee>::default();
        history.log(1, granted(7, 10_000));
        history.log(2, checkpointed(7, 5_000));
        let request = renew(7);
        let answer = Ok(renewed(10_000));
        let sent = Duration::ZERO;
        let acknowledged = answered(&request, sent, &answer);
        assert_eq!(
            history.check(acknowledged).map_err(|broken| broken.property),
            Err(PropertyDef::S1c)
        );
    }

    #[test]
    fn client_revoke_ends_guarantee() {
        let mut history = guaranteed_until_15_s();
        let request = Request::Revoke { id: lease(7) };
        history.holds(Fact::RequestSent { request: &request });
        assert_eq!(history.try_log(2, revoked(7)), Ok(Checked::Holds));
    }

    #[test]
    fn canary_regranted_lease_ends_early() {
        let mut history = guaranteed_until_15_s();
        let request = Request::Revoke { id: lease(7) };
        history.holds(Fact::RequestSent { request: &request });
        history.log(2, revoked(7));
        history.holds(answered(&request, Duration::ZERO, &Ok(Response::Done)));
        history.log(3, granted(7, 60_000));
        let request = renew(7);
        let sent = Duration::from_secs(6);
        let answer = Ok(renewed(60_000));
        history.holds(answered(&request, sent, &answer));
        history.at(30_000);
        assert_eq!(history.try_log(4, revoked(7)).map_err(|b| b.property), Err(PropertyDef::S2));
    }

    #[test]
    fn canary_stale_primary_renews_revoked_lease() {
        let mut history = History::<TtlGuarantee>::default();
        history.log(1, granted(7, 10_000));
        history.at(12_000);
        history.log(2, revoked(7));
        let request = renew(7);
        let answer = Ok(renewed(10_000));
        let sent = Duration::from_secs(11);
        let acknowledged = answered(&request, sent, &answer);
        assert_eq!(history.check(acknowledged).map_err(|b| b.property), Err(PropertyDef::S2));
    }
}
