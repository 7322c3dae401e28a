//! The reference model of the replicated state: a plain fold over the log's entries. It is written
//! from docs/reference/semantics.md, and shares no logic with the engine.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Command, Entry, Item, LeaseId, LeaseRecord, LogIndex, Snapshot, Ttl};

use super::{Difference, HostData, Store};

/// The replicated state at one index of the log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct State {
    /// The index of the last applied entry.
    pub applied: LogIndex,
    /// The leases by ID.
    pub leases: BTreeMap<LeaseId, Lease>,
    /// The holder of each item.
    pub holders: BTreeMap<Item, LeaseId>,
    /// The simulated host's data.
    pub host: HostData,
    /// The items that were detached, and that no lease has held since. A host keeps its keys of those.
    pub(crate) detached: BTreeSet<Item>,
}

/// A lease's replicated state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lease {
    /// The granted TTL.
    pub ttl: Ttl,
    /// The stored form of the [checkpoint](Self::checkpoint), and of whether the lease [is retired](Self::is_retired).
    pub remaining: Option<Ttl>,
    /// The attached items.
    pub items: BTreeSet<Item>,
}

/// The effect of one entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Applied {
    /// The revoked lease, with its deleted items in ascending order.
    pub revoked: Option<(LeaseId, Vec<Item>)>,
    /// Leases that may have changed.
    pub leases: BTreeSet<LeaseId>,
    /// Items whose holder may have changed.
    pub items: BTreeSet<Item>,
    /// The host's reply, if the entry executed a host command.
    pub reply: Option<Vec<u8>>,
}

impl State {
    /// Applies the next entry. A rejected command changes nothing but the index.
    pub fn apply(&mut self, entry: &Entry) -> Applied {
        self.applied = entry.index;
        let mut applied = Applied::default();
        let proposal = entry.proposal.as_ref().filter(|proposal| proposal.term == entry.term);
        match proposal.map(|proposal| &proposal.command) {
            None => {}
            Some(Command::Grant { id, ttl })
                if *ttl <= Ttl::MAX && !self.leases.contains_key(id) =>
            {
                let lease = Lease { ttl: *ttl, remaining: None, items: BTreeSet::new() };
                self.leases.insert(*id, lease);
                applied.leases.insert(*id);
            }
            Some(Command::Revoke { id }) => {
                if let Some(lease) = self.leases.remove(id) {
                    for item in &lease.items {
                        self.holders.remove(item);
                    }
                    self.host.delete(&lease.items);
                    applied.leases.insert(*id);
                    applied.items.clone_from(&lease.items);
                    applied.revoked = Some((*id, lease.items.into_iter().collect()));
                }
            }
            Some(Command::Attach { id, items }) if self.leases.contains_key(id) => {
                self.hold(items, Some(*id), &mut applied);
            }
            Some(Command::Claim { id, items })
                if self.leases.contains_key(id)
                    && items
                        .iter()
                        .all(|item| self.holders.get(item).is_none_or(|holder| holder == id)) =>
            {
                self.hold(items, Some(*id), &mut applied);
            }
            Some(Command::Detach { id, items }) => {
                let held = |item: &&Item| self.holders.get(*item) == Some(id);
                let held: Vec<Item> = items.iter().filter(held).cloned().collect();
                self.hold(&held, None, &mut applied);
                self.detached.extend(held);
            }
            Some(Command::Host(command))
                if command.lease.is_none_or(|id| self.leases.contains_key(&id)) =>
            {
                self.hold(&command.items, command.lease, &mut applied);
                applied.reply = Some(self.host.apply(command));
            }
            // A rejected command has no effect.
            Some(
                Command::Grant { .. }
                | Command::Attach { .. }
                | Command::Claim { .. }
                | Command::Host(_),
            ) => {}
            Some(Command::Checkpoint { checkpoints }) => {
                for checkpoint in checkpoints {
                    if let Some(lease) = self.leases.get_mut(&checkpoint.id) {
                        lease.set_remaining(checkpoint.remaining);
                        applied.leases.insert(checkpoint.id);
                    }
                }
            }
        }
        applied
    }

    /// Attaches the items to lease `by`, or detaches them.
    fn hold(&mut self, items: &[Item], by: Option<LeaseId>, applied: &mut Applied) {
        for item in items {
            let before = self.holders.remove(item);
            if let Some(lease) = before.and_then(|id| self.leases.get_mut(&id)) {
                lease.items.remove(item);
            }
            if let Some(id) = by
                && let Some(lease) = self.leases.get_mut(&id)
            {
                lease.items.insert(item.clone());
                self.holders.insert(item.clone(), id);
                self.detached.remove(item);
            }
            applied.items.insert(item.clone());
        }
    }

    /// The leases and items as a snapshot.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let record = |(id, lease): (&LeaseId, &Lease)| LeaseRecord {
            id: *id,
            ttl: lease.ttl,
            remaining: lease.remaining,
        };
        Snapshot {
            leases: self.leases.iter().map(record).collect(),
            items: self.holders.iter().map(|(item, id)| (item.clone(), *id)).collect(),
        }
    }

    /// The first difference between this state and a snapshot; `None` if they are equal.
    #[must_use]
    pub fn difference(&self, snapshot: &Snapshot) -> Option<Difference> {
        let mut store = Store::default();
        for record in &snapshot.leases {
            store.leases.insert(record.id, (record.ttl, record.remaining));
        }
        for (item, holder) in &snapshot.items {
            store.items.insert(item.clone(), *holder);
        }
        let leases = self.leases.keys().chain(store.leases.keys());
        let items = self.holders.keys().chain(store.items.keys());
        store.compare(self, leases, items)
    }
}
