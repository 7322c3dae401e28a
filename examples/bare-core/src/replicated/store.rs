//! The replicated state machine: the store's own keys, and the `Lessor` beside them. It is the same at every member.

use std::collections::BTreeMap;

use lessor::{Command, Config, Effect, Entry, Error, Instant, Item, LeaseId, Lessor, LogIndex};
use lessor::{SnapshotError, StateAt};

use crate::bug::Bug;

pub(super) struct Store {
    pub(super) lessor: Lessor,
    /// The testbed's clients write no values, so a key's value is the ID of its lease.
    pub(super) keys: BTreeMap<Item, Value>,
    pub(super) applied: LogIndex,
    bug: Option<Bug>,
}

type Value = Option<LeaseId>;

impl Store {
    pub(super) fn new(config: &Config, bug: Option<Bug>) -> Self {
        Self { lessor: Lessor::new(config), keys: BTreeMap::new(), applied: LogIndex(0), bug }
    }

    /// Returns the entry's result, unless it is skipped. The caller must then drain `poll_effect`.
    pub(super) fn apply(&mut self, now: Instant, entry: &Entry) -> Option<Result<(), Error>> {
        if self.has(Bug::AppliedTwice) {
            self.applied = LogIndex(entry.index.0 - 1);
        }
        if entry.index <= self.applied {
            return None;
        }
        self.applied = entry.index;
        let proposal = entry.proposal.as_ref().filter(|it| it.term == entry.term)?;
        Some(self.execute(now, proposal.command.clone()))
    }

    /// The testbed's logs carry a `Command`, so its variants stand for the store's own writes.
    fn execute(&mut self, now: Instant, command: Command) -> Result<(), Error> {
        match command {
            Command::Grant { .. } | Command::Revoke { .. } | Command::Checkpoint { .. } => {
                self.lessor.apply(now, command)
            }
            Command::Attach { id, items } => self.put(now, items, Some(id), Some(id)),
            Command::Host(put) => self.put(now, put.items, put.lease, put.lease),
            // A claim is a put, if no key has another value.
            Command::Claim { id, items } => {
                self.lessor.lookup(id).ok_or(Error::LeaseNotFound)?;
                if self.has(Bug::IgnoredPutAttaches) {
                    self.lessor.apply(now, Command::Attach { id, items: items.clone() })?;
                }
                match items.iter().filter_map(|key| self.get(key)).find(|other| *other != id) {
                    Some(other) => Err(Error::ItemHeld(other)),
                    None => self.put(now, items, Some(id), Some(id)),
                }
            }
            // A detach deletes the keys that have this value.
            Command::Detach { id, mut items } => {
                self.lessor.lookup(id).ok_or(Error::LeaseNotFound)?;
                items.retain(|key| self.get(key) == Some(id));
                items.iter().try_for_each(|key| self.delete(now, key))
            }
        }
    }

    fn put(
        &mut self,
        now: Instant,
        keys: Vec<Item>,
        value: Value,
        lease: Option<LeaseId>,
    ) -> Result<(), Error> {
        if self.has(Bug::PutBeforeAttach) {
            self.keys.extend(keys.iter().map(|key| (key.clone(), value)));
        }
        match lease {
            Some(id) => self.lessor.apply(now, Command::Attach { id, items: keys.clone() })?,
            None => keys.iter().try_for_each(|key| self.detach(now, key))?,
        }
        self.keys.extend(keys.into_iter().map(|key| (key, value)));
        Ok(())
    }

    fn delete(&mut self, now: Instant, key: &Item) -> Result<(), Error> {
        self.keys.remove(key);
        self.detach(now, key)
    }

    fn detach(&mut self, now: Instant, key: &Item) -> Result<(), Error> {
        if self.has(Bug::NoDetach) {
            return Ok(());
        }
        let Some(id) = self.lessor.lease_of(key) else { return Ok(()) };
        self.lessor.apply(now, Command::Detach { id, items: vec![key.clone()] })
    }

    /// Deletes the keys of a revoked lease, and passes every effect on.
    pub(super) fn poll_effect(&mut self) -> Option<Effect> {
        let effect = self.lessor.poll_effect()?;
        if self.has(Bug::KeysStay) {
            return Some(effect);
        }
        if let Effect::RangeDelete(revoked) = &effect {
            for key in &revoked.items {
                self.keys.remove(key);
            }
        }
        Some(effect)
    }

    pub(super) fn get(&self, key: &Item) -> Value {
        self.keys.get(key).copied().flatten()
    }

    /// These values follow from the items. A store with real values saves them too.
    pub(super) fn snapshot(&self) -> StateAt {
        StateAt { applied: self.applied, snapshot: self.lessor.snapshot(), host: Vec::new() }
    }

    pub(super) fn restore(
        &mut self,
        now: Instant,
        mut state: StateAt,
    ) -> Result<(), SnapshotError> {
        self.applied = state.applied;
        self.keys = state.snapshot.items.iter().map(|(key, id)| (key.clone(), Some(*id))).collect();
        if self.has(Bug::SnapshotWithoutLeases) {
            return Ok(());
        }
        if self.has(Bug::SnapshotWithoutItems) {
            state.snapshot.items.clear();
        }
        self.lessor.recover(now, &state.snapshot)
    }

    pub(super) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}
