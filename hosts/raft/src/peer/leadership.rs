//! The state of a leader, and the role that the lease engine is told.

use std::collections::{BTreeSet, VecDeque};

use lessor::driver::LogEvent;
use lessor::{Confirmation, LogIndex, MemberId, Role, Term};
use raft::INVALID_ID;
use raft::eraftpb::{Entry, Message, MessageType};
use tracing::{info, warn};

use super::election::StallDetector;
use super::outbox::Outbox;
use super::replication::Replication;
use super::{Node, Tick};
use crate::knobs;
use crate::limits::LogLimits;
use crate::storage::cache::entry_bytes;

/// The state of a leader. It exists while raft-rs leads one term.
pub(super) struct Leader {
    pub(super) term: u64,
    pub(super) replication: Replication,
    /// The last index of earlier terms, once the first entry of this one is committed. Only then does the leader know
    /// what is committed, and serve.
    pub(super) barrier: Option<LogIndex>,
    /// The index of the last proposed address.
    pub(super) address_index: u64,
    /// When the last no-op was appended to test the disks, and its index.
    pub(super) disk_probe: Option<(Tick, u64)>,
    /// Whether the disk is suspected of hanging, and no probe has been appended since.
    needs_probe: bool,
    stall: StallDetector,
    /// The applied index, and since when entries have waited behind it.
    applied: (u64, Tick),
    /// For how long followers have waited for a snapshot from this member's disk.
    blocked_for: Tick,
    /// The proposals that are not appended yet.
    proposals: VecDeque<Entry>,
    proposal_bytes: u64,
}

impl Leader {
    pub(super) fn new(node: &Node) -> Self {
        Self {
            term: node.raft.term,
            replication: Replication::new(node),
            barrier: None,
            address_index: 0,
            stall: StallDetector::default(),
            applied: (0, 0),
            blocked_for: 0,
            proposals: VecDeque::new(),
            proposal_bytes: 0,
            disk_probe: None,
            needs_probe: false,
        }
    }

    pub(super) fn propose(&mut self, mut data: Vec<u8>) {
        // The log accounts for length, not capacity.
        data.shrink_to_fit();
        let entry = Entry { data: data.into(), ..Entry::default() };
        let bytes = entry_bytes(&entry);
        // A log may lose proposals. Callers that time out and retry would pile them up while no quorum can write.
        // Small ones, such as the revokes of expired leases, have a reserve.
        let limit = knobs::MAX_WAITING_BYTES.get() as u64;
        if self.proposal_bytes < limit - bytes.min(limit / 8) {
            self.proposal_bytes += bytes;
            self.proposals.push_back(entry);
        }
    }

    /// Appends a no-op. A heartbeat response says nothing about a follower's disk, but the acknowledgement of an entry
    /// does.
    pub(super) fn probe_disks(&mut self, now: Tick, node: &mut Node) {
        // Before the barrier, a sole voter may not have saved its term, and could reuse this index in it after a crash.
        if self.barrier.is_some() && node.propose(Vec::new(), Vec::new()).is_ok() {
            self.disk_probe = Some((now, node.raft.raft_log.last_index()));
            self.needs_probe = false;
        }
    }

    /// The disk may have hung. Only an unsaved entry can be compared with a quorum's, so the next tick appends one.
    pub(super) fn suspect_disk(&mut self) {
        self.needs_probe = true;
    }

    /// Appends waiting proposals in one batch, until they have used up `budget` bytes.
    pub(super) fn append_proposals(&mut self, node: &mut Node, mut budget: u64) {
        // raft-rs would drop them during a transfer, which may still fail.
        if node.raft.lead_transferee.is_some() {
            return;
        }
        let mut entries = Vec::new();
        while budget > 0
            && let Some(entry) = self.proposals.pop_front()
        {
            budget = budget.saturating_sub(entry_bytes(&entry));
            self.proposal_bytes -= entry_bytes(&entry);
            entries.push(entry);
        }
        if !entries.is_empty() {
            let entries = entries.into();
            let _ = node.step(Message {
                msg_type: MessageType::MsgPropose,
                from: node.raft.id,
                entries,
                ..Message::default()
            });
        }
    }

    /// Advances the leader's timers. The `blocked` followers wait for a snapshot from this member's disk.
    pub(super) fn handle_tick(
        &mut self,
        now: Tick,
        node: &mut Node,
        applied: u64,
        blocked: &[u64],
        outbox: &mut Outbox,
    ) {
        let timeout = node.raft.election_timeout() as Tick;
        for probe in self.replication.handle_tick(now, node) {
            outbox.send(&probe);
        }
        if applied != self.applied.0 || applied >= node.raft.raft_log.applied {
            self.applied = (applied, now);
        } else if now - self.applied.1 == timeout / 2 {
            // The disk may have hung under the lease store. Then the probe is not saved either, which the stall
            // detector below notices.
            self.suspect_disk();
        }
        self.blocked_for = if blocked.is_empty() { 0 } else { self.blocked_for + 1 };
        if self.blocked_for == timeout.div_ceil(2) {
            self.suspect_disk();
        }
        // The probe is retried on each tick, because raft-rs drops proposals during a leadership transfer.
        if self.needs_probe {
            self.probe_disks(now, node);
        }
        if self.stall.handle_tick(now, node, blocked)
            && node.raft.lead_transferee.is_none()
            && let Some(successor) = self.replication.successor(now, node)
        {
            warn!(
                successor,
                "stepping down: writes stall here while a quorum keeps up; check the disk"
            );
            node.transfer_leader(successor);
        }
    }

    pub(super) fn check(&self, now: Tick, node: &Node, limits: LogLimits) {
        assert_eq!(self.proposal_bytes, self.proposals.iter().map(entry_bytes).sum::<u64>());
        assert!(self.barrier.is_none_or(|barrier| barrier.0 < node.raft.raft_log.committed));
        self.replication.check(now, node, limits.window());
    }
}

/// Tells the engine its role, and resolves its ReadIndex requests.
#[derive(Default)]
pub(super) struct RoleTracker {
    told: Option<Role>,
    /// The term that this member has given up, although raft-rs may lead it until the transfer ends.
    resigned: Option<u64>,
    handover: Option<Handover>,
    reads: BTreeSet<Confirmation>,
}

/// The engine answers `demote` when it is told that it follows, so that role change is delayed until a successor
/// serves. The delay is safe: like any deposed leader, the engine gets no read confirmed and no proposal appended.
struct Handover {
    term: u64,
    deadline: Tick,
}

impl RoleTracker {
    pub(super) fn begin_handover(&mut self, term: u64, deadline: Tick) {
        self.resigned = Some(term);
        self.handover = Some(Handover { term, deadline });
    }

    pub(super) fn end_handover(&mut self) {
        self.handover = None;
    }

    pub(super) fn is_handing_over(&self, term: u64) -> bool {
        self.resigned == Some(term)
    }

    pub(super) fn begin_read(&mut self, confirmation: Confirmation) {
        self.reads.insert(confirmation);
    }

    pub(super) fn confirm_read(
        &mut self,
        confirmation: Confirmation,
        index: u64,
        outbox: &mut Outbox,
    ) {
        if self.reads.remove(&confirmation) {
            outbox.event(LogEvent::Confirmed { confirmation, committed: Some(LogIndex(index)) });
        }
    }

    pub(super) fn update(
        &mut self,
        now: Tick,
        node: &Node,
        leader: Option<&Leader>,
        outbox: &mut Outbox,
    ) {
        let is_over = |handover: &mut Handover| {
            now >= handover.deadline || node.raft.raft_log.commit_info().1 > handover.term
        };
        self.handover.take_if(is_over);
        let led = matches!(self.told, Some(Role::Leader { .. }));
        if led && self.handover.is_some() {
            return;
        }
        let role = role(node, leader.filter(|leader| !self.is_handing_over(leader.term)));
        if self.told.replace(role) != Some(role) {
            if led && matches!(role, Role::Leader { .. }) {
                outbox.event(LogEvent::Role(Role::Follower { leader: None }));
            }
            info!(term = node.raft.term, ?role, "role changed");
            outbox.event(LogEvent::Role(role));
        }
        if matches!(role, Role::Follower { .. }) {
            for confirmation in std::mem::take(&mut self.reads) {
                outbox.event(LogEvent::Confirmed { confirmation, committed: None });
            }
        }
    }
}

pub(super) fn role(node: &Node, leader: Option<&Leader>) -> Role {
    if let Some(&Leader { term, barrier: Some(barrier), .. }) = leader {
        return Role::Leader { term: Term(term), barrier };
    }
    let id = node.raft.leader_id;
    Role::Follower { leader: (id != INVALID_ID && id != node.raft.id).then_some(MemberId(id)) }
}
