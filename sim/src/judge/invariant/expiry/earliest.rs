//! Lower bounds on deadlines for S1 and S1d, derived from promotions, grants and renews alone.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Command, Instant, LeaseId, MemberId};

use crate::judge::invariant::{Fact, Scene, guaranteed_by, left};

/// The earliest expiry of each lease, on each primary's clock.
#[derive(Debug, Default)]
pub(super) struct Earliest {
    leaderships: BTreeMap<MemberId, BTreeMap<LeaseId, Bound>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Bound {
    pub(super) deadline: Instant,
    /// When the promotion, grant or renew that set the bound took place.
    pub(super) set_at: Duration,
}

impl Earliest {
    pub(super) fn note(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) {
        let until = |deadline| Bound { deadline, set_at: scene.now };
        match fact {
            Fact::Promoted { again: false, .. } => {
                let base = scene.clock.saturating_add(scene.config.extend);
                let leases = scene.state.leases.iter();
                let leadership =
                    leases.map(|(id, lease)| (*id, until(base.saturating_add(left(lease)))));
                self.leaderships.insert(scene.member, leadership.collect());
            }
            Fact::Promoted { again: true, .. } => {
                let base = scene.clock.saturating_add(scene.config.extend);
                for (id, bound) in self.leaderships.entry(scene.member).or_default() {
                    // A lease whose bound has passed may have expired, and stays expired.
                    if let Some(lease) = scene.state.leases.get(id)
                        && bound.deadline > scene.clock
                    {
                        *bound = (*bound).max(until(base.saturating_add(left(lease))));
                    }
                }
            }
            Fact::Demoted => {
                self.leaderships.remove(&scene.member);
            }
            Fact::EntryApplied { entry, applied } => {
                let Some(leadership) = self.leaderships.get_mut(&scene.member) else { return };
                if let Some((id, _)) = &applied.revoked {
                    leadership.remove(id);
                }
                if let Some(proposal) = &entry.proposal
                    && let Command::Grant { id, ttl } = proposal.command
                    && applied.leases.contains(&id)
                {
                    leadership.insert(id, until(scene.clock.saturating_add(ttl.as_duration())));
                }
            }
            Fact::RequestServed { request, asked, response, .. } => {
                if let Some((id, ttl)) = guaranteed_by(scene.state, request, response)
                    && let Some(leadership) = self.leaderships.get_mut(&scene.member)
                    && let Some(bound) = leadership.get_mut(&id)
                {
                    *bound = (*bound).max(until(asked.saturating_add(ttl.as_duration())));
                }
            }
            _ => {}
        }
    }

    /// Whether the member is primary.
    pub(super) fn is_primary(&self, member: MemberId) -> bool {
        self.leaderships.contains_key(&member)
    }

    pub(super) fn of(&self, member: MemberId, id: LeaseId) -> Option<Bound> {
        self.leaderships.get(&member)?.get(&id).copied()
    }
}
