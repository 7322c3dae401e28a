//! The first election of a group, which can need every founder.

use std::collections::BTreeMap;

use lessor::{Command, MemberId};
use raft::eraftpb::Message;
use tracing::warn;

use super::Peer;
use super::bootstrap::INITIAL_BASE;
use super::holder_wait::HolderWait;
use crate::lineage::Lineage;
use crate::storage::origin::Origin;
use crate::storage::ranks::Ranks;

/// How a member's group begins.
#[derive(Default)]
pub(crate) struct Founding {
    pub(crate) origin: Option<Origin>,
    pub(crate) lineage: Lineage,
    /// See [`Config::members`](crate::Config::members). Empty on a transport of the user's own.
    pub(crate) addresses: BTreeMap<MemberId, String>,
    /// The ranks as they were read from the store.
    pub(crate) ranks: Option<Ranks>,
    /// See [`Config::is_upkeep`](crate::Config::is_upkeep).
    pub(crate) is_upkeep: Option<fn(&Command) -> bool>,
    /// See [`Config::recovery_tag`](crate::Config::recovery_tag).
    pub(crate) tag: u64,
    /// Whether this restored store has an index that no other founder's store has.
    pub(crate) has_unique_index: bool,
    pub(crate) requires_all: bool,
    pub(crate) holders: HolderWait,
    /// Granted pre-votes. They are held back from raft-rs until every founder has granted one.
    grants: BTreeMap<u64, Message>,
}

impl Peer {
    /// After a unanimous election every founder's store is known, so none can be replaced by an empty one unnoticed. Of
    /// restored founders only the one with the highest index can win it, and the others install its snapshot.
    pub(super) fn needs_all_founders(&self) -> bool {
        let last = self.node.store().last();
        let founding = &self.founding;
        let is_first = founding.requires_all && last == INITIAL_BASE.0
            || founding.origin.is_some_and(|origin| origin.index == last);
        is_first && self.voters().members.voters.len() > 1
    }

    pub(super) fn handle_founder_grant(&mut self, grant: Message) {
        self.founding.grants.retain(|_, earlier| earlier.term == grant.term);
        self.founding.grants.insert(grant.from, grant);
        if self.other_voters().all(|id| self.founding.grants.contains_key(&id)) {
            for grant in std::mem::take(&mut self.founding.grants).into_values() {
                let _ = self.node.step(grant);
            }
        }
    }

    /// The founders that the first election still lacks, as `ID=ADDRESS`, or as `ID` if the address is unknown.
    pub(super) fn absent_founders(&self) -> Vec<String> {
        if !self.needs_all_founders() {
            return Vec::new();
        }
        let addresses = &self.founding.addresses;
        let describe = |id| match addresses.get(&MemberId(id)) {
            Some(address) => format!("{id}={address}"),
            None => id.to_string(),
        };
        let absent = self.other_voters().filter(|id| !self.contacts.is_heard(self.now, *id));
        absent.map(describe).collect()
    }

    pub(super) fn warn_of_absent_founders(&self) {
        let absent = self.absent_founders().join(" ");
        if absent.is_empty() {
            return;
        }
        let alternative = match self.founding.origin {
            Some(_) => "",
            None => {
                ". To let a majority begin, set --require-all-founders or `requires_all_founders` to false"
            }
        };
        warn!(
            absent,
            "the first election needs every founder; start all of them. If one exits, its message says why{alternative}"
        );
    }

    /// A member that founds a group alone may have been recovered by mistake, or have lost its store. So its first
    /// campaign comes after the longest election timeout, which gives its old group the time to object.
    pub(super) fn listens_for_old_group(&self) -> bool {
        let first = self.founding.origin.map_or(INITIAL_BASE.0, |origin| origin.index);
        self.now < 2 * self.election_timeout()
            && self.other_voters().next().is_none()
            && self.node.store().last() == first
    }

    fn other_voters(&self) -> impl Iterator<Item = u64> {
        self.voters().members.voters.iter().copied().filter(|id| *id != self.node.raft.id)
    }
}
