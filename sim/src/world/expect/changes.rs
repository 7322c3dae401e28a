//! Finds the log entries that have changed the subject of a missed expectation.

use std::collections::BTreeSet;

use lessor::{Command, Item, LeaseId, LogIndex, MemberId, Request};

use crate::judge::Subject;
use crate::model::{State, text};
use crate::record::fulfilment::Course;
use crate::scenario::Condition;
use crate::world::World;

/// The evidence has the last this many changes. A count of leases may have thousands.
const MOST_CHANGES: usize = 20;

/// The part of the replicated state that a check is about.
pub(super) struct Watched<'a> {
    /// Whether this lease exists.
    lease: Option<LeaseId>,
    /// Who holds these items.
    items: &'a [Item],
    condition: Option<&'a Condition>,
}

impl<'a> Watched<'a> {
    pub(super) fn of_condition(condition: &'a Condition) -> Self {
        Self { lease: condition.lease(), items: condition.items(), condition: Some(condition) }
    }

    pub(super) fn of_request(request: &'a Request) -> Self {
        Self { lease: request.lease(), items: Subject::items_of(request), condition: None }
    }

    fn is_count(&self) -> bool {
        matches!(self.condition, Some(Condition::Leases(_)))
    }

    /// A value that differs after each change.
    fn read(&self, state: &State) -> impl PartialEq + use<'a> {
        let lease = self.lease.and_then(|id| state.leases.get(&id));
        let holder = |item| (state.holders.get(item).copied(), state.host.has(item));
        let held = lease.filter(|_| matches!(self.condition, Some(Condition::Items(..))));
        let count = self.is_count().then_some(state.leases.len());
        let holders = Vec::from_iter(self.items.iter().map(holder));
        (lease.is_some(), holders, held.map(|lease| lease.items.clone()), count)
    }

    /// Whether a condition holds that can become false in several ways.
    fn is_met_in(&self, state: &State) -> bool {
        match self.condition {
            Some(Condition::Items(id, items)) => {
                state.leases.get(id).is_some_and(|lease| lease.items.iter().eq(items))
            }
            Some(Condition::Holder(item, holder)) => state.holders.get(item) == holder.as_ref(),
            _ => false,
        }
    }
}

impl World {
    /// The changes that a member, by default the primary, has stored, as subjects for the evidence.
    pub(super) fn changes(
        &self,
        watched: &Watched<'_>,
        member: Option<MemberId>,
    ) -> (Vec<Subject>, Course) {
        if watched.lease.is_none() && watched.items.is_empty() && !watched.is_count() {
            return (Vec::new(), Course::default());
        }
        let oracle = self.observers.oracle();
        // A response may precede the commit to the store.
        let stored = self.store_of(member).filter(|_| watched.condition.is_some());
        let last = stored.map_or(oracle.last_committed(), |state| state.applied);
        let mut state = State::default();
        let mut before = watched.read(&state);
        let mut changes = Vec::new();
        let mut course = Course::default();
        for entry in (1..=last.0).filter_map(|index| oracle.entry(LogIndex(index))) {
            state.apply(entry);
            let after = watched.read(&state);
            let Some(proposal) = entry.proposal.as_ref().filter(|_| after != before) else {
                continue;
            };
            before = after;
            let command = &proposal.command;
            let is_expiry =
                matches!(command, Command::Revoke { id } if oracle.expired().contains_key(id));
            course.last_change =
                Some(if is_expiry { "expiry" } else { text::name_of_command(command) });
            course.was_met |= watched.is_met_in(&state);
            changes.push((entry.index, text::leases_of_command(command)));
        }
        let changes = &changes[changes.len().saturating_sub(MOST_CHANGES)..];
        // The whole history of a few leases is enough to explain a count.
        let leases = BTreeSet::from_iter(changes.iter().rev().take(3).flat_map(|(_, it)| it));
        let entries = changes.iter().map(|(index, _)| Subject::Change(*index));
        (entries.chain(leases.into_iter().copied().map(Subject::Lease)).collect(), course)
    }
}
