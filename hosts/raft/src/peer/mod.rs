//! One member's part in Raft, without I/O. Ticks, messages and requests go in; messages, batches, jobs and events come
//! out. Drain [`Peer::poll_output`] before the next message or tick.

use lessor::driver::LogEvent;
use lessor::{Confirmation, LogIndex, MemberId, Proposal, StateAt};
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{INVALID_ID, RawNode, Ready, StateRole};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use tracing::{debug, warn};

use self::admission::Admission;
pub(crate) use self::bootstrap::unapplied;
use self::bootstrap::{INITIAL_BASE, bootstrap, reconcile};
use self::contacts::Contacts;
use self::election::ElectionTimer;
pub(crate) use self::founding::Founding;
pub use self::inspection::Stats;
use self::leadership::{Leader, RoleTracker};
use self::outbox::Outbox;
pub(crate) use self::outbox::Output;
use self::persistence::{Deferred, Persistence};
use self::ranks::RankTracker;
use self::replication::{matched, visible_commit};
pub use self::saved_log::SavedLog;
use self::snapshot_receiver::SnapshotReceiver;
use self::snapshot_sender::SnapshotSender;
use crate::codec::{self, Chunk, Control, Envelope};
use crate::directory::Directory;
use crate::knobs;
use crate::limits::LogLimits;
use crate::storage::cache::Cache;
use crate::storage::disk::{Batch, Saved};
use crate::storage::snapshot::{JobResult, Spools};
use crate::{MemberState, RaftError, Settings};

mod admission;
mod bootstrap;
mod contacts;
mod election;
mod encounter;
mod founding;
mod holder_wait;
mod inspection;
mod leadership;
mod membership;
mod outbox;
mod persistence;
mod ranks;
mod replication;
mod saved_log;
mod snapshot_receiver;
mod snapshot_sender;
#[cfg(test)]
mod tests;
mod verdict;

/// A time since the start of the peer, or a duration, in ticks.
pub(crate) type Tick = u64;

type Node = RawNode<Cache>;

const OUTDATED: &str = "ignoring a member of a release before 0.1.5; upgrade all members to 0.1.10 first, and then to this release";

pub(crate) struct Peer {
    node: Node,
    settings: Settings,
    founding: Founding,
    limits: LogLimits,
    now: Tick,
    /// The last entry that the engine has applied.
    applied: LogIndex,
    /// The last applied entry that the lease store has. Only entries up to it may be compacted.
    stored: LogIndex,
    /// When `stored` last changed, if no idle checkpoint has followed.
    stored_at: Option<Tick>,
    /// When this member last responded to a heartbeat.
    responded: Option<Tick>,
    persistence: Persistence,
    outbox: Outbox,
    contacts: Contacts,
    admission: Admission,
    ranks: RankTracker,
    next_gossip: Tick,
    directory: Directory,
    /// The batch with the current configuration.
    voters_batch: u64,
    /// The batch with this member's own removal, and the state that it reports until that batch is durable.
    removal: Option<(u64, MemberState)>,
    election: ElectionTimer,
    leader: Option<Leader>,
    roles: RoleTracker,
    sender: SnapshotSender,
    receiver: SnapshotReceiver,
    /// The index of a snapshot that format 1 left in the log.
    inline_snapshot: Option<u64>,
    disk_stalls: u64,
    largest_message: u64,
}

impl Peer {
    /// A member whose lease store has applied up to `applied`, with the log that it had saved.
    pub(crate) fn new(
        settings: Settings,
        founding: Founding,
        limits: LogLimits,
        spools: Spools,
        saved: Option<Saved>,
        applied: LogIndex,
    ) -> Result<Self, RaftError> {
        let mut batch = Batch::default();
        let is_new = saved.is_none();
        let mut saved =
            saved.map_or_else(|| bootstrap(&settings, &founding, applied, &mut batch), Ok)?;
        let first_event = reconcile(&mut saved, applied, &mut batch)?;
        let mut ranks = ranks::at_start(&founding, &saved);
        let Saved { base, entries, mut hard_state, voters, mut stores, directory, .. } = saved;
        let last = base.0 + entries.len() as u64;
        if applied.0 > last {
            return Err(RaftError::Truncated { expected: applied, last: LogIndex(last) });
        }
        let mut random = ChaCha8Rng::seed_from_u64(settings.seed);
        stores.has_entries = last > INITIAL_BASE.0;
        ranks.start = random.next_u32();
        stores.open(settings.member.0, ranks.start);
        batch.stores = Some(stores.clone());
        batch.ranks = Some(ranks.clone());
        hard_state.commit = hard_state.commit.max(applied.0).max(base.0).max(voters.at);
        let config = raft::Config {
            id: settings.member.0,
            election_tick: settings.election_ticks as usize,
            // `ElectionTimer` ignores the timeout that raft-rs draws. In this range a draw is never rejected, so the
            // thread's generator reseeds at the same moment in each replay, also where a simulator cannot seed it.
            max_election_tick: (settings.election_ticks as usize).saturating_add(usize::MAX >> 2),
            heartbeat_tick: 1,
            applied: applied.0.max(base.0),
            check_quorum: true,
            pre_vote: true,
            max_size_per_msg: limits.message(),
            max_committed_size_per_ready: limits.window(),
            // `Replication` does the flow control, and announces commits.
            max_inflight_msgs: 1,
            skip_bcast_commit: true,
            ..raft::Config::default()
        };
        let persistence = Persistence::new(batch, &hard_state);
        let cache = Cache::new(base, &entries, hard_state, voters);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&config, cache, &logger);
        let mut peer = Self {
            node: node.map_err(|error| RaftError::Corrupt(error.to_string()))?,
            settings,
            founding,
            limits,
            now: 0,
            applied,
            stored: applied,
            stored_at: None,
            responded: None,
            persistence,
            outbox: Outbox::new(stores),
            contacts: Contacts::default(),
            admission: Admission::default(),
            ranks: RankTracker::new(ranks),
            next_gossip: 0,
            directory: directory.clone(),
            voters_batch: 0,
            removal: None,
            election: ElectionTimer::new(random),
            leader: None,
            roles: RoleTracker::default(),
            sender: SnapshotSender::default(),
            receiver: SnapshotReceiver::new(spools),
            inline_snapshot: saved.inline_snapshot.map(|snapshot| snapshot.get_metadata().index),
            disk_stalls: 0,
            largest_message: 0,
        };
        peer.announce_stores();
        peer.start_holder_wait();
        match first_event {
            // The lease store must not apply an entry of a log that is not yet durable.
            Some(event) if is_new => peer.persistence.defer().event = Some(event),
            Some(event) => peer.outbox.event(event),
            None => {}
        }
        for (member, _, record) in directory.iter() {
            peer.announce(member, record);
        }
        // Applied entries are not delivered again, but their effect on the membership may not have been saved.
        for entry in entries.iter().take_while(|entry| entry.index <= applied.0) {
            peer.apply_membership(entry)?;
        }
        Ok(peer)
    }

    /// Sets the address at which peers reach this member.
    pub(crate) fn set_address(&mut self, address: Option<String>) {
        self.contacts.handle_address(self.node.raft.id, address);
    }

    /// `is_sending` tells whether the transport is still busy with a large message to a member.
    pub(crate) fn handle_tick(&mut self, is_sending: &dyn Fn(MemberId) -> bool) {
        self.now += 1;
        let now = self.now;
        let timeout = self.election_timeout();
        let term = self.node.raft.term;
        if self.persistence.save_age(now) == timeout {
            self.disk_stalls += 1;
            warn!(
                ticks = timeout,
                "saving the Raft log takes longer than an election timeout; check the disk"
            );
        }
        self.update_standing();
        self.count_holder_wait();
        if self.persistence.has_started() && now >= self.next_gossip {
            self.next_gossip = now + timeout.div_ceil(3);
            self.gossip();
        }
        if now.is_multiple_of(10 * timeout) {
            self.disconnect_non_members();
        }
        if now % (10 * timeout) == 3 * timeout {
            self.warn_of_absent_founders();
        }
        // A slow save makes a leader append a no-op, which would need the next checkpoint.
        let would_probe = self.leads() && self.persistence.last_duration() >= timeout.div_ceil(2);
        if self
            .stored_at
            .take_if(|at| now - *at >= knobs::IDLE_CHECKPOINT_TICKS.get() as u64 && !would_probe)
            .is_some()
        {
            self.persistence.suggest_checkpoint();
        }
        self.receiver.handle_tick(&self.node);
        if self.leads() {
            self.election.handle_leader(self.node.raft.term);
            self.node.tick();
            // If the successor did not take over, an election decides.
            let has_failed_handover =
                self.roles.is_handing_over(term) && self.node.raft.lead_transferee.is_none();
            // raft-rs checks its quorum only once per timeout. For up to two, the heartbeats of a leader that receives
            // nothing would keep the others from electing.
            let has_lost_quorum =
                |leader: &Leader| leader.replication.has_lost_quorum(now, &self.node);
            if has_failed_handover || self.leader.as_ref().is_some_and(has_lost_quorum) {
                self.node.raft.become_follower(term, INVALID_ID);
            }
        } else if self.persistence.has_term(term) || self.node.raft.leader_id != INVALID_ID {
            // The election timer is paused while this member's own vote waits for the disk.
            let may_campaign = self.may_campaign() && !self.listens_for_old_group();
            self.election.handle_tick(
                &mut self.node,
                self.persistence.last_duration(),
                may_campaign,
            );
        }
        self.track_leadership();
        if let Some(leader) = &mut self.leader {
            let log = &self.node.raft.raft_log;
            if self.persistence.save_age(now) == timeout.div_ceil(2)
                && log.persisted == log.last_index()
            {
                leader.suspect_disk();
            }
            let blocked = self.sender.blocked(now, &self.node, &leader.replication);
            leader.handle_tick(now, &mut self.node, self.applied.0, &blocked, &mut self.outbox);
            self.sender.handle_tick(
                now,
                &mut self.node,
                &leader.replication,
                is_sending,
                &mut self.outbox,
            );
        }
        self.maintain_members();
        self.compact();
    }

    /// # Errors
    ///
    /// This member has lost some of its log or is of a different group, so it must not vote again.
    pub(crate) fn handle_message(&mut self, from: MemberId, bytes: &[u8]) -> Result<(), RaftError> {
        self.largest_message = self.largest_message.max(bytes.len() as u64);
        let Some(envelope) = codec::decode(bytes) else {
            if codec::is_outdated(bytes) {
                self.contacts.warn(self.now, from.0, OUTDATED);
            } else {
                debug!(member = from.0, "dropped a malformed message");
            }
            return Ok(());
        };
        if !self.admit(from, &envelope)? {
            return Ok(());
        }
        let own = self.settings.member;
        let Envelope { control, message, .. } = envelope;
        match control {
            Some(Control::Gossip { address, directory }) => {
                self.contacts.handle_address(from.0, address);
                for (member, index, record) in directory.iter() {
                    self.update_directory(member, index, record);
                }
            }
            Some(Control::Chunk(chunk)) => self.handle_chunk(from.0, chunk),
            Some(Control::ChunkAck(ack)) => self.sender.handle_ack(from.0, &ack),
            None => {}
        }
        // raft-rs would treat a message with term 0 as a local one.
        if let Some(message) = message
            .filter(|message| (message.from, message.to) == (from.0, own.0) && message.term > 0)
        {
            self.step(message)?;
        }
        self.track_leadership();
        Ok(())
    }

    /// The transport has lost messages to this member.
    pub(crate) fn handle_unreachable(&mut self, member: MemberId) {
        self.contacts.handle_unreachable(member.0);
        self.node.report_unreachable(member.0);
    }

    /// The last batch is durable.
    pub(crate) fn handle_saved(&mut self) {
        self.persistence.handle_saved(self.now);
    }

    /// The lease store has everything up to `applied`. The next batch makes that durable.
    pub(crate) fn handle_applied(&mut self, applied: LogIndex) {
        if applied > self.stored {
            self.stored_at = Some(self.now);
        }
        self.applied = applied;
        self.stored = applied;
        if self.inline_snapshot.take_if(|index| *index <= applied.0).is_some() {
            self.persistence.lazy().drops_inline_snapshot = true;
        }
        self.compact();
        self.receiver.handle_applied(&mut self.node, applied.0);
    }

    /// The engine has applied everything up to `applied`, but only in memory.
    pub(crate) fn handle_deferred(&mut self, applied: LogIndex) {
        self.applied = applied;
    }

    /// Receives the snapshot that [`LogEvent::StateWanted`] asked for.
    pub(crate) fn handle_state(&mut self, state: StateAt) {
        self.sender.handle_state(state, &mut self.outbox);
    }

    pub(crate) fn handle_job(&mut self, result: JobResult) {
        let Self { node, outbox, sender, receiver, .. } = self;
        match result {
            JobResult::Encoded(image) => {
                let replication = self.leader.as_ref().map(|leader| &leader.replication);
                sender.handle_encoded(self.now, node, replication, image);
            }
            JobResult::Read { transfer, offset, data } => {
                sender.handle_read(node, transfer, offset, data, outbox);
            }
            JobResult::Appended { transfer, len } => {
                receiver.handle_appended(node, transfer, len, outbox);
            }
            JobResult::Decoded { transfer, state } => {
                receiver.handle_decoded(node, transfer, state, &mut self.persistence);
                if receiver.is_installing() {
                    self.roles.end_handover();
                }
            }
        }
    }

    /// Appends a proposal, if this member leads its term.
    pub(crate) fn propose(&mut self, proposal: &Proposal) {
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.term == proposal.term.0) {
            leader.propose(codec::to_postcard(proposal));
            self.note_command(&proposal.command);
        }
    }

    /// Asks a quorum whether this member leads (ReadIndex).
    pub(crate) fn confirm(&mut self, confirmation: Confirmation) {
        self.roles.begin_read(confirmation);
        if self.leader.as_ref().is_some_and(|leader| leader.barrier.is_some()) {
            self.node.read_index(confirmation.0.to_be_bytes().to_vec());
        }
    }

    /// Asks the leader to hand over, or starts an election if there is none.
    pub(crate) fn campaign(&mut self) {
        match self.node.raft.leader_id {
            INVALID_ID if self.may_campaign() => drop(self.node.campaign()),
            INVALID_ID => {}
            _ => self.node.transfer_leader(self.settings.member.0),
        }
        self.track_leadership();
    }

    /// Hands the leadership over, or steps down if no voter responds. The engine is told when a successor serves, or
    /// after `timeout`.
    pub(crate) fn resign(&mut self, timeout: Tick) {
        self.append_proposals();
        let Some(leader) =
            self.leader.as_mut().filter(|leader| !self.roles.is_handing_over(leader.term))
        else {
            return;
        };
        match leader.replication.successor(self.now, &self.node) {
            Some(successor) => {
                self.roles.begin_handover(leader.term, self.now.saturating_add(timeout));
                leader.probe_disks(self.now, &mut self.node);
                self.node.transfer_leader(successor);
            }
            None => self.node.raft.become_follower(leader.term, INVALID_ID),
        }
        self.track_leadership();
    }

    pub(crate) fn poll_output(&mut self) -> Result<Option<Output>, RaftError> {
        if let Some(output) = self.outbox.pop() {
            return Ok(Some(output));
        }
        self.append_proposals();
        while self.advance()? {}
        if let Some(leader) = &mut self.leader {
            for heartbeat in leader.replication.announce_commit(&self.node) {
                self.outbox.send(&heartbeat);
            }
        }
        self.sender.fill_windows(self.limits, &mut self.outbox);
        // The save goes out first, because an fsync takes longest.
        Ok(match self.persistence.poll_save(self.now) {
            Some(batch) => Some(Output::Save(Box::new(batch))),
            None => self.outbox.pop(),
        })
    }

    pub(crate) fn now(&self) -> Tick {
        self.now
    }

    /// Whether a handover is in progress: from [`resign`](Self::resign) until another member campaigns, or the attempt
    /// times out.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.leads() && self.roles.is_handing_over(self.node.raft.term)
    }

    fn leads(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    fn handle_chunk(&mut self, from: u64, chunk: Chunk) {
        if self.persistence.has_started() {
            self.receiver.handle_chunk(&mut self.node, from, chunk, &mut self.outbox);
        }
    }

    /// Passes a message to raft-rs. One that raft-rs refuses, such as a response from a removed member, counts as lost.
    fn step(&mut self, message: Message) -> Result<(), RaftError> {
        use MessageType as Type;
        if self.avoids_elections()
            && matches!(message.msg_type, Type::MsgRequestPreVote | Type::MsgRequestVote)
        {
            return Ok(());
        }
        let last = self.node.raft.raft_log.last_index();
        let is_restoring = self.is_restoring();
        let needs_all = self.needs_all_founders();
        let leader = self.leader.as_mut().filter(|leader| leader.term == message.term);
        match (message.msg_type, leader) {
            // A heartbeat commits only what its receiver has acknowledged. raft-rs would panic.
            (Type::MsgHeartbeat, _) if message.commit > last => {
                return Err(RaftError::Truncated {
                    expected: LogIndex(message.commit),
                    last: LogIndex(last),
                });
            }
            (Type::MsgHeartbeat, _) => self.step_heartbeat(message),
            (Type::MsgAppendResponse, Some(_)) if message.index > last && !message.reject => {
                self.contacts.warn(
                    self.now,
                    message.from,
                    "ignoring a member: it has entries that the group has lost; replace it",
                );
            }
            (Type::MsgAppendResponse | Type::MsgHeartbeatResponse, Some(leader)) => {
                let from = message.from;
                leader.replication.handle_response(self.now, &mut self.node, message);
                // The first voter that has saved the whole log takes over.
                let has_all = |id| matched(&self.node, id) == last;
                if self.roles.is_handing_over(leader.term)
                    && has_all(from)
                    && self.node.raft.lead_transferee.is_some_and(|id| !has_all(id))
                {
                    self.node.transfer_leader(from);
                }
            }
            (Type::MsgRequestPreVote, _) => {
                if message.term > self.node.raft.term {
                    self.election.handle_pre_vote(self.node.raft.term);
                }
                let _ = self.node.step(message);
            }
            (Type::MsgRequestPreVoteResponse, _) if needs_all && !message.reject => {
                self.handle_founder_grant(message);
            }
            (Type::MsgRequestVoteResponse, _)
                if message.reject && message.term == self.node.raft.term =>
            {
                self.election.handle_rejection(&mut self.node, message);
            }
            (Type::MsgSnapshot, _) => self.handle_chunk(message.from, Chunk::of_message(message)),
            (Type::MsgAppend, _) if self.receiver.is_installing() => {}
            (Type::MsgTimeoutNow, _) if is_restoring => {}
            // Only the leader handles `MsgTransferLeader`. A follower would forward it with its term set, and panic.
            (Type::MsgTransferLeader, Some(_))
            | (
                Type::MsgAppend
                | Type::MsgAppendResponse
                | Type::MsgRequestPreVoteResponse
                | Type::MsgRequestVote
                | Type::MsgRequestVoteResponse
                | Type::MsgTimeoutNow,
                _,
            ) => drop(self.node.step(message)),
            // Proposals and reads count only at the member that made them, so they are never forwarded.
            _ => {}
        }
        Ok(())
    }

    fn step_heartbeat(&mut self, heartbeat: Message) {
        // A heartbeat announces each commit. A response to it would tell the leader nothing that an earlier response in
        // this tick has not.
        let is_announcement = heartbeat.context.is_empty()
            && heartbeat.commit > self.node.raft.raft_log.committed
            && self.responded == Some(self.now);
        let _ = self.node.step(heartbeat);
        let is_response = |last: &mut Message| last.msg_type == MessageType::MsgHeartbeatResponse;
        // The response says nothing about entries, so only term and vote must be durable.
        if let Some(response) = self.node.raft.msgs.pop_if(is_response)
            && self.persistence.has_term(response.term)
            && !is_announcement
        {
            self.outbox.send(&response);
            self.responded = Some(self.now);
        }
    }

    /// Takes one step of the Ready loop. Returns whether there was one.
    fn advance(&mut self) -> Result<bool, RaftError> {
        self.roles.update(self.now, &self.node, self.leader.as_ref(), &mut self.outbox);
        if self.node.has_ready() {
            let ready = self.node.ready();
            self.handle_ready(ready)?;
        } else if let Some(deferred) = self.persistence.poll_deferred() {
            self.release(deferred);
        } else {
            let Some(leader) = &mut self.leader else { return Ok(false) };
            return Ok(leader.replication.fill_windows(&mut self.node, self.limits.window()));
        }
        Ok(true)
    }

    fn handle_ready(&mut self, mut ready: Ready) -> Result<(), RaftError> {
        // A leader sends entries while it saves them.
        for mut message in ready.take_messages() {
            let leader = self.leader.as_mut().expect("only a leader's messages skip the disk");
            if leader.replication.admit(&mut self.node, &mut message) {
                self.outbox.send(&message);
            }
        }
        if let Some(hard_state) = ready.hs() {
            self.persistence.handle_hard_state(hard_state);
        }
        if !ready.snapshot().is_empty() {
            let snapshot = ready.snapshot().get_metadata();
            self.node.mut_store().restore(snapshot);
            self.persistence.write().restore(snapshot);
            self.persistence.defer().restored = Some(snapshot.index);
            self.note_entries(&[]);
        }
        let entries = ready.take_entries();
        if entries.iter().any(|entry| entry.entry_type != EntryType::EntryNormal) {
            // A log with two configuration changes must know that the first is committed, or quorums may not overlap.
            self.persistence.write().hard_state = Some(self.node.raft.hard_state());
        }
        if !entries.is_empty() {
            self.note_entries(&entries);
            self.node.mut_store().append(&entries);
            self.persistence.write().append(entries);
        }
        self.outbox.stores.has_entries = self.node.store().last() > INITIAL_BASE.0;
        let deferred = self.persistence.defer();
        deferred.ready = ready.number();
        for message in ready.take_persisted_messages() {
            deferred.send(message);
        }
        for read in ready.take_read_states() {
            let number = read.request_ctx.try_into().expect("`confirm` wrote eight bytes");
            let index = read.index.min(visible_commit(&self.node));
            self.roles.confirm_read(
                Confirmation(u64::from_be_bytes(number)),
                index,
                &mut self.outbox,
            );
        }
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        self.commit(&committed)
    }

    fn commit(&mut self, entries: &[Entry]) -> Result<(), RaftError> {
        let Some(last) = entries.last() else { return Ok(()) };
        let mut committed = Vec::with_capacity(entries.len());
        for entry in entries {
            self.apply_membership(entry)?;
            if let Some(leader) = self.leader.as_mut().filter(|leader| leader.term == entry.term) {
                leader.barrier.get_or_insert(LogIndex(entry.index - 1));
            }
            committed.push(codec::decode_entry(entry)?);
        }
        // A snapshot that is being installed already includes these entries.
        if !self.receiver.is_installing() {
            self.outbox.event(LogEvent::Committed(committed));
        }
        self.node.advance_apply_to(last.index);
        Ok(())
    }

    fn release(&mut self, deferred: Deferred) {
        self.node.on_persist_ready(deferred.ready);
        if let Some(index) = deferred.restored {
            self.node.advance_apply_to(index);
        }
        if let Some(event) = deferred.event {
            self.outbox.event(event);
        }
        for message in &deferred.messages {
            self.outbox.send(message);
        }
    }

    fn append_proposals(&mut self) {
        if let Some(leader) = &mut self.leader {
            let unapplied = self.node.store().bytes_after(self.applied.0);
            leader.append_proposals(
                &mut self.node,
                self.limits.unapplied().saturating_sub(unapplied),
            );
        }
    }

    /// Drops applied entries beyond the limits in count and bytes. Those that a follower is catching up on have a
    /// higher limit: without them it would need one snapshot after another.
    fn compact(&mut self) {
        if self.is_restoring() {
            return;
        }
        let log = self.node.store();
        let keep = self.settings.keep;
        let base = log.base().0;
        let applied = self.stored.0;
        let mut end = applied.saturating_sub(keep).max(log.index_keeping(self.limits.log));
        if let Some(leader) = &self.leader {
            let is_pending =
                |id| self.sender.is_preparing() && self.sender.pins().all(|(to, _)| to != id);
            let followers =
                leader.replication.responsive(self.now).map(|id| (id, matched(&self.node, id)));
            let followers = followers.filter(|(id, matched)| *matched >= base || is_pending(*id));
            let needed =
                followers.chain(self.sender.pins()).map(|(_, index)| index).fold(end, u64::min);
            end = needed.max(log.index_keeping(self.limits.pinned_log()));
        }
        end = end.min(applied);
        // The log is compacted in large steps, because each one rewrites the metadata.
        if end > base.saturating_add(keep / 4)
            || log.bytes_after(base) - log.bytes_after(end) > self.limits.log / 16
        {
            self.node.mut_store().compact(end);
            self.persistence.lazy().base = Some(self.node.store().base());
        }
    }

    /// Keeps `self.leader` in step with raft-rs.
    fn track_leadership(&mut self) {
        self.note_leader();
        let term = self.leads().then_some(self.node.raft.term);
        if self.leader.as_ref().map(|leader| leader.term) != term {
            self.leader = term.map(|_| Leader::new(&self.node));
            self.sender.cancel_transfers();
        }
    }

    /// raft-rs lets any node campaign, and panics if one wins that is not a voter or has unsaved entries.
    fn may_campaign(&self) -> bool {
        let is_saved =
            self.persistence.is_idle() && self.node.raft.raft_log.unstable_entries().is_empty();
        self.node.raft.promotable() && is_saved && !self.is_restoring() && !self.avoids_elections()
    }

    fn avoids_elections(&self) -> bool {
        self.is_waiting() || self.waits_for_holders()
    }

    /// Whether a snapshot is being restored: from the start of its installation until the restarted log is durable.
    fn is_restoring(&self) -> bool {
        let log = &self.node.raft.raft_log;
        self.receiver.is_installing() || log.applied + 1 < log.first_index()
    }

    fn election_timeout(&self) -> Tick {
        self.settings.election_ticks.into()
    }
}
