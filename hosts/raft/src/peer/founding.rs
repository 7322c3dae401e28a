//! Keeps a new group from serving beside another: its first election can need every founder, and a recovered group
//! fences the members of those that it replaces.

use std::collections::BTreeMap;

use lessor::MemberId;
use raft::eraftpb::Message;
use tracing::warn;

use super::bootstrap::INITIAL_BASE;
use super::{Output, Peer};
use crate::RaftError;
use crate::codec::{self, Control};
use crate::directory::{Directory, Record};
use crate::identity::Stores;
use crate::storage::origin::{Origin, are_related};

/// A fence is gossip of removals at this index, which no log reaches. So earlier releases obey it too.
const FENCE_INDEX: u64 = u64::MAX;

/// How a member's group begins.
#[derive(Default)]
pub(crate) struct Founding {
    pub(crate) origin: Option<Origin>,
    /// Whether no other founder's restored store has this one's index.
    pub(crate) has_unique_index: bool,
    pub(crate) requires_all: bool,
    /// Granted pre-votes, which raft-rs gets only when all are there.
    grants: BTreeMap<u64, Message>,
}

impl Peer {
    /// After a unanimous election every founder's store is known, so none can be replaced by an empty one unnoticed.
    /// Of restored founders only the one with the highest index can win it, and the others take its snapshot.
    pub(super) fn needs_all_founders(&self) -> bool {
        let (last, founding) = (self.node.store().last(), &self.founding);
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

    pub(super) fn warn_of_absent_founders(&self) {
        if self.needs_all_founders() {
            let absent = self.other_voters().filter(|id| self.contacts.address(*id).is_none());
            warn!(
                absent = ?Vec::from_iter(absent),
                "the first election needs every founder; start all of them, empty or from the same backup"
            );
        }
    }

    /// Handles a fence, or a message from a group that this one replaces. Returns whether it was either.
    pub(super) fn handle_fencing(
        &mut self,
        from: MemberId,
        stores: &Stores,
        control: Option<&Control>,
    ) -> Result<bool, RaftError> {
        let group = self.outbox.stores.group;
        let newest = match control {
            Some(Control::Gossip { directory, .. }) => directory.iter().map(|it| it.1).max(),
            Some(Control::Chunk(_) | Control::ChunkAck(_)) | None => None,
        };
        if newest == Some(FENCE_INDEX) {
            return if stores.group == group { Err(RaftError::Superseded(from)) } else { Ok(true) };
        }
        // A backup that is restored at one member of a running group must not end that group.
        let origin = self.founding.origin.filter(|_| !self.needs_all_founders());
        let Some(origin) = origin.filter(|_| are_related(group, stores.group)) else {
            return Ok(false);
        };
        // Every group commits its addresses first, and each recovery starts above the indexes of all earlier groups.
        let is_older =
            stores.group == origin.parent || newest.is_some_and(|index| index < origin.index);
        if is_older && self.persistence.has_started() {
            self.contacts.warn_once(from.0, "it is of the group from before the recovery");
            self.outbox.push(Output::Reply(from, fence(stores)));
        }
        // An empty founder learns of its mistake as in any group.
        Ok(is_older || stores.has_entries)
    }

    fn other_voters(&self) -> impl Iterator<Item = u64> {
        self.voters().members.voters.iter().copied().filter(|id| *id != self.node.raft.id)
    }
}

/// It repeats the receiver's own stores, with which it passes that member's checks.
fn fence(stores: &Stores) -> Vec<u8> {
    let mut directory = Directory::default();
    for member in stores.by_member.keys() {
        directory.update(*member, FENCE_INDEX, &Record::Removed);
    }
    codec::encode(stores, Some(&Control::Gossip { address: None, directory }), None)
}
