//! The work that a healthy majority must complete. Each obligation must be met within one bound of when it arose, or of
//! the last fault that postponed it. The property identifies what was still pending:
//!
//! - L10, start-up and shutdown: a member is starting or stopping.
//! - L7, leader election: there is no primary, or there is still an election after the bound.
//! - L21, membership progress: a member is yet to be added or removed.
//! - L6, eventual response: a request has no response.
//! - L12, request progress: the audit cannot write, lock, renew, read or watch through a member.
//! - L3, convergence: a member has not stored a committed entry.
//! - L1, timely revoke: a lease exists past its deadline.
//! - L11, deletion retry: a host has keys of ended leases.
//! - L19, wake-up: a client waits for a lock, or has left an item in a queue.
//! - L23, eventual expiry: clients can still read a lease that none of them renews.
//! - L24, idle resources: a member or a client has not released what it needs only while it is busy.

use std::time::Duration;

use lessor::{LeaseId, MemberId};

use crate::judge::{Finding, PropertyDef, Topic};
use crate::model::text;
use crate::scenario::Need;

pub(crate) const WAKE_UP: PropertyDef =
    PropertyDef::liveness("L19", "wake-up").needing(&[Need::Recipes, Need::ManySeeds]);
pub(crate) const EVENTUAL_EXPIRY: PropertyDef = PropertyDef::liveness("L23", "eventual expiry");
pub(crate) const IDLE_RESOURCES: PropertyDef =
    PropertyDef::liveness("L24", "idle resources").needing(&[Need::BuiltInHost]);
pub(crate) const MEMBERSHIP_PROGRESS: PropertyDef =
    PropertyDef::liveness("L21", "membership progress")
        .rare()
        .showing(&[Topic::Snapshot, Topic::Message]);

/// Pending work that must complete within the bound.
#[derive(Clone, Debug)]
pub(crate) struct Obligation {
    pub(crate) property: PropertyDef,
    /// When the obligation arose; for a lease, that may be in the future.
    pub(crate) since: Duration,
    /// The text that follows "expected" in the failure message.
    pub(crate) expected: String,
    pub(crate) member: Option<MemberId>,
    pub(crate) lease: Option<LeaseId>,
}

impl Obligation {
    pub(crate) fn new(property: impl Into<PropertyDef>, since: Duration, expected: String) -> Self {
        Self { property: property.into(), since, expected, member: None, lease: None }
    }

    pub(crate) fn at(self, member: MemberId) -> Self {
        Self { member: Some(member), ..self }
    }

    pub(crate) fn about(self, lease: impl Into<Option<LeaseId>>) -> Self {
        Self { lease: lease.into(), ..self }
    }
}

/// A period without faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Healthy {
    pub(crate) since: Duration,
    pub(crate) bound: Duration,
}

impl Healthy {
    /// Fails for the first obligation that is overdue, and names a few of the others.
    pub(crate) fn check(self, now: Duration, pending: &[Obligation]) -> Result<(), Finding> {
        let mut overdue = pending.iter().filter(|it| self.is_overdue(now, it.since));
        let Some(first) = overdue.next() else { return Ok(()) };
        let others: Vec<_> = overdue.take(3).map(|it| it.expected.as_str()).collect();
        let mut message = format!(
            "expected {}, but that is still pending {} after {}, without a fault",
            first.expected,
            text::span(self.bound),
            text::moment(first.since.max(self.since)),
        );
        if !others.is_empty() {
            message = format!("{message}; also pending: {}", others.join("; "));
        }
        Err(Finding {
            member: first.member,
            lease: first.lease,
            ..Finding::new(first.property, message)
        })
    }

    /// Fails if no fault explains an election at this time.
    pub(crate) fn check_election(self, now: Duration, leader: MemberId) -> Result<(), Finding> {
        if !self.is_overdue(now, Duration::ZERO) {
            return Ok(());
        }
        let since = text::moment(self.since);
        let message = format!(
            "expected a lasting leader without a fault since {since}, got another election"
        );
        Err(Finding::new(PropertyDef::L7, message).of(leader))
    }

    /// Whether an obligation that arose at `since` should be met by now.
    pub(crate) fn is_overdue(self, now: Duration, since: Duration) -> bool {
        now >= since.max(self.since).saturating_add(self.bound)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::is_disabled;

    const HEALTHY: Healthy = Healthy { since: secs(10), bound: secs(30) };

    const fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    fn id(result: Result<(), Finding>) -> Option<String> {
        Some(result.err()?.id.into_string()).filter(|id| !is_disabled(id))
    }

    #[test]
    fn canary_overdue_obligation() {
        let shared = ["L1", "L3", "L6", "L7", "L10", "L11", "L12"].map(PropertyDef::of_id);
        for property in shared.into_iter().map(Option::unwrap).chain([
            WAKE_UP,
            MEMBERSHIP_PROGRESS,
            EVENTUAL_EXPIRY,
            IDLE_RESOURCES,
        ]) {
            // A fault postpones the first obligation; the second arose after the fault.
            for (since, due) in [(2, 40), (25, 55)] {
                let pending = [Obligation::new(property, secs(since), "it".to_owned())];
                assert_eq!(id(HEALTHY.check(secs(due - 1), &pending)), None);
                assert_eq!(id(HEALTHY.check(secs(due), &pending)).as_deref(), Some(property.id));
            }
        }
    }

    #[test]
    fn canary_endless_elections() {
        assert_eq!(id(HEALTHY.check_election(secs(39), MemberId(2))), None);
        assert_eq!(id(HEALTHY.check_election(secs(40), MemberId(2))).as_deref(), Some("L7"));
    }

    #[test]
    fn message_lists_pending_work() {
        let pending = ["a primary", "a response"]
            .map(|expected| Obligation::new(PropertyDef::L7, secs(0), expected.to_owned()));
        assert_eq!(
            HEALTHY.check(secs(40), &pending).unwrap_err().message,
            "expected a primary, but that is still pending 30s after 10.000, without a fault; also pending: \
             a response"
        );
    }
}
