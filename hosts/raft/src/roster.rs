//! The membership of a group as any member knows it, and how named members get their IDs.

use std::hash::Hasher as _;

use lessor::{LogIndex, MemberId};
use siphasher::sip::SipHasher13;

/// Replacement IDs have this bit, and none above it. IDs that are derived from a name have 32 bits.
const REPLACEMENT: u64 = 1 << 62;

/// The membership of a group, as one of its members knows it. A follower's can trail the leader's.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Roster {
    /// The member that was asked.
    pub member: MemberId,
    /// The leader, if that member knows one.
    pub leader: Option<MemberId>,
    /// That member's commit index. Of two rosters, the one with the higher index is newer.
    pub committed: LogIndex,
    /// Voters and learners, in the order of their IDs. Empty while that member waits to join.
    pub members: Vec<RosterEntry>,
    /// IDs that a new store cannot take: they were removed, or another store has used them without joining.
    pub retired: Vec<MemberId>,
    /// The random IDs of the group's stores.
    pub(crate) stores: Vec<u32>,
}

/// A member in a [`Roster`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RosterEntry {
    /// The member's ID.
    pub member: MemberId,
    /// Whether the member counts for a quorum.
    pub votes: bool,
    /// The member's peer address, once that is committed.
    pub address: Option<String>,
    /// Whether the group has seen the member's store. If so, the group refuses any other store under this ID.
    pub has_store: bool,
}

impl Roster {
    /// The newest roster of the group to which most of `rosters` belong. Not a stable API.
    #[doc(hidden)]
    pub fn prevailing<'a>(rosters: impl IntoIterator<Item = &'a Self>) -> Option<&'a Self> {
        let rosters = Vec::from_iter(rosters.into_iter().filter(|it| !it.members.is_empty()));
        let support =
            |roster: &Self| rosters.iter().filter(|it| !it.is_other_group(roster)).count();
        rosters.iter().copied().max_by_key(|roster| (support(roster), roster.committed))
    }

    /// Whether the two rosters certainly belong to different groups. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_other_group(&self, other: &Self) -> bool {
        // A joiner, or a founder that has met no peer, knows only its own store.
        let is_known = |it: &Self| !it.members.is_empty() && 2 * it.stores.len() > it.members.len();
        is_known(self) && is_known(other) && !self.stores.iter().any(|id| other.stores.contains(id))
    }

    /// The member with this ID.
    #[must_use]
    pub fn get(&self, member: MemberId) -> Option<&RosterEntry> {
        self.members.iter().find(|entry| entry.member == member)
    }

    /// The member with this peer address.
    #[must_use]
    pub fn at(&self, address: &str) -> Option<&RosterEntry> {
        self.members.iter().find(|entry| entry.address.as_deref() == Some(address))
    }

    /// An ID that the group has never used, for a member at this address. It is the same for every caller, so the
    /// member and the admin client agree.
    #[must_use]
    pub fn replacement_id(&self, address: &str) -> MemberId {
        let candidate = |generation| {
            let mut hasher = SipHasher13::new_with_keys(generation, 0);
            hasher.write(address.as_bytes());
            MemberId(REPLACEMENT | (hasher.finish() % REPLACEMENT))
        };
        let mut candidates = (0..).map(candidate);
        let unused = candidates.find(|id| !self.retired.contains(id) && self.get(*id).is_none());
        unused.expect("a roster is finite")
    }
}

/// Returns the initial ID of a member with this name: the name's value if it is a positive decimal number, and
/// otherwise a hash of it. The result never changes between releases.
#[must_use]
pub fn member_id(name: &str) -> MemberId {
    let number = name.parse().ok().filter(|number| *number > 0);
    MemberId(number.unwrap_or_else(|| crc32fast::hash(name.as_bytes()).max(1).into()))
}

/// Whether an ID has the form of a [`Roster::replacement_id`].
#[must_use]
pub fn is_replacement_id(member: MemberId) -> bool {
    member.0 / REPLACEMENT == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_names_never_change() {
        assert_eq!(
            ["7", "default", "0", ""].map(|name| member_id(name).0),
            [7, 3_814_588_639, 4_108_050_209, 1]
        );
    }

    #[test]
    fn replacement_ids_are_not_reused() {
        let member = MemberId(1);
        let committed = LogIndex(9);
        let members = vec![];
        let retired = vec![];
        let mut roster =
            Roster { member, leader: None, committed, members, retired, stores: Vec::new() };
        let first = roster.replacement_id("a:1");
        assert!(is_replacement_id(first) && !is_replacement_id(member_id("a")));
        assert_eq!(roster.replacement_id("a:1"), first);
        assert_ne!(roster.replacement_id("b:1"), first);
        roster.retired.push(first);
        assert_ne!(roster.replacement_id("a:1"), first);
    }
}
