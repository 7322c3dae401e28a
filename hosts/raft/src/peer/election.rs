//! When a member campaigns, and when a leader's disk should cost it the leadership.

use std::cmp::Reverse;
use std::collections::VecDeque;

use raft::eraftpb::Message;
use raft::{INVALID_ID, StateRole};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng;

use super::replication::matched;
use super::{Node, Tick};

/// Replaces the election timer of raft-rs, which uses the thread's RNG and so does not replay.
pub(super) struct ElectionTimer {
    random: ChaCha8Rng,
    /// The timeout, and the term, state and kind of retry for which it was sampled.
    sampled: Option<(Tick, (u64, StateRole, bool))>,
    /// Elections that timed out since a leader was last known, or since a series of split votes began.
    failures: u32,
    /// The last term in which a peer rejected this candidate.
    split: Option<u64>,
    /// The last term with a known leader, or the term at start-up. Any later one is an undecided election.
    decided: Option<u64>,
    /// A term whose election a peer has given up, so that its timeout allows no time for fsync.
    abandoned: Option<u64>,
}

impl ElectionTimer {
    pub(super) fn new(random: ChaCha8Rng) -> Self {
        Self { random, sampled: None, failures: 0, split: None, decided: None, abandoned: None }
    }

    /// Advances the timer of a member that does not lead. `fsync` is how long its last save took.
    pub(super) fn handle_tick(&mut self, node: &mut Node, fsync: Tick, may_campaign: bool) {
        let voters = &node.store().voters.members.voters;
        let position = voters.iter().filter(|id| **id < node.raft.id).count() as Tick;
        let raft = &mut node.raft;
        let shortest = raft.election_timeout() as Tick;
        raft.election_elapsed = raft.election_elapsed.saturating_add(1);
        if raft.leader_id != INVALID_ID {
            self.handle_leader(raft.term);
        }
        // Random timeouts could split the vote a second time, and the backoff after that would outlast a keep-alive.
        // So members first retry in the order of their IDs. That includes followers: a rejected candidate is one.
        let is_first_retry = raft.term > *self.decided.get_or_insert(raft.term)
            && self.failures == 0
            && raft.state != StateRole::PreCandidate;
        let is_electing = is_first_retry || raft.state == StateRole::Candidate;
        let state = (raft.term, raft.state, is_first_retry);
        self.sampled.take_if(|(_, sampled_for)| *sampled_for != state);
        let fsync = if self.abandoned == Some(raft.term) { 0 } else { fsync };
        let (timeout, _) = *self.sampled.get_or_insert_with(|| {
            let least = if is_electing {
                // The group is down already, so a split vote is retried soon. But votes wait for fsync, and with a
                // timeout below that no election would ever finish.
                ((shortest / 2) << self.failures.min(4)) + 2 * fsync.min(5 * shortest)
            } else if raft.state == StateRole::PreCandidate {
                shortest / 2
            } else {
                shortest
            };
            let delay =
                if is_first_retry { 3 * position } else { self.random.next_u64() % least.max(2) };
            (least + delay, state)
        });
        if (raft.election_elapsed as Tick) < timeout {
            return;
        }
        // Even if this member cannot campaign, its callers must not wait for a leader that has gone silent.
        raft.leader_id = INVALID_ID;
        if may_campaign {
            self.failures += u32::from(is_electing);
            raft.election_elapsed = 0;
            self.sampled = None;
            let _ = node.campaign();
        }
    }

    /// A peer asks for pre-votes for the term after `term`, so its vote is not waiting for an fsync. If its log is
    /// shorter, only this member can win, and one slow save long ago must not delay that.
    pub(super) fn handle_pre_vote(&mut self, term: u64) {
        self.drop_fsync_allowance(term);
    }

    /// A peer has voted for another candidate in this term. The disks may be fast again, so the first retry does not wait for them.
    pub(super) fn handle_rejection(&mut self, node: &mut Node, rejection: Message) {
        let elapsed = node.raft.election_elapsed;
        if node.raft.state == StateRole::Candidate {
            // The response came in time, so the backoff of earlier elections, which may have lacked a quorum, is of
            // no use. Only split votes in consecutive terms keep it, because ordered retries did not separate those.
            let term = node.raft.term;
            if self.split.replace(term).is_none_or(|previous| previous + 1 < term) {
                self.failures = 0;
            }
        }
        let _ = node.step(rejection);
        if self.failures == 0 {
            self.drop_fsync_allowance(node.raft.term);
            // raft-rs restarts the timer of a candidate that has lost. A late rejection must not postpone its retry.
            node.raft.election_elapsed = elapsed;
        }
    }

    /// Samples the timeout of an undecided `term` again, once, without the time allowed for fsync.
    fn drop_fsync_allowance(&mut self, term: u64) {
        if self.decided < Some(term) && self.abandoned.replace(term) != Some(term) {
            self.sampled = None;
        }
    }

    /// Notes that `term` has a leader.
    pub(super) fn handle_leader(&mut self, term: u64) {
        self.failures = 0;
        self.decided = Some(term);
    }
}

/// Compares the leader's disk with those of a quorum, on the same entries. If all disks are slow, none stands out, and
/// the leader stays.
#[derive(Default)]
pub(super) struct StallDetector {
    unsaved: VecDeque<Sample>,
}

struct Sample {
    index: u64,
    appended: Tick,
    /// How long a quorum without the leader took to save it.
    quorum_took: Option<Tick>,
    is_probe: bool,
}

impl StallDetector {
    /// Returns whether the leader should hand over. The `blocked` followers wait for a snapshot from its disk.
    pub(super) fn handle_tick(&mut self, now: Tick, node: &mut Node, blocked: &[u64]) -> bool {
        self.sample(now, node, false);
        self.unsaved.retain(|sample| sample.index > node.raft.raft_log.persisted);
        let reached = quorum_index(node, blocked);
        for sample in self.unsaved.iter_mut().filter(|sample| sample.index <= reached) {
            sample.quorum_took.get_or_insert(now - sample.appended);
        }
        let timeout = node.raft.election_timeout() as Tick;
        let is_stalled = self.unsaved.iter().any(|sample| {
            sample.quorum_took.is_some_and(|took| now - sample.appended >= timeout + 3 * took)
        });
        // A quorum that was slow may only have been down, and no further entry may come to show that, so the leader
        // appends a no-op as a probe. Probes alone cause no further probe, or a slow leader would never be idle.
        if !is_stalled
            && self.unsaved.back().is_some_and(|last| last.quorum_took >= Some(timeout))
            && self.unsaved.iter().any(|sample| !sample.is_probe)
            && node.propose(Vec::new(), Vec::new()).is_ok()
        {
            self.sample(now, node, true);
        }
        is_stalled
    }

    /// Starts timing the last entry, if it is new.
    fn sample(&mut self, now: Tick, node: &Node, is_probe: bool) {
        let index = node.raft.raft_log.last_index();
        if self.unsaved.back().is_none_or(|sample| sample.index < index) {
            self.unsaved.push_back(Sample { index, appended: now, quorum_took: None, is_probe });
        }
    }
}

/// The last index that a quorum of followers has saved. A blocked one counts as if it kept up with the others, since
/// under another leader it could.
fn quorum_index(node: &Node, blocked: &[u64]) -> u64 {
    let voters = &node.store().voters.members.voters;
    let (waiting, others): (Vec<u64>, Vec<u64>) =
        voters.iter().filter(|id| **id != node.raft.id).partition(|id| blocked.contains(id));
    let mut saved: Vec<u64> = others.into_iter().map(|id| matched(node, id)).collect();
    saved.sort_unstable_by_key(|index| Reverse(*index));
    let quorum = voters.len() / 2 + 1;
    if waiting.len() + saved.len() < quorum {
        return 0;
    }
    saved.get(quorum.saturating_sub(waiting.len() + 1)).copied().unwrap_or(0)
}
