//! Legitimate delays of expiry: pending renews and subscriber backpressure.

use std::collections::BTreeMap;

use lessor::{Instant, LeaseId, MemberId, Request, Ticket};

use super::{Fact, Scene};

/// Undecided renews, which defer expiry and may extend the lease.
#[derive(Debug, Default)]
pub(super) struct Renewing(BTreeMap<(MemberId, Ticket), LeaseId>);

impl Renewing {
    /// Returns the lease of a renew that this fact decides or cancels.
    pub(super) fn note(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) -> Option<LeaseId> {
        match fact {
            Fact::Came { ticket, request: Request::Renew { id } } => {
                self.0.insert((scene.member, *ticket), *id);
                None
            }
            Fact::Decided { ticket, .. } | Fact::Forgot { ticket } => {
                self.0.remove(&(scene.member, *ticket))
            }
            Fact::Demoted | Fact::Opened { .. } => {
                self.0.retain(|(member, _), _| *member != scene.member);
                None
            }
            _ => None,
        }
    }

    pub(super) fn count(&self, member: MemberId) -> usize {
        self.0.range((member, Ticket(0))..=(member, Ticket(u64::MAX))).count()
    }

    pub(super) fn has(&self, member: MemberId, lease: LeaseId) -> bool {
        self.0.iter().any(|((of, _), id)| (*of, *id) == (member, lease))
    }
}

/// Since when each member has been under backpressure. It outlasts a demotion.
#[derive(Debug, Default)]
pub(super) struct Backpressure(BTreeMap<MemberId, Instant>);

impl Backpressure {
    pub(super) fn note(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) {
        match fact {
            Fact::Held { hold: true } => {
                self.0.entry(scene.member).or_insert(scene.latest);
            }
            Fact::Held { hold: false } | Fact::Opened { .. } => {
                self.0.remove(&scene.member);
            }
            _ => {}
        }
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.0.contains_key(&member)
    }

    /// Whether backpressure may still apply at this time on the member's clock.
    pub(super) fn may_wait(&self, scene: &Scene<'_>, at: Instant) -> bool {
        self.until(scene).is_some_and(|until| at <= until)
    }

    /// Whether the subscriber timeout has passed.
    pub(super) fn timed_out(&self, scene: &Scene<'_>) -> bool {
        self.until(scene).is_some_and(|until| until <= scene.latest)
    }

    fn until(&self, scene: &Scene<'_>) -> Option<Instant> {
        let since = self.0.get(&scene.member)?;
        Some(since.saturating_add(scene.config.subscriber_patience))
    }
}
