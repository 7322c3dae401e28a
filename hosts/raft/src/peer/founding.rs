//! Keeps a new group from serving beside another: its first election can need every founder, and a recovered group
//! fences the members of those that it replaces.

use std::collections::BTreeMap;

use lessor::MemberId;
use raft::eraftpb::{Message, MessageType};
use tracing::warn;

use super::bootstrap::INITIAL_BASE;
use super::{Output, Peer};
use crate::RaftError;
use crate::codec::{self, Control};
use crate::directory::{Directory, Record};
use crate::identity::Stores;
use crate::storage::origin::{Origin, are_related};

/// A fence is gossip of a removal at this index, which no log reaches.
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
                "the first election needs every founder; start all of them. If one is rejected, it has another store than before: \
                stop all, and start over from empty stores or from one backup"
            );
        }
    }

    /// Handles a fence, or a message from an older group that is related to this one. Returns whether it was either.
    pub(super) fn handle_fencing(
        &mut self,
        from: MemberId,
        stores: &Stores,
        control: Option<&Control>,
    ) -> Result<bool, RaftError> {
        let (own, known) = (self.node.raft.id, &self.outbox.stores);
        let directory = match control {
            Some(Control::Gossip { directory, .. }) => Some(directory),
            Some(Control::Chunk(_) | Control::ChunkAck(_)) | None => None,
        };
        if directory.and_then(Directory::newest) == Some(FENCE_INDEX) {
            let is_meant = stores.by_member.get(&own) == known.by_member.get(&own);
            return if is_meant { Err(RaftError::Superseded(from)) } else { Ok(true) };
        }
        // A backup that is restored at one member of a running group must not end that group.
        if self.needs_all_founders() || !are_related(known.group, stores.group) {
            return Ok(false);
        }
        // Nor must the store of a member that the group has removed.
        let is_replaced = self.founding.origin.zip(directory).is_some_and(|(origin, directory)| {
            !directory.is_removed(own) && origin.replaces(stores.group, directory.newest())
        });
        if !is_replaced {
            // Of two related groups with data, only the newer may outvote a member of the other.
            let is_newer = directory.and_then(Directory::newest) > self.directory.newest();
            return Ok(stores.group != known.group && stores.has_entries && !is_newer);
        }
        if self.persistence.has_started() {
            self.contacts.warn_once(from.0, "it is of the group from before the recovery");
            self.outbox.push(Output::Reply(from, fence(own, from.0, stores)));
        }
        Ok(true)
    }

    fn other_voters(&self) -> impl Iterator<Item = u64> {
        self.voters().members.voters.iter().copied().filter(|id| *id != self.node.raft.id)
    }
}

/// It repeats the receiver's own stores, with which it passes that member's checks. Up to release 0.1.2 a removed member
/// goes on voting, but ends at a heartbeat that commits more than its log has.
fn fence(from: u64, to: u64, stores: &Stores) -> Vec<u8> {
    let mut directory = Directory::default();
    directory.update(to, FENCE_INDEX, &Record::Removed);
    let (msg_type, commit) = (MessageType::MsgHeartbeat, FENCE_INDEX);
    let heartbeat = Message { msg_type, from, to, term: 1, commit, ..Message::default() };
    codec::encode(stores, Some(&Control::Gossip { address: None, directory }), Some(&heartbeat))
}
