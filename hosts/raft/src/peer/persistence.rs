//! Group commit of the log: one batch is in flight while the next one gathers, and messages wait for theirs.

use std::collections::VecDeque;

use lessor::driver::LogEvent;
use raft::eraftpb::{HardState, Message};

use super::Tick;
use crate::storage::disk::Batch;

/// Tracks the log's batches, which are numbered from 1, and the work that waits for each.
pub(super) struct Persistence {
    open: Batch,
    open_number: u64,
    /// The last batch that must be saved, and the last one that was.
    required: u64,
    durable: u64,
    in_flight_since: Option<Tick>,
    last_duration: Tick,
    /// The latest term and vote, and the batch that has them.
    vote: (u64, u64),
    vote_batch: u64,
    /// The work that waits for a batch, with that batch's number. There is at most one element per batch.
    deferred: VecDeque<(u64, Deferred)>,
}

/// The work to do once a batch is durable.
#[derive(Default)]
pub(super) struct Deferred {
    /// The number of the last `Ready` of raft-rs.
    pub(super) ready: u64,
    /// The index of a snapshot at which the batch restarts the log.
    pub(super) restored: Option<u64>,
    pub(super) event: Option<LogEvent>,
    pub(super) messages: Vec<Message>,
}

impl Persistence {
    /// The first batch records this start, of which no peer may hear before it is durable.
    pub(super) fn new(first: Batch, hard_state: &HardState) -> Self {
        Self {
            open: first,
            open_number: 1,
            required: 1,
            durable: 0,
            in_flight_since: None,
            last_duration: 0,
            vote: (hard_state.term, hard_state.vote),
            vote_batch: 1,
            deferred: VecDeque::from([(1, Deferred::default())]),
        }
    }

    /// The next batch, for a change that can wait until something else needs an fsync.
    pub(super) fn lazy(&mut self) -> &mut Batch {
        &mut self.open
    }

    /// The next batch, for a change that must be saved.
    pub(super) fn write(&mut self) -> &mut Batch {
        self.required = self.open_number;
        self.open.is_optional = false;
        &mut self.open
    }

    /// Asks for a batch without entries, which is a checkpoint. The store may skip it, with the lazy changes.
    pub(super) fn suggest_checkpoint(&mut self) {
        if self.required < self.open_number {
            self.write().is_optional = true;
        }
    }

    /// The batch with the latest [`write`](Self::write).
    pub(super) fn required(&self) -> u64 {
        self.required
    }

    /// A new commit index alone is not written: the applied index and the next leader restore it.
    pub(super) fn handle_hard_state(&mut self, hard_state: &HardState) {
        if self.vote != (hard_state.term, hard_state.vote) {
            self.write().hard_state = Some(hard_state.clone());
            self.vote = (hard_state.term, hard_state.vote);
            self.vote_batch = self.required;
        }
    }

    /// Returns the work to do once everything written so far is durable.
    pub(super) fn defer(&mut self) -> &mut Deferred {
        if self.deferred.back().is_none_or(|(batch, _)| *batch < self.required) {
            self.deferred.push_back((self.required, Deferred::default()));
        }
        &mut self.deferred.back_mut().expect("pushed above").1
    }

    pub(super) fn poll_save(&mut self, now: Tick) -> Option<Batch> {
        if self.in_flight_since.is_some() || self.required < self.open_number {
            return None;
        }
        self.in_flight_since = Some(now);
        self.open_number += 1;
        Some(std::mem::take(&mut self.open))
    }

    pub(super) fn handle_saved(&mut self, now: Tick) {
        self.last_duration = now - self.in_flight_since.take().expect("a batch is in flight");
        self.durable += 1;
    }

    pub(super) fn poll_deferred(&mut self) -> Option<Deferred> {
        Some(self.deferred.pop_front_if(|(batch, _)| *batch <= self.durable)?.1)
    }

    pub(super) fn is_durable(&self, batch: u64) -> bool {
        batch <= self.durable
    }

    pub(super) fn has_started(&self) -> bool {
        self.is_durable(1)
    }

    /// Whether this term, and the vote in it, are durable.
    pub(super) fn has_term(&self, term: u64) -> bool {
        self.vote.0 == term && self.is_durable(self.vote_batch)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.is_durable(self.required) && self.deferred.is_empty()
    }

    /// How long the current save has taken so far.
    pub(super) fn save_age(&self, now: Tick) -> Tick {
        self.in_flight_since.map_or(0, |since| now - since)
    }

    pub(super) fn last_duration(&self) -> Tick {
        self.last_duration
    }

    pub(super) fn check(&self, now: Tick) {
        let in_flight = u64::from(self.in_flight_since.is_some());
        assert_eq!(self.open_number, self.durable + in_flight + 1);
        assert!(self.vote_batch <= self.required && self.required <= self.open_number);
        assert!(self.last_duration + self.save_age(now) <= now);
        let batches = self.deferred.iter().map(|(batch, _)| *batch);
        assert!(batches.is_sorted_by(|one, next| one < next), "a batch has two continuations");
    }
}

impl Deferred {
    /// A message supersedes an earlier one of its kind, so that they do not pile up behind a hung disk.
    pub(super) fn send(&mut self, message: Message) {
        let kind = |message: &Message| (message.to, message.msg_type, message.reject);
        let earlier = self.messages.iter().position(|other| kind(other) == kind(&message));
        let earlier = earlier.map(|position| self.messages.remove(position));
        // Only a heartbeat response with a context confirms a ReadIndex round.
        let content =
            |message: &Message| (message.term, message.index, !message.context.is_empty());
        let says_more = |earlier: &Message| !earlier.reject && content(earlier) > content(&message);
        let earlier = earlier.filter(says_more);
        self.messages.push(earlier.unwrap_or(message));
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::MessageType::MsgHeartbeatResponse;

    use super::*;

    #[test]
    fn a_plain_heartbeat_response_does_not_supersede_one_for_a_read() {
        let mut deferred = Deferred::default();
        for context in ["first", "second", ""] {
            let msg_type = MsgHeartbeatResponse;
            let context = context.into();
            deferred.send(Message { msg_type, term: 3, context, ..Message::default() });
        }
        assert_eq!(Vec::from_iter(deferred.messages.iter().map(|it| &it.context)), ["second"]);
    }
}
