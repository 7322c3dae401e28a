//! Which leases may go before their time, because a lessee asked for it; S2, S18a and L2 allow that.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Command, LeaseId, Request};

use crate::judge::invariant::Fact;

/// The revokes that lessees have asked for.
#[derive(Debug, Default)]
pub(super) struct Revokes {
    /// Since each lease was granted.
    asked: BTreeSet<LeaseId>,
    /// Of all those, how many may still take effect, even on a lease that was granted anew: they may have waited for a
    /// place.
    open: BTreeMap<LeaseId, u32>,
}

impl Revokes {
    /// Takes note of a fact.
    pub(super) fn note(&mut self, fact: &Fact<'_>) {
        match fact {
            Fact::Asked { request: Request::Revoke { id } } => {
                self.asked.insert(*id);
                *self.open.entry(*id).or_default() += 1;
            }
            Fact::Answered { request: Request::Revoke { id }, .. } => {
                if let Some(open) = self.open.get_mut(id) {
                    *open -= 1;
                }
            }
            Fact::Agreed { entry, applied } => {
                if let Some((id, _)) = &applied.revoked {
                    if self.open.get(id) > Some(&0) {
                        self.asked.insert(*id);
                    }
                } else if let Some(proposal) = &entry.proposal
                    && let Command::Grant { id, .. } = &proposal.command
                    && applied.leases.contains(id)
                {
                    self.asked.remove(id);
                }
            }
            _ => {}
        }
    }

    /// Whether somebody asked for the end of this lease.
    pub(super) fn has(&self, id: LeaseId) -> bool {
        self.asked.contains(&id)
    }
}
