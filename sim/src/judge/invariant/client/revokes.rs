//! Tracks revokes by clients, which exempt a lease from S2, S18a and L2.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Command, LeaseId, Request};

use crate::judge::invariant::Fact;

#[derive(Debug, Default)]
pub(super) struct Revokes {
    /// Revokes requested since each lease's grant.
    asked: BTreeSet<LeaseId>,
    /// Revokes in flight. A queued one may end a later lease with the same ID.
    open: BTreeMap<LeaseId, u32>,
}

impl Revokes {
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

    /// Whether a client requested this lease's revoke.
    pub(super) fn has(&self, id: LeaseId) -> bool {
        self.asked.contains(&id)
    }
}
