//! Which client holds each lock, and which wait for it. Elections and claimed items count as locks.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{Item, LogIndex};

use crate::model::queue::Queue;

#[derive(Default)]
pub(crate) struct Locks {
    /// The client that last acquired each lock, with its token unless it has released the lock.
    holders: BTreeMap<Item, (usize, Option<LogIndex>)>,
    /// Every client that has acquired each lock.
    acquirers: BTreeMap<Item, BTreeSet<usize>>,
    /// The guards that clients have, by lock and token. A client that has not learnt of its loss still has one.
    guards: BTreeMap<(Queue, LogIndex), usize>,
    /// The waiting clients with their locks, oldest wait first.
    waits: Vec<(usize, Item)>,
}

/// A client that waits for a lock, and the lock's holder.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Wait<'a> {
    pub(crate) client: usize,
    pub(crate) lock: &'a Item,
    pub(crate) holder: Option<usize>,
}

impl Locks {
    /// Records that a client waits for a lock, and returns the lock's holder.
    pub(crate) fn wait(&mut self, client: usize, lock: &Item) -> Option<usize> {
        self.waits.push((client, lock.clone()));
        self.holder(lock)
    }

    pub(crate) fn end_wait(&mut self, client: usize, lock: &Item) {
        if let Some(position) = self.waits.iter().position(|it| it.0 == client && it.1 == *lock) {
            self.waits.remove(position);
        }
    }

    /// Records a lock's new holder, and returns the previous one.
    pub(super) fn acquire(&mut self, client: usize, lock: &Item, token: LogIndex) -> Option<usize> {
        self.end_wait(client, lock);
        self.acquirers.entry(lock.clone()).or_default().insert(client);
        self.holders.insert(lock.clone(), (client, Some(token))).map(|(previous, _)| previous)
    }

    pub(crate) fn release(&mut self, lock: &Item, token: LogIndex) {
        if let Some((_, held)) = self.holders.get_mut(lock) {
            held.take_if(|held| *held == token);
        }
    }

    /// Forgets the waits and holds of a process that has ended.
    pub(crate) fn remove(&mut self, client: usize) {
        self.waits.retain(|(waiter, _)| *waiter != client);
        self.holders.values_mut().filter(|it| it.0 == client).for_each(|it| it.1 = None);
    }

    pub(super) fn add_guard(&mut self, client: usize, lock: &Queue, token: LogIndex) {
        self.guards.insert((lock.clone(), token), client);
    }

    /// Removes a client's guard with this token, or all of its guards. Returns their locks and tokens.
    pub(super) fn take_guards(
        &mut self,
        client: usize,
        token: Option<LogIndex>,
    ) -> Vec<(Queue, LogIndex)> {
        let is_taken = |(_, own): &(Queue, LogIndex), of: &mut usize| {
            *of == client && token.is_none_or(|token| token == *own)
        };
        self.guards.extract_if(.., is_taken).map(|(guard, _)| guard).collect()
    }

    /// Whether a client believes that it holds a lock.
    pub(super) fn has_guard(&self, client: usize, lock: &Item) -> bool {
        self.guards.iter().any(|((queue, _), of)| *of == client && queue.name == *lock)
    }

    pub(super) fn was_acquired(&self, lock: &Item) -> bool {
        self.holders.contains_key(lock)
    }

    pub(super) fn acquirers(&self, lock: &Item) -> impl Iterator<Item = usize> {
        self.acquirers.get(lock).into_iter().flatten().copied()
    }

    pub(crate) fn waits(&self) -> impl Iterator<Item = Wait<'_>> {
        self.waits.iter().map(|(client, lock)| Wait {
            client: *client,
            lock,
            holder: self.holder(lock),
        })
    }

    /// A cycle of waits, in which each holder is the next waiter. Empty if there is none.
    pub(crate) fn cycle(&self) -> Vec<Wait<'_>> {
        let mut waits: Vec<_> = self.waits().collect();
        // A wait for a holder that does not wait itself can end.
        loop {
            let waiters: Vec<_> = waits.iter().map(|wait| Some(wait.client)).collect();
            waits.retain(|wait| waiters.contains(&wait.holder));
            if waits.len() == waiters.len() {
                break;
            }
        }
        let mut path = Vec::new();
        let mut next = waits.first();
        while let Some(wait) = next {
            if let Some(start) = path.iter().position(|seen| seen == wait) {
                return path.split_off(start);
            }
            path.push(*wait);
            next = waits.iter().find(|other| Some(other.client) == wait.holder);
        }
        path
    }

    fn holder(&self, lock: &Item) -> Option<usize> {
        self.holders.get(lock).and_then(|(client, token)| token.map(|_| *client))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cycle_omits_other_waiters() {
        let mut locks = Locks::default();
        let [x, y, z] = ["x", "y", "z"].map(Item::from);
        for (client, lock) in [&x, &y, &z].into_iter().enumerate() {
            locks.acquire(client, lock, LogIndex(1));
        }
        for (client, lock) in [(3, &x), (0, &z), (0, &y)] {
            locks.wait(client, lock);
        }
        assert_eq!(locks.cycle(), []);
        locks.wait(1, &x);
        let cycle = Vec::from_iter(locks.cycle().iter().map(|wait| (wait.client, wait.lock)));
        assert_eq!(cycle, [(0, &y), (1, &x)]);
        locks.release(&y, LogIndex(1));
        assert_eq!(locks.cycle(), []);
    }
}
