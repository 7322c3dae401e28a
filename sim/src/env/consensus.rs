//! The consensus layer: the modelled Raft, or a custom log that runs on the members.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::LogEvent;
use lessor::{Entry, LogIndex, MemberId, Role, Term};

use super::raft::{Envelope, Note, Raft};

/// The world's view of a cluster's log.
#[derive(Debug)]
pub(crate) enum Consensus {
    /// The modelled Raft, which the world controls.
    Modelled(Box<Raft>),
    /// A custom log, observed through the events that it delivers to members.
    Own(OwnLog),
}

impl Consensus {
    /// The modelled Raft; `None` for a custom log.
    pub(crate) fn modelled(&mut self) -> Option<&mut Raft> {
        match self {
            Self::Modelled(raft) => Some(raft),
            Self::Own(_) => None,
        }
    }

    /// The leader of the newest term that has one.
    #[must_use]
    pub(crate) fn leader(&self) -> Option<MemberId> {
        match self {
            Self::Modelled(raft) => raft.leader(),
            Self::Own(log) => log.leader(),
        }
    }

    /// Drains the log's events since the last call.
    pub(crate) fn take_notes(&mut self) -> Vec<Note> {
        match self {
            Self::Modelled(raft) => raft.take_notes(),
            Self::Own(log) => std::mem::take(&mut log.notes),
        }
    }

    /// The modelled log's committed entries after `index`; empty for a custom log.
    pub(crate) fn committed_after(&self, index: LogIndex) -> impl Iterator<Item = &Entry> {
        let raft = match self {
            Self::Modelled(raft) => Some(raft),
            Self::Own(_) => None,
        };
        raft.into_iter().flat_map(move |raft| raft.committed_after(index))
    }

    /// The next event for a member.
    pub(crate) fn poll_event(&mut self) -> Option<(MemberId, LogEvent)> {
        self.modelled()?.poll_event()
    }

    /// The next message to send.
    pub(crate) fn poll_message(&mut self) -> Option<Envelope> {
        self.modelled()?.poll_message()
    }

    /// When to call [`advance`](Self::advance) next.
    #[must_use]
    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        match self {
            Self::Modelled(raft) => raft.poll_timeout(),
            Self::Own(_) => None,
        }
    }

    /// Runs the timers that are due.
    pub(crate) fn advance(&mut self, now: Duration) {
        if let Some(raft) = self.modelled() {
            raft.advance(now);
        }
    }

    /// Handles the exit of a member's process.
    pub(crate) fn crash(&mut self, now: Duration, member: MemberId) {
        match self {
            Self::Modelled(raft) => raft.crash(now, member),
            Self::Own(log) => log.step_down(member),
        }
    }

    /// Records a member's applied index, at start-up or after a snapshot.
    pub(crate) fn stands(&mut self, member: MemberId, index: LogIndex) {
        if let Self::Own(log) = self {
            log.delivered.insert(member, index);
        }
    }

    /// Records that a custom log delivered an entry. Returns whether it skipped one.
    pub(crate) fn hands(&mut self, member: MemberId, index: LogIndex) -> bool {
        let Self::Own(log) = self else { return false };
        let last = log.delivered.entry(member).or_default();
        let gap = index > last.next();
        *last = index.max(*last);
        gap
    }

    /// Records a role change that a custom log delivered.
    pub(crate) fn role(&mut self, member: MemberId, role: &Role) {
        if let Self::Own(log) = self {
            log.role(member, role);
        }
    }

    /// Whether the last role that a custom log delivered to a member is that of this term's leader.
    pub(crate) fn was_told_to_lead(&self, member: MemberId, term: Term) -> bool {
        matches!(self, Self::Own(log) if log.leaders.get(&member) == Some(&term))
    }

    /// The number of injected proposal losses that are still pending.
    #[must_use]
    pub(crate) fn losses_left(&self) -> u64 {
        match self {
            Self::Modelled(raft) => raft.losses_left(),
            Self::Own(_) => 0,
        }
    }
}

/// A custom log's leadership, inferred from the events that it delivers.
#[derive(Debug, Default)]
pub(crate) struct OwnLog {
    /// The members that consider themselves leader, with their terms.
    leaders: BTreeMap<MemberId, Term>,
    /// The last entry delivered to each member.
    delivered: BTreeMap<MemberId, LogIndex>,
    notes: Vec<Note>,
}

impl OwnLog {
    fn role(&mut self, member: MemberId, role: &Role) {
        self.step_down(member);
        if let Role::Leader { term, barrier } = *role {
            self.leaders.insert(member, term);
            let leader = member;
            self.notes.push(Note::Elected { leader, term, barrier, in_flight: 0, survived: 0 });
        }
    }

    /// Records that a member is no longer a leader.
    fn step_down(&mut self, member: MemberId) {
        if let Some(term) = self.leaders.remove(&member) {
            self.notes.push(Note::Deposed { leader: member, term });
        }
    }

    fn leader(&self) -> Option<MemberId> {
        self.leaders.iter().max_by_key(|(_, term)| **term).map(|(member, _)| *member)
    }
}
