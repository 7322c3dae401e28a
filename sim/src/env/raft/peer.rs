//! The persistent and volatile state of one Raft peer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::{Confirmation, Entry, LogIndex, MemberId, Term};

use crate::scenario::Loss;

#[derive(Debug, Default)]
pub(super) struct Peer {
    // Persistent state.
    pub(super) term: Term,
    pub(super) voted: Option<MemberId>,
    /// The entries after `base`, up to which the log was compacted.
    pub(super) log: VecDeque<Entry>,
    pub(super) base: LogIndex,
    pub(super) base_term: Term,
    // Volatile state.
    pub(super) up: bool,
    pub(super) paused: bool,
    pub(super) role: PeerRole,
    pub(super) committed: LogIndex,
    /// The last entry delivered to the member.
    pub(super) delivered: LogIndex,
    /// Commit indexes awaiting delivery, each with its delivery time.
    pub(super) ready: VecDeque<(LogIndex, Duration)>,
    /// No entries are delivered before this time.
    pub(super) deliver_after: Duration,
    /// Until this time, a deposed leader is not told that it follows.
    pub(super) role_due: Option<Duration>,
    // Injected faults.
    pub(super) loss: Option<(Loss, u64)>,
    pub(super) repeats: u64,
    pub(super) wants_snapshot: bool,
}

/// A peer's Raft role.
#[derive(Debug)]
pub(super) enum PeerRole {
    Follower { leader: Option<MemberId> },
    Candidate { votes: BTreeSet<MemberId>, attempts: u32, retry_at: Duration },
    Leader(Leader),
}

impl Default for PeerRole {
    fn default() -> Self {
        Self::Follower { leader: None }
    }
}

#[derive(Debug, Default)]
pub(super) struct Leader {
    /// The last entry of earlier terms.
    pub(super) barrier: LogIndex,
    pub(super) followers: BTreeMap<MemberId, Follower>,
    /// The leader's own uncommitted entries, each with the earliest time at which it may commit.
    pub(super) proposed: VecDeque<(LogIndex, Duration)>,
    pub(super) round: u64,
    pub(super) reads: VecDeque<PendingRead>,
}

/// A leader's view of a follower's progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Follower {
    pub(super) matched: LogIndex,
    /// The next entry to send.
    pub(super) next: LogIndex,
    pub(super) committed: LogIndex,
    pub(super) round: u64,
    /// When to retransmit, and the current backoff.
    pub(super) retry_at: Duration,
    pub(super) backoff: Duration,
}

/// A pending `ReadIndex` request.
#[derive(Debug)]
pub(super) struct PendingRead {
    pub(super) confirmation: Confirmation,
    pub(super) round: u64,
    pub(super) ready: Duration,
}

impl Peer {
    pub(super) fn last(&self) -> LogIndex {
        LogIndex(self.base.0 + self.log.len() as u64)
    }

    /// The term of the entry at an index, if the log still has it.
    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        if index == self.base {
            return Some(self.base_term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    pub(super) fn last_term(&self) -> Term {
        self.log.back().map_or(self.base_term, |entry| entry.term)
    }

    pub(super) fn entry(&self, index: LogIndex) -> Option<&Entry> {
        let behind = index.0.checked_sub(self.base.0 + 1)?;
        self.log.get(usize::try_from(behind).ok()?)
    }

    /// The entries from `first` to `last`, inclusive.
    pub(super) fn between(&self, first: LogIndex, last: LogIndex) -> Vec<Entry> {
        (first.0..=last.0).filter_map(|index| self.entry(LogIndex(index)).cloned()).collect()
    }

    /// Discards the entries up to `to`.
    pub(super) fn compact(&mut self, to: LogIndex, term: Term) {
        let count = usize::try_from(to.0.saturating_sub(self.base.0)).unwrap_or(usize::MAX);
        self.log.drain(..count.min(self.log.len()));
        self.base = to;
        self.base_term = term;
    }

    /// Whether the peer is up and not paused.
    pub(super) fn is_running(&self) -> bool {
        self.up && !self.paused
    }

    pub(super) fn leader(&mut self) -> Option<&mut Leader> {
        match &mut self.role {
            PeerRole::Leader(leader) => Some(leader),
            PeerRole::Follower { .. } | PeerRole::Candidate { .. } => None,
        }
    }
}

impl Follower {
    /// Whether the follower has yet to acknowledge an entry, the commit index or the round.
    pub(super) fn is_behind(&self, last: LogIndex, committed: LogIndex, round: u64) -> bool {
        self.matched < last || self.committed < committed || self.round < round
    }
}
