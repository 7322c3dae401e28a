//! S31, watch order: a watch starts with the log's holders at its index, then reports exactly the log's changes to its
//! items, in order, until it reports a lag. Its index never decreases. A member drops a watch only if its buffer is
//! full, or for a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::driver::WatchEvent;
use lessor::{Command, Entry, Item, LeaseId, LogIndex, MemberId};

use super::{Active, Calls, Rule, fail};
use crate::judge::{Check, Fact, PropertyDef, RecipeEvent, Scene};
use crate::model::State;
use crate::model::recipe::{Method, Outcome, watch_event};

#[derive(Default)]
pub(crate) struct WatchOrder {
    state: State,
    changes: Vec<(LogIndex, Item, WatchEvent)>,
    /// Each watch's last index, and its position in `changes` once it has the holders.
    cursors: BTreeMap<u64, (LogIndex, Option<usize>)>,
    /// The highest index at which each member has stored a snapshot.
    snapshots: BTreeMap<MemberId, LogIndex>,
}

impl Rule for WatchOrder {
    const PROPERTY: PropertyDef = PropertyDef::safety("S31", "watch order").rare();

    fn on_entry(&mut self, _: Duration, entry: &Entry) {
        let items = match entry.proposal.as_ref().map(|proposal| &proposal.command) {
            Some(
                Command::Attach { items, .. }
                | Command::Detach { items, .. }
                | Command::Claim { items, .. },
            ) => items,
            Some(Command::Host(command)) => &command.items,
            _ => &[][..],
        };
        let mut seen = BTreeSet::new();
        let items = items.iter().filter(|item| seen.insert(*item));
        let before: Vec<_> =
            items.map(|item| (item, self.state.holders.get(item).copied())).collect();
        if let Some((lease, items)) = self.state.apply(entry).revoked {
            let revoked =
                |item: Item| (entry.index, item.clone(), WatchEvent::Revoked(item, lease));
            self.changes.extend(items.into_iter().map(revoked));
        }
        for (item, before) in before {
            let event = match self.state.holders.get(item).copied() {
                after if after == before => continue,
                Some(lease) => WatchEvent::Attached(item.clone(), lease),
                None => WatchEvent::Detached(item.clone()),
            };
            self.changes.push((entry.index, item.clone(), event));
        }
    }

    fn on_fact(&mut self, _: &Calls, scene: &Scene<'_>, fact: &Fact<'_>) {
        if let Fact::TransactionSubmitted { transaction, .. } = fact
            && transaction.reset
        {
            let highest = self.snapshots.entry(scene.member).or_default();
            *highest = transaction.applied.max(*highest);
        }
    }

    fn on_recipe(&mut self, _: &Calls, client: &str, event: &RecipeEvent<'_>) -> Check {
        let RecipeEvent::LaggedEarly { member, since } = *event else { return Check::skip() };
        if self.snapshots.get(&member).is_some_and(|index| *index >= since) {
            return Check::pass();
        }
        let expected = format_args!("{client}'s watch from {since} to continue");
        Check::fail(expected, "a lag without a full buffer or a snapshot").with_member(member)
    }

    fn on_result(&mut self, _: &Calls, call: &Active, outcome: &Outcome<'_>) -> Check {
        let (Method::Watch { key, is_prefix }, &Outcome::Watched(index, event)) =
            (&call.call.method, outcome)
        else {
            return Check::skip();
        };
        let (last, cursor) = self.cursors.entry(call.id).or_default();
        if !(*last..=self.state.applied).contains(&index) {
            let expected = format_args!("an index from {last} to {}", self.state.applied);
            return fail(expected, call, outcome, None);
        }
        *last = index;
        let is_watched =
            |item: &Item| if *is_prefix { item.key().starts_with(key.key()) } else { item == key };
        let known = &self.changes[..self.changes.partition_point(|(at, ..)| *at <= index)];
        let expected = match cursor.take() {
            Some(_) if *event == WatchEvent::Lagged => return Check::pass(),
            Some(from) => (from..known.len()).find(|at| is_watched(&known[*at].1)).map(|at| {
                *cursor = Some(at + 1);
                known[at].2.clone()
            }),
            None => {
                let mut holders = BTreeMap::new();
                for (_, item, change) in known.iter().filter(|(_, item, _)| is_watched(item)) {
                    match change {
                        WatchEvent::Attached(_, lease) => holders.insert(item.clone(), *lease),
                        _ => holders.remove(item),
                    };
                }
                *cursor = Some(known.len());
                Some(WatchEvent::Holders(holders.into_iter().collect()))
            }
        };
        match (expected, event) {
            (Some(expected), _) if expected == *event => Check::pass(),
            (Some(WatchEvent::Holders(expected)), WatchEvent::Holders(actual)) => {
                // The lists may be long, so name the first difference.
                let missing = expected.iter().find(|it| !actual.contains(it)).zip(Some("with"));
                let extra = || actual.iter().find(|it| !expected.contains(it)).zip(Some("without"));
                match missing.or_else(extra) {
                    Some(((item, lease), with)) => {
                        let expected = format_args!("holders {with} {item} of lease {lease}");
                        fail(expected, call, outcome, Some(*lease))
                    }
                    None => fail("each holder once, in key order", call, outcome, None),
                }
            }
            (Some(expected), _) => fail(watch_event(&expected), call, outcome, lease_of(&expected)),
            (None, _) => fail("no event", call, outcome, lease_of(event)),
        }
    }
}

fn lease_of(event: &WatchEvent) -> Option<LeaseId> {
    match event {
        WatchEvent::Attached(_, lease) | WatchEvent::Revoked(_, lease) => Some(*lease),
        _ => None,
    }
}
