//! The names in all directories: which of their changes are durable, and which a power cut loses.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::mem::take;

use super::Loss;
use crate::survival::lost_names;

/// Files and directories are numbered in the order of their creation, which random names do not affect.
pub(super) type NodeId = u64;
/// A directory, and a name in it.
pub(super) type Name = (NodeId, OsString);
type Entries = BTreeMap<Name, NodeId>;

pub(super) const ROOT: NodeId = 0;

#[derive(Default)]
pub(super) struct Names {
    current: Entries,
    durable: Entries,
    /// The nodes that have had a durable name.
    durable_nodes: BTreeSet<NodeId>,
    /// The latest name of each node.
    names: BTreeMap<NodeId, Name>,
    /// The unsynced changes by their number, those of each directory, and the last one of each name.
    unsynced: BTreeMap<u64, Change>,
    by_directory: BTreeMap<NodeId, Vec<u64>>,
    by_name: BTreeMap<Name, u64>,
    changes: u64,
}

/// What a name has become.
pub(super) struct Update {
    pub(super) name: Name,
    pub(super) node: Option<NodeId>,
    /// Its path, for messages.
    pub(super) words: String,
}

/// An atomic change of names.
struct Change {
    entries: Vec<(Name, Option<NodeId>)>,
    /// It survives only with the earlier changes of these names, which include its own.
    after: Vec<Name>,
    /// The latest of those changes.
    needs: Vec<u64>,
    words: Option<String>,
}

impl Names {
    pub(super) fn get(&self, name: &Name) -> Option<NodeId> {
        self.current.get(name).copied()
    }

    pub(super) fn list(&self, directory: NodeId) -> impl Iterator<Item = (&OsStr, NodeId)> {
        let range = (directory, OsString::new())..(directory + 1, OsString::new());
        self.current.range(range).map(|((_, name), node)| (name.as_os_str(), *node))
    }

    /// Records updates that were seen together. A node that has moved joins its two names in one change.
    pub(super) fn update(&mut self, mut updates: Vec<Update>) {
        updates.retain(|update| self.get(&update.name) != update.node);
        updates
            .sort_by_key(|update| (update.node.is_none(), update.node.or(self.get(&update.name))));
        let positions = |node: &dyn Fn(&Update) -> Option<NodeId>| {
            BTreeMap::from_iter(
                updates.iter().enumerate().filter_map(|(at, it)| Some((node(it)?, at))),
            )
        };
        let left = positions(&|update| self.get(&update.name));
        let entered = positions(&|update| update.node);
        let mut updates = Vec::from_iter(updates.into_iter().map(Some));
        for first in 0..updates.len() {
            let mut group = Vec::new();
            let mut next = vec![first];
            while let Some(position) = next.pop() {
                let Some(update) = updates[position].take() else { continue };
                next.extend(update.node.and_then(|node| left.get(&node)));
                next.extend(self.get(&update.name).and_then(|node| entered.get(&node)));
                group.push(update);
            }
            self.record(&group);
        }
    }

    fn record(&mut self, group: &[Update]) {
        let is_move =
            |(to, from): &(&Update, &Update)| to.node.is_some() && to.node == self.get(&from.name);
        let mut pairs = group.iter().flat_map(|to| group.iter().map(move |from| (to, from)));
        let Some((to, from)) = pairs.find(is_move) else {
            for Update { node, words, .. } in group {
                let what = if node.is_some() { "created" } else { "deleted" };
                self.push(group, Vec::new(), Some(format!("{words} was {what}")));
            }
            return;
        };
        let verb = if is_move(&(from, to)) { "exchanged with" } else { "renamed to" };
        let words = Some(format!("{} was {verb} {}", from.words, to.words));
        let is_new = to.node.is_some_and(|node| !self.durable_nodes.contains(&node));
        if to.name.0 == from.name.0 {
            self.push(group, Vec::new(), words);
        } else if is_new && from.node.is_none() && group.len() == 2 {
            // No cut must keep this file, so the fsync of the old directory need not save its new name.
            self.push(std::slice::from_ref(from), Vec::new(), None);
            self.push(std::slice::from_ref(to), vec![from.name.clone()], words);
        } else {
            // The file must not move into a directory whose own name is lost.
            let parent = |name: &&Name| self.names.get(&name.0);
            let ancestors =
                group.iter().flat_map(|it| std::iter::successors(parent(&&it.name), parent));
            // Moves that were not seen can leave the latest names in a cycle.
            let ancestors = ancestors.take(self.names.len() * group.len()).cloned().collect();
            self.push(group, ancestors, words);
        }
    }

    fn push(&mut self, group: &[Update], mut after: Vec<Name>, words: Option<String>) {
        self.changes += 1;
        let entries = Vec::from_iter(group.iter().map(|it| (it.name.clone(), it.node)));
        for (name, node) in &entries {
            self.by_directory.entry(name.0).or_default().push(self.changes);
            self.names.extend(node.map(|node| (node, name.clone())));
            after.push(name.clone());
        }
        let needs = after.iter().filter_map(|name| self.by_name.insert(name.clone(), self.changes));
        let change = Change { entries, needs: needs.collect(), after, words };
        change.apply(&mut self.current);
        self.unsynced.insert(self.changes, change);
    }

    /// The number of the last change.
    pub(super) fn last(&self) -> u64 {
        self.changes
    }

    /// Makes a directory's changes after this number durable, with those that they need.
    pub(super) fn sync(&mut self, directory: NodeId, after: u64) {
        let Some(all) = self.by_directory.get_mut(&directory) else { return };
        let mut numbers = all.split_off(all.partition_point(|number| *number <= after));
        let mut synced = BTreeMap::new();
        while let Some(number) = numbers.pop() {
            let Some(change) = self.unsynced.remove(&number) else { continue };
            numbers.extend(&change.needs);
            synced.insert(number, change);
        }
        synced.into_values().for_each(|change| self.make_durable(&change));
    }

    /// Leaves what a power cut does. The bits of `mask` select the changes to lose.
    pub(super) fn cut(&mut self, mask: u64) -> Vec<Loss> {
        let changes = Vec::from_iter(take(&mut self.unsynced).into_values());
        let is_lost =
            lost_names(changes.iter().map(|it| it.after.iter().collect()).collect(), mask);
        let mut losses = Vec::new();
        for (change, is_lost) in changes.into_iter().zip(is_lost) {
            if is_lost {
                losses
                    .extend(change.words.map(|it| Loss(it + ", and its directory was not synced")));
            } else {
                self.make_durable(&change);
            }
        }
        self.current.clone_from(&self.durable);
        self.names = self.current.iter().map(|(name, node)| (*node, name.clone())).collect();
        losses
    }

    /// Forgets the nodes that no power cut can bring back, and returns the others.
    pub(super) fn collect_garbage(&mut self) -> BTreeSet<NodeId> {
        let mut children = BTreeMap::<NodeId, Vec<NodeId>>::new();
        let unsynced = self.unsynced.values().flat_map(|change| &change.entries);
        let unsynced = unsynced.filter_map(|(name, node)| Some((name, node.as_ref()?)));
        for (name, node) in self.durable.iter().chain(unsynced) {
            children.entry(name.0).or_default().push(*node);
        }
        let mut kept = BTreeSet::new();
        let mut next = vec![ROOT];
        while let Some(node) = next.pop() {
            kept.insert(node);
            next.extend(children.remove(&node).unwrap_or_default());
        }
        self.current.retain(|name, _| kept.contains(&name.0));
        self.durable.retain(|name, _| kept.contains(&name.0));
        self.durable_nodes.retain(|node| kept.contains(node));
        self.names.retain(|node, _| kept.contains(node));
        self.by_directory.retain(|directory, _| kept.contains(directory));
        self.unsynced.retain(|_, it| it.entries.iter().any(|(name, _)| kept.contains(&name.0)));
        self.by_name.retain(|_, number| self.unsynced.contains_key(number));
        kept
    }

    pub(super) fn unsynced(&self) -> usize {
        self.unsynced.len()
    }

    /// How much a collection of garbage has to visit.
    pub(super) fn len(&self) -> usize {
        self.durable.len() + self.unsynced.len()
    }

    fn make_durable(&mut self, change: &Change) {
        change.apply(&mut self.durable);
        self.durable_nodes.extend(change.entries.iter().filter_map(|(_, node)| *node));
    }
}

impl Change {
    fn apply(&self, entries: &mut Entries) {
        for (name, node) in &self.entries {
            match node {
                Some(node) => entries.insert(name.clone(), *node),
                None => entries.remove(name),
            };
        }
    }
}
