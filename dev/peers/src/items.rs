//! Peers with items. The heap gets a map from each item to its lease, and a list of items per lease. Like lessor, it
//! yields the items to delete on a revoke.
//!
//! It checks no claims, keeps no digest, and emits no store records.

use std::hint::black_box;
use std::sync::Arc;

use foldhash::HashMap;
use lessor::{Command, Instant, Item, LeaseId, Ttl};

use crate::{Heap, Ours, Peer};

/// A peer that keeps items.
pub trait WithItems: Peer {
    /// The peer's item type.
    type Item: for<'a> From<&'a str>;

    /// Attaches new items to an existing lease.
    fn attach(&mut self, now: Instant, id: LeaseId, items: Vec<Self::Item>);
}

impl WithItems for Ours {
    type Item = Item;

    fn attach(&mut self, now: Instant, id: LeaseId, items: Vec<Item>) {
        self.lessor.apply(now, Command::Attach { id, items }).expect("the lease exists");
        self.drain();
    }
}

/// A key that both maps share.
type Key = Arc<str>;

/// The heap, and two hash tables.
pub struct HeapWithItems {
    peer: Heap,
    holders: HashMap<Key, LeaseId>,
    items: HashMap<LeaseId, Vec<Key>>,
}

impl Peer for HeapWithItems {
    const NAME: &str = Heap::NAME;

    fn new() -> Self {
        Self { peer: Heap::new(), holders: HashMap::default(), items: HashMap::default() }
    }

    fn grant(&mut self, now: Instant, id: LeaseId, ttl: Ttl) {
        self.peer.grant(now, id, ttl);
    }

    fn renew(&mut self, now: Instant, id: LeaseId) {
        self.peer.renew(now, id);
    }

    fn revoke(&mut self, now: Instant, id: LeaseId) {
        self.peer.revoke(now, id);
        let items = self.items.remove(&id).unwrap_or_default();
        for item in &items {
            self.holders.remove(item);
        }
        black_box(items);
    }
}

impl WithItems for HeapWithItems {
    type Item = Key;

    fn attach(&mut self, _: Instant, id: LeaseId, items: Vec<Key>) {
        for item in &items {
            self.holders.insert(item.clone(), id);
        }
        self.items.entry(id).or_default().extend(items);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{START, id, piled_ttl};

    #[test]
    fn revoke_removes_items() {
        let mut peer = HeapWithItems::new();
        (0..2).for_each(|number| peer.grant(START, id(number), piled_ttl(number)));
        peer.attach(START, id(0), vec!["a".into(), "b".into()]);
        peer.attach(START, id(1), vec!["c".into()]);
        peer.revoke(START, id(0));
        assert_eq!(peer.holders.keys().map(|key| &**key).collect::<Vec<_>>(), ["c"]);
        assert_eq!(peer.items.len(), 1);
    }
}
