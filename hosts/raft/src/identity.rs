//! Which stores belong to a group. A member that comes back with another store has forgotten its votes and what it has
//! acknowledged, so the others must not listen to it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a member knows of the stores of its group. Stored, and sent with each message, in this layout.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Stores {
    /// That of the list with which the group was founded; 0 if this member joins it and has heard from nobody yet.
    pub(crate) group: u64,
    /// Whether its log has entries. If not, it has nothing to lose, and may have been told wrong.
    pub(crate) has_entries: bool,
    /// The store of each member.
    pub(crate) by_member: BTreeMap<u64, Store>,
}

/// A store, as it was opened last. One that is put back from a copy is opened once more as well, and draws another
/// number.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct Store {
    /// What it has drawn when it was created.
    id: u32,
    /// How many times it was opened.
    opened: u32,
    /// What it has drawn the last time.
    number: u32,
}

impl Store {
    /// Whether these cannot be the same one, earlier and later.
    fn is_another(&self, known: &Self) -> bool {
        self.id != known.id || self.opened == known.opened && self.number != known.number
    }
}

/// Why a member is not listened to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mismatch {
    /// Its group was founded with other members.
    OtherGroup,
    /// It knows another store of this member.
    DeniesThisStore,
    /// It has another store than it had, or knows another store of a third member.
    OtherStore,
    /// It has sent this before it was opened again.
    Earlier,
}

impl Stores {
    /// The store of this member is opened once more.
    pub(crate) fn open(&mut self, own: u64, number: u32) {
        let store = self.by_member.entry(own).or_insert(Store { id: number, ..Store::default() });
        (store.opened, store.number) = (store.opened + 1, number);
    }

    /// How often that member's store is known to have been opened.
    pub(crate) fn starts_of(&self, member: u64) -> u32 {
        self.by_member.get(&member).map_or(0, |store| store.opened)
    }

    /// Compares this with what another member knows, and takes over what is new. Returns whether something was.
    pub(crate) fn learn(&mut self, own: u64, from: u64, other: &Self) -> Result<bool, Mismatch> {
        if self.group != other.group && self.group != 0 && other.group != 0 {
            return Err(Mismatch::OtherGroup);
        }
        if let (Some(store), Some(known)) = (other.by_member.get(&own), self.by_member.get(&own))
            && (store.opened > known.opened || store.is_another(known))
        {
            return Err(Mismatch::DeniesThisStore);
        }
        let knows_better = other.has_entries && !self.has_entries;
        let mut news = Vec::new();
        for (&member, &store) in &other.by_member {
            let Some(&known) = self.by_member.get(&member) else {
                news.push((member, store));
                continue;
            };
            let is_another = store.is_another(&known);
            if is_another && !knows_better {
                return Err(Mismatch::OtherStore);
            } else if store.opened < known.opened && member == from {
                return Err(Mismatch::Earlier);
            } else if is_another || store.opened > known.opened {
                news.push((member, store));
            }
        }
        let learns = !news.is_empty() || self.group == 0 && other.group != 0;
        self.group = self.group.max(other.group);
        self.by_member.extend(news);
        Ok(learns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// By member: the id of its store, how often it was opened, and what it has drawn then.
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
        // However often it is opened.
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
