//! The life cycle of members: joining, learner, voter, removed. docs/operate/cluster.md has the result of each operation.

use std::collections::BTreeSet;

use lessor::{LogIndex, MemberId, Role, Term};
use protobuf::Message as _;
use raft::INVALID_ID;
use raft::eraftpb::{ConfChange, ConfChangeType, Entry, EntryType};
use tracing::warn;

use super::leadership::{Leader, role};
use super::replication::matched;
use super::{Output, Peer, Tick};
use crate::codec::{self, Control, Notice};
use crate::directory::Record;
use crate::group::Flush;
use crate::storage::disk::Voters;
use crate::{GroupError, GroupMember, MemberState, RaftError, Roster, RosterEntry, Status};

impl Peer {
    /// Takes a step towards a group in which `member` votes. Returns whether that is reached.
    pub(crate) fn poll_add(&mut self, member: MemberId) -> Result<bool, GroupError> {
        self.check_change(member)?;
        if self.directory.is_removed(member.0) {
            return Err(GroupError::Removed(member));
        }
        if !self.voters().has(member.0) {
            self.propose_change(member.0, ConfChangeType::AddLearnerNode);
        }
        Ok(self.voters().votes(member.0) && self.is_settled())
    }

    /// Takes a step towards a group that has `member` and its address. Returns whether that is reached.
    pub(crate) fn poll_register(
        &mut self,
        member: MemberId,
        address: &str,
    ) -> Result<bool, GroupError> {
        self.poll_add(member)?;
        // An address that the member has announced itself takes precedence.
        if self.contacts.address(member.0).is_none() {
            self.contacts.handle_address(member.0, Some(address.to_owned()));
        }
        Ok(self.directory.address(member.0).is_some() && self.is_settled())
    }

    /// Takes a step towards a group without `member`, as requested at `since`. Returns whether that is reached.
    pub(crate) fn poll_remove(
        &mut self,
        member: MemberId,
        since: Tick,
    ) -> Result<bool, GroupError> {
        let probe = self.check_change(member)?.disk_probe.filter(|(at, _)| *at > since);
        if !self.voters().has(member.0) {
            return Ok(self.is_settled());
        }
        if member == self.settings.member {
            return Err(GroupError::Leads);
        }
        if self.node.raft.has_pending_conf() {
            return Ok(false);
        }
        if !self.voters().votes(member.0) {
            self.propose_change(member.0, ConfChangeType::RemoveNode);
        } else if let Some((probed, index)) = probe {
            // Only a write after the request counts: a member or its disk may have failed just before it.
            let remaining = self.voters().members.voters.iter().filter(|id| **id != member.0);
            let healthy = remaining.clone().filter(|id| matched(&self.node, **id) >= index).count();
            if 2 * healthy > remaining.count() {
                self.propose_change(member.0, ConfChangeType::RemoveNode);
            } else if self.now - probed
                > 2 * (self.election_timeout() + self.persistence.last_duration())
            {
                return Err(GroupError::NoMajority(member));
            }
        } else if self.now > since
            && let Some(leader) = &mut self.leader
        {
            leader.probe_disks(self.now, &mut self.node);
        }
        Ok(false)
    }

    pub(crate) fn members(&self) -> Result<Vec<GroupMember>, GroupError> {
        let replication = &self.serving_leader()?.replication;
        let member = |id| GroupMember {
            member: MemberId(id),
            votes: self.voters().votes(id),
            is_heard: id == self.node.raft.id || replication.is_responsive(self.now, id),
            behind: self.node.store().last().saturating_sub(matched(&self.node, id)),
        };
        Ok(BTreeSet::from_iter(self.voters().all()).into_iter().map(member).collect())
    }

    pub(crate) fn roster(&self) -> Roster {
        let voters = self.voters();
        let stores = &self.outbox.stores.by_member;
        let entry = |id| RosterEntry {
            member: MemberId(id),
            votes: voters.votes(id),
            address: self.directory.address(id).map(str::to_owned),
            has_store: stores.contains_key(&id),
        };
        let unadded = stores.keys().copied().filter(|id| !voters.has(*id));
        let retired = BTreeSet::from_iter(self.directory.removed().chain(unadded));
        Roster {
            member: self.settings.member,
            leader: self.known_leader(),
            committed: LogIndex(self.node.raft.raft_log.committed),
            members: BTreeSet::from_iter(voters.all()).into_iter().map(entry).collect(),
            retired: retired.into_iter().map(MemberId).collect(),
            stores: self.outbox.stores.ids().collect(),
        }
    }

    /// A removal shows only once it is durable. The member is then stopped, and may find no peer to tell it again.
    fn state(&self) -> MemberState {
        if let Some((batch, previous)) = self.removal
            && !self.persistence.is_durable(batch)
        {
            return previous;
        }
        let own = self.node.raft.id;
        match (self.voters().has(own), self.voters().votes(own)) {
            _ if self.directory.is_removed(own) => MemberState::Removed,
            (true, true) => MemberState::Voter,
            (true, false) => MemberState::Learner,
            (false, _) => MemberState::Joining,
        }
    }

    pub(crate) fn status(&self) -> Status {
        Status {
            member: self.settings.member,
            leader: self.known_leader(),
            term: Term(self.node.raft.term),
            committed: LogIndex(self.node.raft.raft_log.committed),
            applied: self.applied,
            members: self.members().unwrap_or_default(),
            state: self.state(),
            last_term: Term(self.node.raft.raft_log.last_term()),
            last_index: LogIndex(self.node.raft.raft_log.last_index()),
            wait: self.wait(),
        }
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.node.store().last()
    }

    /// Returns the result of a flush up to `index`, or to the log's end if that is lower. Returns `None` while the
    /// lease store is still catching up.
    pub(crate) fn poll_flush(&self, index: u64) -> Option<Flush> {
        let index = index.min(self.last_index());
        let undecided = index.saturating_sub(self.node.raft.raft_log.committed);
        if undecided > 0 && self.node.raft.leader_id == INVALID_ID {
            return Some(Flush::UndecidedTail(undecided));
        }
        (self.stored.0 >= index).then_some(Flush::Done)
    }

    /// The leader promotes a learner that has caught up, and commits an address that has changed.
    pub(super) fn maintain_members(&mut self) {
        let Ok(leader) = self.serving_leader() else { return };
        let mut learners = self.voters().members.learners.iter().copied();
        let learner = learners.find(|id| leader.replication.is_caught_up(self.now, *id));
        let moved = self.voters().all().find_map(|id| {
            let address = self.contacts.address(id)?;
            (self.directory.address(id) != Some(address))
                .then(|| codec::encode_address(id, address))
        });
        if let (Some(context), Some(leader)) = (moved, &mut self.leader)
            && leader.address_index <= self.node.raft.raft_log.applied
            && self.node.propose(context, Vec::new()).is_ok()
        {
            leader.address_index = self.node.raft.raft_log.last_index();
        }
        if let Some(learner) = learner {
            self.propose_change(learner, ConfChangeType::AddNode);
        }
    }

    /// Sends gossip to all known members. Followers exchange no Raft messages, so without it they would not know each
    /// other's stores.
    pub(super) fn gossip(&mut self) {
        for to in self.known_peers() {
            self.outbox.push(Output::Send(MemberId(to), self.encode_gossip(to, None)));
        }
    }

    fn known_peers(&self) -> BTreeSet<u64> {
        let mut peers: BTreeSet<u64> = self.voters().all().collect();
        // Before its first snapshot a learner knows only the directory, and a removed one may know no member to ask.
        peers.extend(self.directory.iter().map(|(member, ..)| member));
        peers.remove(&self.node.raft.id);
        peers
    }

    pub(super) fn encode_gossip(&self, to: u64, notice: Option<Notice>) -> Vec<u8> {
        let address = self.contacts.address(self.node.raft.id).map(str::to_owned);
        let gossip = Control::Gossip { address, directory: self.directory.clone() };
        codec::encode_gossip(
            &self.outbox.stores,
            &gossip,
            &self.card(notice),
            &self.ranks.claim(to),
        )
    }

    pub(super) fn disconnect_non_members(&mut self) {
        for id in self.directory.removed() {
            if !self.voters().has(id) {
                self.outbox.push(Output::Disconnect(MemberId(id)));
            }
        }
        // A joiner, or a member with an outdated list, finds its group only by dialling the configured addresses.
        if self.voters().has(self.node.raft.id) && self.known_leader().is_some() {
            self.outbox.push(Output::Peers(self.known_peers().into_iter().map(MemberId).collect()));
        }
    }

    /// Applies a committed entry, if it is about membership.
    pub(super) fn apply_membership(&mut self, entry: &Entry) -> Result<(), RaftError> {
        if let Some((member, address)) = codec::decode_address(entry)
            && self.voters().has(member)
        {
            self.update_directory(member, entry.index, &Record::Address(address));
        }
        if entry.entry_type != EntryType::EntryConfChange || entry.index <= self.voters().at {
            return Ok(());
        }
        let corrupt =
            |error: raft::Error| RaftError::Corrupt(format!("entry #{}: {error}", entry.index));
        let change =
            ConfChange::parse_from_bytes(&entry.data).map_err(|error| corrupt(error.into()))?;
        let members = self.node.apply_conf_change(&change).map_err(corrupt)?;
        // The directory changes first, so that a removal records the state under the old configuration.
        match change.change_type {
            ConfChangeType::AddLearnerNode => {
                self.update_directory(change.node_id, entry.index, &Record::Added);
            }
            ConfChangeType::RemoveNode => {
                self.update_directory(change.node_id, entry.index, &Record::Removed);
            }
            ConfChangeType::AddNode => {}
        }
        let voters = Voters { at: entry.index, members };
        self.persistence.write().voters = Some(voters.clone());
        self.voters_batch = self.persistence.required();
        self.node.mut_store().voters = voters;
        if self.leads() && !self.voters().has(self.node.raft.id) {
            // raft-rs would panic without its own progress. This member keeps voting, because the others may not know
            // of its removal yet.
            self.node.raft.become_follower(self.node.raft.term, INVALID_ID);
            self.track_leadership();
        }
        if let Some(leader) = &mut self.leader {
            leader.replication.handle_configuration(&self.node);
        }
        Ok(())
    }

    pub(super) fn update_directory(&mut self, member: u64, index: u64, record: &Record) {
        let previous = self.state();
        if self.directory.update(member, index, record) {
            self.persistence.write().directory = Some(self.directory.clone());
            if member == self.node.raft.id && self.directory.is_removed(member) {
                self.removal = Some((self.persistence.required(), previous));
            }
            self.announce(member, record);
        }
    }

    pub(super) fn announce(&mut self, member: u64, record: &Record) {
        match (record, member == self.node.raft.id) {
            (Record::Address(address), false) => {
                self.outbox.push(Output::Address(MemberId(member), address.clone()));
            }
            (Record::Removed, true) => {
                warn!(
                    "removed from the group; once the others have a leader, stop this member and delete its store"
                );
            }
            _ => {}
        }
    }

    pub(super) fn voters(&self) -> &Voters {
        &self.node.store().voters
    }

    /// Whether no change is in flight, and the last one is durable. Before that, a removed member must not be switched
    /// off: after a crash this member could still need its vote.
    fn is_settled(&self) -> bool {
        !self.node.raft.has_pending_conf() && self.persistence.is_durable(self.voters_batch)
    }

    /// Proposes a change unless another is pending. The next poll retries a change that was dropped.
    fn propose_change(&mut self, node_id: u64, change_type: ConfChangeType) {
        if !self.node.raft.has_pending_conf() {
            let change = ConfChange { change_type, node_id, ..ConfChange::default() };
            let _ = self.node.propose_conf_change(Vec::new(), change);
        }
    }

    fn check_change(&self, member: MemberId) -> Result<&Leader, GroupError> {
        let leader = self.serving_leader()?;
        if member.0 == 0 { Err(GroupError::Zero) } else { Ok(leader) }
    }

    fn serving_leader(&self) -> Result<&Leader, GroupError> {
        let leader = self.leader.as_ref().filter(|leader| leader.barrier.is_some());
        leader.ok_or(GroupError::NotLeader { leader: self.known_leader() })
    }

    pub(super) fn known_leader(&self) -> Option<MemberId> {
        match role(&self.node, self.leader.as_ref()) {
            Role::Leader { .. } => Some(self.settings.member),
            Role::Follower { leader } => leader,
        }
    }
}
