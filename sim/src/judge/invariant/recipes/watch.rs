//! S31, watch order: a watch starts with the log's holders at its index, then reports exactly the
//! log's changes to its items, in order, until it says that it lagged. Its index never falls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::driver::WatchEvent;
use lessor::{Command, Entry, Item, LogIndex};

use super::{Rule, Sessions};
use crate::judge::{Check, PropertyDef, RecipeEvent};
use crate::model::State;

#[derive(Default)]
pub(crate) struct WatchOrder {
    state: State,
    changes: Vec<(LogIndex, Item, WatchEvent)>,
    /// Each client's last index, and its position in `changes` once it has the holders.
    cursors: BTreeMap<String, (LogIndex, Option<usize>)>,
}

impl Rule for WatchOrder {
    const PROPERTY: PropertyDef = PropertyDef::safety("S31", "watch order");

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

    fn on_recipe(&mut self, _: &Sessions, client: &str, event: &RecipeEvent<'_>) -> Check {
        if let RecipeEvent::Exited = event {
            self.cursors.remove(client);
        }
        let RecipeEvent::Watched { key, is_prefix, index, event } = *event else {
            return Check::skip();
        };
        let (last, cursor) = self.cursors.entry(client.to_owned()).or_default();
        if !(*last..=self.state.applied).contains(&index) {
            return Check::fail(
                format_args!("an index from {last} to {} at {client}", self.state.applied),
                index,
            );
        }
        *last = index;
        let is_watched =
            |item: &Item| if is_prefix { item.key().starts_with(key) } else { item.key() == key };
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
        match expected {
            Some(expected) if expected == *event => Check::pass(),
            _ => Check::fail(
                format_args!("{expected:?} at {client}, index {index}"),
                format_args!("{event:?}"),
            ),
        }
    }
}
