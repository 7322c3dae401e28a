//! Which stores belong to a group. A member that comes back with another store has forgotten its votes and what it has
//! acknowledged, so the others must not listen to it. The random IDs of a group's stores also distinguish it from any
//! other group.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a member knows of the stores of its group. Stored, and sent with each message, in this layout.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Stores {
    /// The group's ID, derived from its founders; 0 if this member is joining and has not heard from a peer yet.
    pub(crate) group: u64,
    /// Whether this member's log has entries. If not, the member has nothing to lose, and what it was told of other
    /// stores may be wrong.
    pub(crate) has_entries: bool,
    /// The store of each member.
    pub(crate) by_member: BTreeMap<u64, Store>,
}

/// The identity of a store at its last start. A store that is restored from a copy also counts one more start, but
/// draws a different `number`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Store {
    /// The random ID that was drawn when the store was created.
    pub(crate) id: u32,
    /// How many times the store was opened.
    opened: u32,
    /// The random number that was drawn at the last start.
    pub(crate) number: u32,
}

/// How strong a member's claim to serve is, from the weakest to the strongest. Sent in this layout.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) enum Standing {
    /// The member's log has no entries.
    Empty,
    /// The member waits for the other founders, as after a restore.
    Founding,
    /// The member has known no leader since its start.
    Starting,
    /// The member has been without a leader for longer than elections take.
    Leaderless,
    /// The member has just lost its leader.
    Electing,
    /// The member leads, or knows a leader.
    Serving,
}

impl Store {
    /// Whether both records describe the same start of the same store.
    pub(crate) fn is_same_start(&self, other: &Self) -> bool {
        self.id == other.id && self.number == other.number
    }

    /// If `other` claims to be a later start of this store, returns this start with a higher count than the other one's.
    pub(crate) fn overtaking(&self, other: &Self) -> Option<Self> {
        other.is_later_start(self).then(|| Self { opened: other.opened.saturating_add(1), ..*self })
    }

    fn is_later_start(&self, known: &Self) -> bool {
        self.id == known.id && self.number != known.number && self.opened > known.opened
    }

    /// Whether the two records cannot be an earlier and a later start of the same store.
    fn is_another(&self, known: &Self) -> bool {
        self.id != known.id || self.opened == known.opened && self.number != known.number
    }
}

/// Why a peer's message is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mismatch {
    /// The peer's group was bootstrapped with other members.
    OtherGroup,
    /// The peer knows a different store for this member.
    DeniesThisStore,
    /// The peer has a different store than before, or knows a different store for a third member.
    OtherStore,
    /// The peer sent the message before its latest start.
    Earlier,
}

impl Stores {
    /// Records a new start of this member's store.
    pub(crate) fn open(&mut self, own: u64, number: u32) {
        let store = self.by_member.entry(own).or_insert(Store { id: number, ..Store::default() });
        store.opened = store.opened.saturating_add(1);
        store.number = number;
    }

    /// How often that member's store is known to have been opened.
    pub(crate) fn starts_of(&self, member: u64) -> u32 {
        self.by_member.get(&member).map_or(0, |store| store.opened)
    }

    /// Raises the start count of this member's store above that of any copy.
    pub(crate) fn outdate_copies(&mut self, own: u64) {
        self.by_member
            .entry(own)
            .and_modify(|store| store.opened = store.opened.saturating_add(1 << 16));
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u32> {
        self.by_member.values().map(|store| store.id)
    }

    pub(crate) fn is_same_group(&self, other: &Self) -> bool {
        self.group == other.group && self.ids().any(|id| other.ids().any(|known| known == id))
    }

    /// The start of `member` that `other` knows, if it follows the one that is known here.
    pub(crate) fn later_start(&self, member: u64, other: &Self) -> Option<Store> {
        let known = self.by_member.get(&member)?;
        other.by_member.get(&member).copied().filter(|store| store.is_later_start(known))
    }

    /// Compares these stores with the ones that the member `from` knows.
    pub(crate) fn compare(&self, own: u64, from: u64, other: &Self) -> Result<(), Mismatch> {
        if self.group != other.group && self.group != 0 && other.group != 0 {
            return Err(Mismatch::OtherGroup);
        }
        if let (Some(store), Some(known)) = (other.by_member.get(&own), self.by_member.get(&own))
            && (store.opened > known.opened || store.is_another(known))
        {
            return Err(Mismatch::DeniesThisStore);
        }
        for (member, store) in &other.by_member {
            let Some(known) = self.by_member.get(member) else { continue };
            // A sender that has accepted a copy of a third member's store is still in this group.
            let is_another =
                if *member == from { store.is_another(known) } else { store.id != known.id };
            if is_another && !self.defers_to(other) {
                return Err(Mismatch::OtherStore);
            } else if !is_another
                && store.opened < known.opened
                && *member == from
                && !store.is_same_start(known)
            {
                return Err(Mismatch::Earlier);
            }
        }
        Ok(())
    }

    /// Returns these stores merged with those of an accepted peer, or `None` if nothing is new. A process that still
    /// runs is not displaced.
    pub(crate) fn merged(&self, other: &Self, is_running: impl Fn(u64) -> bool) -> Option<Self> {
        let is_news = |(member, store): &(&u64, &Store)| match self.by_member.get(member) {
            None => true,
            Some(known) if store.is_another(known) => self.defers_to(other),
            Some(known) if store.is_later_start(known) => !is_running(**member),
            Some(known) => store.opened > known.opened,
        };
        let mut news = other.by_member.iter().filter(is_news).peekable();
        if news.peek().is_none() && self.group >= other.group {
            return None;
        }
        let mut merged = Self { group: self.group.max(other.group), ..self.clone() };
        merged.by_member.extend(news);
        Some(merged)
    }

    fn defers_to(&self, other: &Self) -> bool {
        other.has_entries && !self.has_entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Stores {
        fn learn(&mut self, own: u64, from: u64, other: &Self) -> Result<bool, Mismatch> {
            self.compare(own, from, other)?;
            Ok(self.merged(other, |_| false).map(|merged| *self = merged).is_some())
        }
    }

    #[test]
    fn hearsay_does_not_displace_a_running_member() {
        let first = stores(7, true, &[(1, [10, 1, 10]), (2, [20, 1, 20])]);
        let hearsay = stores(7, true, &[(2, [20, 2, 21])]);
        assert_eq!(first.merged(&hearsay, |_| true), None);
        assert_eq!(first.merged(&hearsay, |_| false).unwrap().starts_of(2), 2);
    }

    /// `by_member` gives each member's store ID, start count and last start number.
    fn stores(group: u64, has_entries: bool, by_member: &[(u64, [u32; 3])]) -> Stores {
        let store = |&(member, [id, opened, number]): &(u64, [u32; 3])| {
            (member, Store { id, opened, number })
        };
        Stores { group, has_entries, by_member: by_member.iter().map(store).collect() }
    }

    #[test]
    fn members_learn_from_each_other_and_refuse_who_has_another_store() {
        let mut first = stores(7, true, &[(1, [10, 1, 10]), (2, [20, 1, 20])]);
        assert_eq!(first.learn(1, 3, &stores(7, false, &[(3, [30, 1, 30])])), Ok(true));
        assert_eq!(first.learn(1, 2, &stores(7, true, &[(2, [20, 1, 20])])), Ok(false));
        let before = first.clone();
        let mut refuses = |of| first.learn(1, 2, &of).unwrap_err();
        assert_eq!(refuses(stores(7, false, &[(2, [21, 1, 21])])), Mismatch::OtherStore);
        // The other store is refused however often it is opened.
        assert_eq!(refuses(stores(7, false, &[(2, [21, 9, 29])])), Mismatch::OtherStore);
        assert_eq!(refuses(stores(7, true, &[(1, [11, 1, 11])])), Mismatch::DeniesThisStore);
        assert_eq!(refuses(stores(8, true, &[(4, [40, 1, 40])])), Mismatch::OtherGroup);
        assert_eq!(first, before);
    }

    #[test]
    fn a_copy_is_refused_if_the_store_was_opened_since_it_was_made() {
        let mut first = stores(7, true, &[(1, [10, 1, 10]), (2, [20, 1, 20])]);
        assert_eq!(first.learn(1, 2, &stores(7, true, &[(2, [20, 2, 21])])), Ok(true));
        // The copy was made when the store was opened for the first time.
        let copy = stores(7, true, &[(2, [20, 2, 22])]);
        assert_eq!(first.learn(1, 2, &copy), Err(Mismatch::OtherStore));
        // A message that comes late is no reason for a warning.
        let late = stores(7, true, &[(2, [20, 1, 20])]);
        assert_eq!(first.learn(1, 2, &late), Err(Mismatch::Earlier));
        assert_eq!(first.learn(1, 3, &late), Ok(false));
        let knows_more = stores(7, true, &[(1, [10, 2, 11])]);
        assert_eq!(first.learn(1, 2, &knows_more), Err(Mismatch::DeniesThisStore));
    }

    #[test]
    fn who_has_nothing_yet_believes_those_who_have() {
        let mut joins = stores(0, false, &[(4, [40, 1, 40])]);
        assert_eq!(joins.learn(4, 2, &stores(7, false, &[(2, [21, 1, 21])])), Ok(true));
        let others = stores(7, true, &[(1, [10, 1, 10]), (2, [20, 1, 20])]);
        assert_eq!(joins.learn(4, 1, &others), Ok(true));
        assert_eq!((joins.group, joins.by_member[&2]), (7, others.by_member[&2]));
        let refused = joins.learn(4, 2, &stores(7, false, &[(2, [21, 1, 21])]));
        assert_eq!(refused, Err(Mismatch::OtherStore));
    }
}
