//! The committed log, and the state after each entry. A bare `Lessor`, which has its own fuzzer, computes the states.

use std::collections::BTreeSet;

use lessor::driver::WatchEvent;
use lessor::{
    Command, Config, Effect, Entry, Error, Instant, Item, LeaseId, LeaseRecord, Lessor, LogIndex,
    Snapshot, StateAt, Term, Write,
};

use super::host;
use super::world::expect_eq;

pub(super) struct History {
    lessor: Lessor,
    /// By log index, from 0.
    states: Vec<State>,
}

pub(super) struct State {
    pub(super) entry: Entry,
    pub(super) result: Result<(), Error>,
    pub(super) snapshot: Snapshot,
    /// The leases as a read shows them.
    pub(super) leases: Vec<LeaseRecord>,
    pub(super) retired: BTreeSet<LeaseId>,
    /// The keys in the host's table.
    pub(super) keys: BTreeSet<Item>,
    pub(super) events: Vec<(Item, WatchEvent)>,
}

impl Default for History {
    fn default() -> Self {
        Self::starting_with(Lessor::new(&Config::default()))
    }
}

impl History {
    pub(super) fn starting_with(mut lessor: Lessor) -> Self {
        lessor.demote(Instant::ZERO);
        while lessor.poll_effect().is_some() {}
        let entry = Entry { index: LogIndex(0), term: Term(0), proposal: None };
        let first = State::new(&lessor, entry);
        Self { lessor, states: vec![first] }
    }

    pub(super) fn push(&mut self, entry: Entry) {
        expect_eq("the index of the next entry", &self.last().next(), &entry.index);
        let command = entry.proposal.as_ref().map(|it| it.command.clone());
        let result = command.map_or(Ok(()), |it| self.lessor.apply(Instant::ZERO, it));
        let mut keys = self.latest().keys.clone();
        let mut events = Vec::new();
        while let Some(effect) = self.lessor.poll_effect() {
            if let Effect::Write(Write::PutItem(item, id)) = effect {
                events.push((item.clone(), WatchEvent::Attached(item, id)));
            } else if let Effect::Write(Write::DeleteItem(item)) = effect {
                events.push((item.clone(), WatchEvent::Detached(item)));
            } else if let Effect::RangeDelete(delete) = effect {
                for item in delete.items {
                    keys.remove(&item);
                    events.push((item.clone(), WatchEvent::Revoked(item, delete.lease)));
                }
            } else if let Effect::Host(command) = effect {
                keys.extend(command.items);
            }
        }
        self.states.push(State { result, keys, events, ..State::new(&self.lessor, entry) });
    }

    /// Forgets the entries after `last`, which a log that stores nothing has lost.
    pub(super) fn truncate(&mut self, last: LogIndex) {
        self.states.retain(|state| state.entry.index <= last);
        let snapshot = self.latest().snapshot.clone();
        self.lessor.recover(Instant::ZERO, &snapshot).unwrap();
    }

    pub(super) fn last(&self) -> LogIndex {
        self.latest().entry.index
    }

    pub(super) fn latest(&self) -> &State {
        self.states.last().unwrap()
    }

    pub(super) fn at(&self, index: LogIndex) -> &State {
        &self.since(index)[0]
    }

    /// The state at `index`, and all later ones.
    pub(super) fn since(&self, index: LogIndex) -> &[State] {
        assert!(index <= self.last(), "expected an index up to {}, but got {index}", self.last());
        &self.states[usize::try_from(index.0).unwrap()..]
    }

    /// The states after `after`, up to `last`.
    pub(super) fn between(&self, after: LogIndex, last: LogIndex) -> impl Iterator<Item = &State> {
        self.since(after)[1..].iter().take_while(move |state| state.entry.index <= last)
    }

    /// Whether the lease has been renewable without a break since `index`.
    pub(super) fn has_lasted(&self, id: LeaseId, index: LogIndex) -> bool {
        self.since(index)
            .iter()
            .all(|state| state.lease(id).is_some() && !state.retired.contains(&id))
    }
}

impl State {
    fn new(lessor: &Lessor, entry: Entry) -> Self {
        let mut snapshot = lessor.snapshot();
        snapshot.leases.sort();
        snapshot.items.sort();
        let ids = || snapshot.leases.iter().map(|it| it.id);
        let leases = ids().filter_map(|id| lessor.lookup(id)).map(|it| it.record).collect();
        let retired = ids().filter(|id| lessor.is_retired(*id)).collect();
        let keys = BTreeSet::new();
        Self { entry, result: Ok(()), snapshot, leases, retired, keys, events: Vec::new() }
    }

    pub(super) fn command(&self) -> Option<&Command> {
        self.entry.proposal.as_ref().map(|it| &it.command)
    }

    pub(super) fn lease(&self, id: LeaseId) -> Option<LeaseRecord> {
        self.leases.iter().copied().find(|it| it.id == id)
    }

    pub(super) fn whole(&self) -> StateAt {
        let host = host::encode(&self.keys);
        StateAt { applied: self.entry.index, snapshot: self.snapshot.clone(), host }
    }

    #[track_caller]
    pub(super) fn expect_in(&self, place: &str, actual: &StateAt) {
        let StateAt { applied, snapshot, host } = self.whole();
        expect_eq(format_args!("the index of {place}"), &applied, &actual.applied);
        let leases = format_args!("the leases in {place} at {applied}");
        expect_eq(leases, &snapshot.leases, &actual.snapshot.leases);
        let items = format_args!("the items in {place} at {applied}");
        expect_eq(items, &snapshot.items, &actual.snapshot.items);
        let keys = format_args!("the host's keys in {place} at {applied}");
        expect_eq(keys, &String::from_utf8_lossy(&host), &String::from_utf8_lossy(&actual.host));
    }
}
