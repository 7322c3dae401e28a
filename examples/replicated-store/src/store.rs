//! The replicated state machine: the store's own keys, and the leases beside them.

use std::collections::BTreeMap;

use lessor::epoch::{EpochLessor, FormatError};
use lessor::{Command, Error, Instant, Item, LeaseId, LogIndex, Snapshot, StateAt};

use crate::bug::Bug;
use crate::call::Call;

pub(crate) struct Store {
    pub(crate) leases: EpochLessor<Call>,
    /// The testbed's clients write no values, so a key's value is the ID of its lease.
    pub(crate) keys: BTreeMap<Item, LeaseId>,
    pub(crate) applied: LogIndex,
    pub(crate) bug: Option<Bug>,
}

impl Store {
    pub(crate) fn apply_leases(&mut self, now: Instant, entry: &[u8]) -> Result<(), FormatError> {
        for key in self.leases.apply(now, self.applied.0, entry)? {
            if self.has(Bug::KeysStay) {
                continue;
            }
            self.keys.remove(&key);
        }
        Ok(())
    }

    /// The testbed's logs carry a `Command`, so three of its variants stand for the store's own writes.
    pub(crate) fn write(&mut self, command: Command) -> Result<(), Error> {
        let (Command::Attach { id, ref items }
        | Command::Claim { id, ref items }
        | Command::Detach { id, ref items }) = command
        else {
            unreachable!("{command} is no write of the store")
        };
        if self.has(Bug::PutBeforeAttach) && matches!(command, Command::Attach { .. }) {
            self.keys.extend(items.iter().map(|key| (key.clone(), id)));
        }
        self.leases.lessor().lookup(id).ok_or(Error::LeaseNotFound)?;
        let other = items.iter().filter_map(|key| self.keys.get(key).copied()).find(|it| *it != id);
        match (&command, other) {
            // A claim is a put, if no key has another value.
            (Command::Claim { .. }, Some(other)) => {
                if self.has(Bug::IgnoredPutAttaches) {
                    items.iter().try_for_each(|key| self.leases.attach(key.clone(), id))?;
                }
                Err(Error::ItemHeld(other))
            }
            (Command::Detach { .. }, _) => {
                items.iter().for_each(|key| self.delete_if_equal(key, id));
                Ok(())
            }
            _ => items.iter().try_for_each(|key| self.put(key, id)),
        }
    }

    fn put(&mut self, key: &Item, id: LeaseId) -> Result<(), Error> {
        self.leases.attach(key.clone(), id)?;
        self.keys.insert(key.clone(), id);
        Ok(())
    }

    fn delete_if_equal(&mut self, key: &Item, value: LeaseId) {
        if self.keys.get(key) != Some(&value) {
            return;
        }
        self.keys.remove(key);
        if self.has(Bug::NoDetach) {
            return;
        }
        self.leases.detach(key.clone());
    }

    /// The keys' values follow from the leases here. A store with real values saves them too.
    pub(crate) fn snapshot(&self) -> StateAt {
        let host = self.leases.snapshot().unwrap_or_default();
        StateAt { applied: self.applied, snapshot: Snapshot::default(), host }
    }

    pub(crate) fn restore(
        &mut self,
        now: Instant,
        applied: LogIndex,
        leases: &[u8],
    ) -> Result<(), FormatError> {
        self.applied = applied;
        self.leases.restore(now, Some(leases).filter(|it| !it.is_empty()))?;
        self.keys = self.leases.lessor().snapshot().items.into_iter().collect();
        if self.has(Bug::SnapshotWithoutLeases) {
            self.leases.restore(now, None)?;
        }
        Ok(())
    }

    pub(crate) fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}
