//! The leader's view of its followers: flow control by bytes, retransmission, and health.
//!
//! raft-rs limits messages in flight, not bytes, and sends one more for each heartbeat response. Renews cause
//! thousands of those a second. So it gets a window of one message, which [`Replication::fill_windows`] reopens, and
//! heartbeat responses trigger no append.

use std::collections::{BTreeMap, VecDeque};

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::{Node, Tick};
use crate::knobs;
use crate::storage::cache::entry_bytes;

/// The leader's replication state, which exists for one term.
pub(super) struct Replication {
    followers: BTreeMap<u64, Follower>,
    election_timeout: Tick,
    /// Ticks since the election.
    age: Tick,
}

#[derive(Default)]
struct Follower {
    /// When the follower last responded. Its other messages prove only that it can send.
    responded: Option<Tick>,
    /// The last index and the size of each unacknowledged append.
    in_flight: VecDeque<(u64, u64)>,
    in_flight_bytes: u64,
    /// The last commit index that was sent to the follower.
    told_commit: u64,
    /// The follower's match index at the last tick, if it was behind then.
    behind_at: Option<u64>,
    /// The commit index that the follower must reach next, and when that index was current.
    goal: Option<(u64, Tick)>,
    /// The follower has everything that was committed at this tick.
    current_as_of: Option<Tick>,
}

/// The commit index that the leader reveals. A quorum can commit entries that the leader has not saved and so cannot
/// apply. As long as no member learns of them, reads need not wait for them, nor for the leader's disk.
pub(super) fn visible_commit(node: &Node) -> u64 {
    node.raft.raft_log.committed.min(node.raft.raft_log.persisted)
}

impl Replication {
    pub(super) fn new(node: &Node) -> Self {
        let election_timeout = node.raft.election_timeout() as Tick;
        let mut replication = Self { followers: BTreeMap::new(), election_timeout, age: 0 };
        replication.handle_configuration(node);
        replication
    }

    pub(super) fn handle_configuration(&mut self, node: &Node) {
        let voters = &node.store().voters;
        self.followers.retain(|id, _| voters.has(*id));
        for id in voters.all().filter(|id| *id != node.raft.id) {
            self.followers.entry(id).or_default();
        }
    }

    /// Steps a response to a heartbeat or an append of this term.
    pub(super) fn handle_response(&mut self, now: Tick, node: &mut Node, message: Message) {
        let id = message.from;
        let Some(follower) = self.followers.get_mut(&id) else { return };
        follower.responded = Some(now);
        let before = progress(node, id);
        if message.msg_type == MessageType::MsgHeartbeatResponse {
            // In this state raft-rs sends nothing, but still counts the response for ReadIndex and its quorum check.
            let saved =
                (std::mem::replace(&mut before.state, ProgressState::Snapshot), before.paused);
            let _ = node.step(message);
            let after = progress(node, id);
            (after.state, after.paused) = saved;
            return;
        }
        // raft-rs leaves the probe state only when the match index rises, which an empty probe need not cause.
        let confirms_match = !message.reject && message.index == before.matched;
        if before.state == ProgressState::Probe
            && confirms_match
            && before.next_idx == before.matched + 1
        {
            before.become_replicate();
        }
        let _ = node.step(message);
        // In raft-rs a stale rejection can move a probe below the match index. The follower might then get a snapshot
        // that it does not need. That transfer would never end, because its response cannot raise the match index.
        let after = progress(node, id);
        after.next_idx = after.next_idx.max(after.matched + 1);
    }

    /// Has raft-rs send one more append to each follower whose window has space. Returns whether it sent any.
    pub(super) fn fill_windows(&mut self, node: &mut Node, window: u64) -> bool {
        let available = node.store().base().0 + 1..=node.raft.raft_log.last_index();
        for (&id, follower) in &mut self.followers {
            let progress = progress(node, id);
            let replicates = progress.state == ProgressState::Replicate;
            let is_settled = |(last, _): &mut (u64, u64)| !replicates || *last <= progress.matched;
            while let Some((_, bytes)) = follower.in_flight.pop_front_if(is_settled) {
                follower.in_flight_bytes -= bytes;
            }
            if replicates
                && available.contains(&progress.next_idx)
                && follower.in_flight_bytes < window
            {
                progress.ins.reset();
                node.raft.send_append(id);
            }
        }
        !node.raft.msgs.is_empty()
    }

    /// Accounts for a message of raft-rs, and adjusts it. Returns whether to send it.
    pub(super) fn admit(&mut self, node: &mut Node, message: &mut Message) -> bool {
        if message.commit > visible_commit(node) {
            // Without a term, the commit index in a vote response is ignored.
            message.commit = visible_commit(node);
            message.commit_term = 0;
        }
        let Some(follower) = self.followers.get_mut(&message.to) else { return true };
        if message.msg_type != MessageType::MsgAppend {
            return true;
        }
        let bytes = message.entries.iter().map(entry_bytes).sum();
        if progress(node, message.to).state != ProgressState::Replicate {
            if bytes > knobs::MAX_PROBE_BYTES.get() as u64 {
                message.entries.clear();
            }
            return true;
        }
        let Some(last) = message.entries.last() else { return false };
        follower.in_flight.push_back((last.index, bytes));
        follower.in_flight_bytes += bytes;
        follower.told_commit = follower.told_commit.max(message.commit.min(last.index));
        true
    }

    /// Heartbeats for the followers to which no append has carried the commit index. A watch may be waiting there.
    pub(super) fn announce_commit(&mut self, node: &Node) -> Vec<Message> {
        let mut messages = Vec::new();
        for (&id, follower) in &mut self.followers {
            let commit = visible_commit(node).min(matched(node, id));
            if commit > follower.told_commit {
                follower.told_commit = commit;
                messages.push(Message { commit, ..message(node, MessageType::MsgHeartbeat, id) });
            }
        }
        messages
    }

    /// Returns an empty append for each follower that made no progress. It queues behind the entries in flight, so it
    /// is rejected only if they were lost: a slow link causes no retransmission.
    pub(super) fn handle_tick(&mut self, now: Tick, node: &mut Node) -> Vec<Message> {
        let committed = node.raft.raft_log.committed;
        let last = node.raft.raft_log.last_index();
        let mut probes = Vec::new();
        self.age += 1;
        for (&id, follower) in &mut self.followers {
            let progress = progress(node, id);
            let matched = progress.matched;
            let index = progress.next_idx - 1;
            follower.measure_lag(now, matched, committed);
            let behind_at = (matched < last).then_some(matched);
            let is_stuck = std::mem::replace(&mut follower.behind_at, behind_at) == Some(matched);
            if !is_stuck || !is_within(now, follower.responded, self.election_timeout) {
                continue;
            }
            match progress.state {
                ProgressState::Probe => {
                    progress.resume();
                    node.raft.send_append(id);
                }
                ProgressState::Replicate => {
                    let Some(log_term) = node.store().term_of(index) else { continue };
                    probes.push(Message {
                        index,
                        log_term,
                        ..message(node, MessageType::MsgAppend, id)
                    });
                }
                ProgressState::Snapshot => {}
            }
        }
        probes
    }

    pub(super) fn responded(&self, id: u64) -> Option<Tick> {
        self.followers.get(&id)?.responded
    }

    pub(super) fn is_responsive(&self, now: Tick, id: u64) -> bool {
        is_within(now, self.responded(id), self.election_timeout)
    }

    pub(super) fn responsive(&self, now: Tick) -> impl Iterator<Item = u64> {
        self.followers.keys().copied().filter(move |id| self.is_responsive(now, *id))
    }

    /// Whether an election timeout has passed since the election, and since the last quorum of responses.
    pub(super) fn has_lost_quorum(&self, now: Tick, node: &Node) -> bool {
        let voters = &node.store().voters.members.voters;
        let is_active = |id: &&u64| **id == node.raft.id || self.is_responsive(now, **id);
        self.age >= self.election_timeout
            && 2 * voters.iter().filter(is_active).count() <= voters.len()
    }

    /// Whether the follower responds, and has saved what was committed two election timeouts ago.
    pub(super) fn is_caught_up(&self, now: Tick, id: u64) -> bool {
        let as_of = self.followers.get(&id).and_then(|follower| follower.current_as_of);
        self.is_responsive(now, id) && is_within(now, as_of, 2 * self.election_timeout)
    }

    /// The responsive voter with the longest log.
    pub(super) fn successor(&self, now: Tick, node: &Node) -> Option<u64> {
        let voters = self.responsive(now).filter(|id| node.store().voters.votes(*id));
        voters.max_by_key(|id| (matched(node, *id), self.responded(*id)))
    }

    pub(super) fn check(&self, now: Tick, node: &Node, window: u64) {
        let voters = &node.store().voters;
        let log = &node.raft.raft_log;
        assert_eq!(self.followers.len() + 1, voters.all().count());
        for (&id, follower) in &self.followers {
            let Follower { in_flight, in_flight_bytes, told_commit, goal, .. } = follower;
            assert!(voters.has(id) && *told_commit <= visible_commit(node));
            assert!(goal.is_none_or(|(index, set)| index <= log.committed && set <= now));
            assert_eq!(*in_flight_bytes, in_flight.iter().map(|(_, bytes)| bytes).sum::<u64>());
            // Only the last append may exceed the window.
            assert!(in_flight.back().is_none_or(|(_, bytes)| in_flight_bytes - bytes < window));
            assert!(in_flight.iter().all(|(last, _)| *last > matched(node, id)));
            assert!(node.raft.prs().get(id).is_some_and(|it| it.next_idx > it.matched));
        }
    }
}

impl Follower {
    fn measure_lag(&mut self, now: Tick, matched: u64, committed: u64) {
        if matched >= committed {
            self.current_as_of = Some(now);
            self.goal = None;
        } else if let Some((_, set)) = self.goal.take_if(|(goal, _)| matched >= *goal) {
            self.current_as_of = Some(set);
        }
        self.goal.get_or_insert((committed, now));
    }
}

pub(super) fn is_within(now: Tick, then: Option<Tick>, ticks: Tick) -> bool {
    then.is_some_and(|then| now - then < ticks)
}

pub(super) fn matched(node: &Node, id: u64) -> u64 {
    node.raft.prs().get(id).map_or(0, |progress| progress.matched)
}

pub(super) fn progress(node: &mut Node, id: u64) -> &mut raft::Progress {
    node.raft.mut_prs().get_mut(id).expect("raft-rs tracks every follower")
}

fn message(node: &Node, msg_type: MessageType, to: u64) -> Message {
    Message { msg_type, from: node.raft.id, to, term: node.raft.term, ..Message::default() }
}
