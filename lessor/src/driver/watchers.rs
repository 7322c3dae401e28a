//! Turns a member's transactions into watch events, once they are durable. It never waits for a watcher.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::{mpsc, oneshot};

use super::Rejection;
pub use crate::types::retirement::QUEUES;
use crate::{Change, Item, LeaseId, Lessor, LogIndex, Member, Transaction, Write};

/// What a [`Watch`](super::Watch) reports.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum WatchEvent {
    /// All watched items with their holders, in key order. It replaces whatever was reported before.
    Holders(Vec<(Item, LeaseId)>),
    /// This lease now holds the item, which may have moved from another.
    Attached(Item, LeaseId),
    /// The item was detached.
    Detached(Item),
    /// The item ended with this lease, which was revoked or expired.
    Revoked(Item, LeaseId),
    /// Changes may have been missed. [`Holders`](Self::Holders) follows.
    Lagged,
}

/// The items of a watch.
#[derive(Clone, Debug)]
pub enum Scope {
    /// One item.
    Item(Item),
    /// All items whose keys start with these bytes.
    Prefix(Item),
    /// The item that is last in this half-open range within [`QUEUES`] when the watch starts.
    Last(Item, Item),
}

/// A watch, as the driver gets it.
#[derive(Debug)]
pub struct Watcher {
    /// The items to watch.
    pub scope: Scope,
    /// The watch starts once the member has persisted this index.
    pub min_index: LogIndex,
    /// The channel for events, which is closed if the watcher lags.
    pub sender: mpsc::Sender<(LogIndex, WatchEvent)>,
    /// The channel for the reason, if a proxy cannot start the watch.
    pub failure: oneshot::Sender<Rejection>,
}

#[derive(Default)]
pub(super) struct Watchers {
    persisted: LogIndex,
    /// The items under [`QUEUES`] at that index, in an order that the lessor lacks.
    queues: BTreeMap<Item, LeaseId>,
    starting: BTreeMap<u64, Watcher>,
    active: BTreeMap<u64, Watcher>,
    /// Active watchers by the length of their prefix, or `usize::MAX` for a whole key, and then by those bytes.
    routes: BTreeMap<usize, BTreeMap<Vec<u8>, BTreeSet<u64>>>,
    in_flight: Option<Commit>,
}

struct Commit {
    applied: LogIndex,
    reset: bool,
    events: Vec<(Item, WatchEvent)>,
    /// The watchers that start with the state after this commit.
    starting: Vec<(u64, Watcher, Holders)>,
}

pub(crate) type Holders = Vec<(Item, LeaseId)>;

impl Watchers {
    pub(super) fn new(member: &Member) -> Self {
        let queues = member.lessor().holders_under(&Item::new(QUEUES)).into_iter().collect();
        Self { persisted: member.applied(), queues, ..Self::default() }
    }

    pub(super) fn add(&mut self, id: u64, watcher: Watcher) {
        self.starting.insert(id, watcher);
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.starting.remove(&id);
        let Some(watcher) = self.active.remove(&id) else { return };
        let (length, key) = watcher.scope.route();
        let keys = self.routes.get_mut(&length).expect("an active watcher has a route");
        if keys.get_mut(key).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            keys.remove(key);
        }
        if keys.is_empty() {
            self.routes.remove(&length);
        }
    }

    /// Starts the watchers whose first state can be read now.
    pub(super) fn start_ready(&mut self, member: &Member) {
        let persisted = self.persisted;
        // Changes carry no index, so the lessor is read only at the end of a transaction.
        let boundary = self.in_flight.as_ref().map_or(persisted, |commit| commit.applied);
        let is_readable = member.applied() == boundary && !member.lessor().is_applying();
        let is_ready = |_: &u64, watcher: &mut Watcher| {
            watcher.min_index <= persisted && (is_readable || watcher.scope.is_indexed())
        };
        for (id, mut watcher) in self.starting.extract_if(.., is_ready).collect::<Vec<_>>() {
            let holders = self.read(&watcher.scope, member.lessor());
            if let (Scope::Last(..), [(item, _)]) = (&watcher.scope, &holders[..]) {
                watcher.scope = Scope::Item(item.clone());
            }
            match self.in_flight.as_mut().filter(|_| !watcher.scope.is_indexed()) {
                Some(commit) => commit.starting.push((id, watcher, holders)),
                None => self.activate(id, watcher, holders),
            }
        }
    }

    /// Collects the events of a transaction that is passed to the backend.
    pub(super) fn handle_commit(&mut self, transaction: &Transaction) {
        let is_wanted =
            |item: &Item| item.key().starts_with(QUEUES) || self.matching(item).next().is_some();
        let mut events = Vec::new();
        for change in &transaction.changes {
            match change {
                Change::Write(Write::PutItem(item, lease)) if is_wanted(item) => {
                    events.push((item.clone(), WatchEvent::Attached(item.clone(), *lease)));
                }
                Change::Write(Write::DeleteItem(item)) if is_wanted(item) => {
                    events.push((item.clone(), WatchEvent::Detached(item.clone())));
                }
                Change::RangeDelete(delete) => {
                    for item in delete.items.iter().filter(|item| is_wanted(item)) {
                        events
                            .push((item.clone(), WatchEvent::Revoked(item.clone(), delete.lease)));
                    }
                }
                Change::Write(_) | Change::Host(..) | Change::HostState(_) => {}
            }
        }
        let Transaction { applied, reset, .. } = *transaction;
        self.in_flight = Some(Commit { applied, reset, events, starting: Vec::new() });
    }

    /// Delivers the events of the commit in flight, which is now durable.
    pub(super) fn handle_persisted(&mut self) {
        let commit = self.in_flight.take().expect("a commit is in flight");
        self.persisted = commit.applied;
        if commit.reset {
            // A snapshot skips changes, so every watcher has lagged.
            self.queues.clear();
            self.active.clear();
            self.routes.clear();
        }
        for (item, event) in commit.events {
            let lags = |id: &u64| {
                self.active[id].sender.try_send((commit.applied, event.clone())).is_err()
            };
            for id in self.matching(&item).filter(lags).collect::<Vec<_>>() {
                self.remove(id);
            }
            if let WatchEvent::Attached(_, lease) = event
                && item.key().starts_with(QUEUES)
            {
                self.queues.insert(item, lease);
            } else {
                self.queues.remove(&item);
            }
        }
        for (id, watcher, holders) in commit.starting {
            self.activate(id, watcher, holders);
        }
    }

    fn activate(&mut self, id: u64, watcher: Watcher, holders: Holders) {
        if watcher.sender.try_send((self.persisted, WatchEvent::Holders(holders))).is_ok() {
            let (length, key) = watcher.scope.route();
            self.routes.entry(length).or_default().entry(key.to_vec()).or_default().insert(id);
            self.active.insert(id, watcher);
        }
    }

    fn matching(&self, item: &Item) -> impl Iterator<Item = u64> {
        let key = item.key();
        let routes = self.routes.iter();
        routes
            .filter_map(|(length, keys)| keys.get(&key[..key.len().min(*length)]))
            .flatten()
            .copied()
    }

    fn read(&self, scope: &Scope, lessor: &Lessor) -> Holders {
        let owned = |(item, lease): (&Item, &LeaseId)| (item.clone(), *lease);
        match (scope, scope.is_indexed()) {
            (Scope::Item(item), false) => {
                Vec::from_iter(lessor.lease_of(item).map(|id| (item.clone(), id)))
            }
            (Scope::Prefix(prefix), false) => lessor.holders_under(prefix),
            (Scope::Item(item), true) => Vec::from_iter(self.queues.get_key_value(item).map(owned)),
            (Scope::Prefix(prefix), true) => {
                let from = self.queues.range::<Item, _>(prefix..);
                from.take_while(|(item, _)| item.key().starts_with(prefix.key()))
                    .map(owned)
                    .collect()
            }
            (Scope::Last(start, end), _) => {
                Vec::from_iter(self.queues.range::<Item, _>(start..end).next_back().map(owned))
            }
        }
    }
}

impl Scope {
    fn route(&self) -> (usize, &[u8]) {
        match self {
            Self::Item(item) | Self::Last(item, _) => (usize::MAX, item.key()),
            Self::Prefix(prefix) => (prefix.key().len(), prefix.key()),
        }
    }

    fn is_indexed(&self) -> bool {
        self.route().1.starts_with(QUEUES)
    }
}
