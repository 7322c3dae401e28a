//! A model of a member's store, built from its transactions, and its comparison with the log.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use lessor::{Change, Item, LeaseId, RangeDelete, Transaction, Ttl, Write};

use super::State;
use super::recovery::is_retired;

/// The contents of a member's store, derived only from its transactions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Store {
    /// Each lease's TTL and checkpoint.
    pub leases: BTreeMap<LeaseId, (Ttl, Option<Ttl>)>,
    /// The holder of each item.
    pub items: BTreeMap<Item, LeaseId>,
}

/// A difference between a store and the log.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Difference {
    /// A lease record differs.
    Lease {
        id: LeaseId,
        /// The TTL and checkpoint in the store.
        stored: Option<(Ttl, Option<Ttl>)>,
        /// The TTL and checkpoint according to the log.
        log: Option<(Ttl, Option<Ttl>)>,
    },
    /// An item's holder differs.
    Item {
        item: Item,
        /// The holder in the store.
        stored: Option<LeaseId>,
        /// The holder according to the log.
        log: Option<LeaseId>,
    },
}

impl Difference {
    /// Whether the store lacks a lease or item that the log has.
    #[must_use]
    pub fn is_loss(&self) -> bool {
        match self {
            Self::Lease { stored, log, .. } => stored.is_none() && log.is_some(),
            Self::Item { stored, log, .. } => stored.is_none() && log.is_some(),
        }
    }

    /// The lease concerned. For an item, that is its holder in the store, or else in the log.
    #[must_use]
    pub fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Lease { id, .. } => Some(*id),
            Self::Item { stored, log, .. } => stored.or(*log),
        }
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lease = |lease: &Option<(Ttl, Option<Ttl>)>| match lease {
            None => "no record".to_owned(),
            Some((ttl, left)) if is_retired(*left) => format!("ttl {ttl}, retired"),
            Some((ttl, None)) => format!("ttl {ttl}"),
            Some((ttl, Some(left))) => format!("ttl {ttl}, {left} left at its checkpoint"),
        };
        let holder = |holder: &Option<LeaseId>| {
            holder.map_or("no lease".to_owned(), |holder| format!("lease {holder}"))
        };
        match self {
            Self::Lease { id, stored, log } => {
                write!(
                    f,
                    "lease {id}: expected {1} as in the log, found {0}",
                    lease(stored),
                    lease(log)
                )
            }
            Self::Item { item, stored, log } => {
                write!(
                    f,
                    "item {item}: expected {1} as in the log, found {0}",
                    holder(stored),
                    holder(log)
                )
            }
        }
    }
}

impl Store {
    /// Applies a transaction, and returns its range deletes.
    pub fn commit<'a>(&mut self, transaction: &'a Transaction) -> Vec<&'a RangeDelete> {
        if transaction.reset {
            *self = Self::default();
        }
        let mut deletes = Vec::new();
        for change in &transaction.changes {
            match change {
                Change::Write(Write::PutLease(record)) => {
                    self.leases.insert(record.id, (record.ttl, record.remaining));
                }
                Change::Write(Write::DeleteLease(id)) => {
                    self.leases.remove(id);
                }
                Change::Write(Write::PutItem(item, id)) => {
                    self.items.insert(item.clone(), *id);
                }
                Change::Write(Write::DeleteItem(item)) => {
                    self.items.remove(item);
                }
                Change::RangeDelete(delete) => {
                    for item in &delete.items {
                        self.items.remove(item);
                    }
                    deletes.push(delete);
                }
                Change::Host(..) | Change::HostState(_) => {}
            }
        }
        deletes
    }

    /// The first difference from `state` among these leases and items.
    pub fn compare<'a>(
        &self,
        state: &State,
        leases: impl IntoIterator<Item = &'a LeaseId>,
        items: impl IntoIterator<Item = &'a Item>,
    ) -> Option<Difference> {
        for id in leases {
            let stored = self.leases.get(id).copied();
            let log = state.leases.get(id).map(|lease| (lease.ttl, lease.remaining));
            if stored != log {
                return Some(Difference::Lease { id: *id, stored, log });
            }
        }
        for item in items {
            let stored = self.items.get(item).copied();
            let log = state.holders.get(item).copied();
            if stored != log {
                return Some(Difference::Item { item: item.clone(), stored, log });
            }
        }
        None
    }
}

/// Every lease and item that a transaction names.
pub fn named(transaction: &Transaction) -> (BTreeSet<LeaseId>, BTreeSet<Item>) {
    let mut leases = BTreeSet::new();
    let mut items = BTreeSet::new();
    for change in &transaction.changes {
        match change {
            Change::Write(Write::PutLease(record)) => {
                leases.insert(record.id);
            }
            Change::Write(Write::DeleteLease(id)) => {
                leases.insert(*id);
            }
            Change::Write(Write::PutItem(item, _) | Write::DeleteItem(item)) => {
                items.insert(item.clone());
            }
            Change::RangeDelete(delete) => items.extend(delete.items.iter().cloned()),
            // The items of host changes appear in separate changes.
            Change::Host(..) | Change::HostState(_) => {}
        }
    }
    (leases, items)
}

/// Whether the built-in store can defer a transaction. It cannot reply to a host command before it has committed it.
pub(crate) fn is_deferrable(transaction: &Transaction) -> bool {
    !transaction.reset && !transaction.changes.iter().any(|it| matches!(it, Change::Host(..)))
}
