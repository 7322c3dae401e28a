//! Tracks revokes by clients, which exempt a lease from S2 and L2.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Command, LeaseId, Request};

use crate::judge::invariant::Fact;

#[derive(Debug, Default)]
pub(super) struct Revokes {
    /// Revokes requested since each lease's grant.
    requested: BTreeSet<LeaseId>,
    /// Revokes in flight. A queued one may end a later lease with the same ID.
    in_flight: BTreeMap<LeaseId, u32>,
}

impl Revokes {
    pub(super) fn note(&mut self, fact: &Fact<'_>) {
        match fact {
            Fact::RequestSent { request: Request::Revoke { id } } => {
                self.requested.insert(*id);
                *self.in_flight.entry(*id).or_default() += 1;
            }
            Fact::ResponseReceived { request: Request::Revoke { id }, .. } => {
                if let Some(in_flight) = self.in_flight.get_mut(id) {
                    *in_flight -= 1;
                }
            }
            Fact::EntryCommitted { entry, applied } => {
                if let Some((id, _)) = &applied.revoked {
                    if self.in_flight.get(id) > Some(&0) {
                        self.requested.insert(*id);
                    }
                } else if let Some(proposal) = &entry.proposal
                    && let Command::Grant { id, .. } = &proposal.command
                    && applied.leases.contains(id)
                {
                    self.requested.remove(id);
                }
            }
            _ => {}
        }
    }

    /// Whether a client requested this lease's revoke.
    pub(super) fn has(&self, id: LeaseId) -> bool {
        self.requested.contains(&id)
    }
}
