//! Lease details of events: the effects of commands, and each member's deadlines.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Command, Entry, Instant, LeaseId, LeaseOrder, Lessor, Ttl};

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
    /// Returns each lease that has changed, and whether it is gone. Examines the leases in `of`, or else all tracked
    /// leases and the member's first `MAX_TRACKED` leases by ID.
    pub(super) fn changed(
        &mut self,
        lessor: &Lessor,
        of: Option<&BTreeSet<LeaseId>>,
    ) -> Vec<(LeaseId, KnownLease, bool)> {
        let mut ids = of.cloned().unwrap_or_else(|| self.0.keys().copied().collect());
        if of.is_none() {
            let first = lessor.leases(LeaseOrder::Id, None, MAX_TRACKED);
            ids.extend(first.into_iter().map(|lease| lease.record.id));
        }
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

    /// The tracked leases, unless there are too many.
    pub(super) fn known(&self) -> impl Iterator<Item = LeaseId> {
        self.0.keys().copied().filter(|_| self.0.len() <= MAX_TRACKED)
    }

    /// Forgets all leases, because the process has ended or its state was replaced.
    pub(super) fn forget(&mut self) -> Vec<LeaseId> {
        std::mem::take(&mut self.0).into_keys().collect()
    }
}

/// With more leases than this, only those that inputs name are tracked.
const MAX_TRACKED: usize = 256;
