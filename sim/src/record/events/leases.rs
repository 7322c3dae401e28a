//! Lease details of events: the effects of commands, and each member's deadlines.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Command, Entry, Instant, LeaseId, Lessor, Ttl};

use crate::model::{Applied, text};

/// An entry's command name and leases.
pub(super) fn command_of(entry: &Entry) -> (&'static str, BTreeSet<LeaseId>) {
    match entry.proposal.as_ref().map(|proposal| &proposal.command) {
        None => ("open-term", BTreeSet::new()),
        Some(command) => (text::name_of_command(command), text::leases_of_command(command)),
    }
}

/// The term and the sequence number of an entry's proposal, if it has one.
pub(super) fn key(entry: &Entry) -> Option<(u64, u64)> {
    entry.proposal.as_ref().map(|proposal| (proposal.term.0, proposal.sequence))
}

/// The name of an entry's effect.
pub(super) fn effect(entry: &Entry, applied: &Applied) -> &'static str {
    let Some(proposal) = &entry.proposal else { return "nothing" };
    if proposal.term != entry.term {
        return "fenced";
    }
    let some = !applied.leases.is_empty() || !applied.items.is_empty();
    match &proposal.command {
        Command::Grant { .. } if some => "granted",
        Command::Grant { .. } => "exists",
        Command::Revoke { .. } if some => "revoked",
        Command::Revoke { .. } => "gone",
        Command::Checkpoint { .. } if some => "noted",
        Command::Attach { .. } | Command::Detach { .. } | Command::Claim { .. } if some => "done",
        Command::Host(_) if applied.reply.is_some() => "done",
        Command::Checkpoint { .. }
        | Command::Attach { .. }
        | Command::Detach { .. }
        | Command::Claim { .. }
        | Command::Host(_) => "nothing",
    }
}

/// The last recorded deadlines of a member's leases.
#[derive(Default)]
pub(super) struct Deadlines(BTreeMap<LeaseId, KnownLease>);

/// A member's view of a lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KnownLease {
    pub(super) ttl: Ttl,
    /// The deadline on the member's clock, if the member is primary.
    pub(super) due: Option<Instant>,
}

impl Deadlines {
    /// Returns each of these leases that has changed, and whether it is gone.
    pub(super) fn changed(
        &mut self,
        lessor: &Lessor,
        ids: BTreeSet<LeaseId>,
    ) -> Vec<(LeaseId, KnownLease, bool)> {
        let mut changed = Vec::new();
        for id in ids {
            let now = lessor
                .lookup(id)
                .map(|lease| KnownLease { ttl: lease.record.ttl, due: lease.expiry });
            match now {
                None => changed.extend(self.0.remove(&id).map(|known| (id, known, true))),
                Some(known) if self.0.insert(id, known) != Some(known) => {
                    changed.push((id, known, false));
                }
                Some(_) => {}
            }
        }
        changed
    }

    pub(super) fn insert(&mut self, id: LeaseId, known: KnownLease) {
        self.0.insert(id, known);
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = (LeaseId, KnownLease)> {
        self.0.iter().map(|(id, known)| (*id, *known))
    }

    /// Forgets all leases, because the process has ended.
    pub(super) fn forget(&mut self) -> Vec<LeaseId> {
        std::mem::take(&mut self.0).into_keys().collect()
    }
}
