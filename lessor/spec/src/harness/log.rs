//! A fake log without a consensus protocol: its caller commits or drops proposals, and elects leaders.

use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{Entry, LogIndex, MemberId, Proposal, Role, Snapshot, StateAt, Term};

use crate::Core;

#[derive(Clone, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct FakeLog {
    /// The state before the first entry.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub base: Snapshot,
    pub entries: Vec<Entry>,
    /// Proposals that are neither committed nor lost, oldest first, each with its proposer.
    pub in_flight: Vec<(usize, Proposal)>,
    pub term: Term,
    pub leader: Option<usize>,
    /// The last index before the latest election.
    barrier: LogIndex,
}

/// Selects proposals in flight.
#[derive(Clone, Copy, Debug)]
pub enum Proposals {
    /// All proposals of the current term.
    Current,
    /// The member's proposals from earlier terms. Committing one breaks the log's contract, in a way that members must
    /// withstand.
    Stale,
    /// The member's proposals from any term.
    Own,
}

impl FakeLog {
    pub fn last_index(&self) -> LogIndex {
        LogIndex(self.entries.len() as u64)
    }

    /// The response that a ReadIndex request of this member would get now.
    pub fn read_index(&self, member: usize) -> Option<LogIndex> {
        (self.leader == Some(member)).then(|| self.last_index())
    }

    pub fn role(&self, member: usize) -> Role {
        if self.leader == Some(member) {
            return Role::Leader { term: self.term, barrier: self.barrier };
        }
        Role::Follower { leader: self.leader.map(|leader| MemberId(leader as u64 + 1)) }
    }

    pub fn snapshot(&self, applied: LogIndex) -> StateAt {
        // Replicated state does not depend on these settings.
        let mut core = Core::new(NonZeroU32::MIN, Duration::MAX, Duration::MAX);
        core.restore(0, &self.base);
        for entry in self.entries.iter().take_while(|entry| entry.index <= applied) {
            core.entry(0, entry);
        }
        StateAt { applied, snapshot: core.snapshot(), ..StateAt::default() }
    }

    pub(super) fn append(&mut self, proposal: Option<Proposal>) {
        self.entries.push(Entry { index: self.last_index().next(), term: self.term, proposal });
    }

    pub(super) fn take(&mut self, member: usize, which: Proposals, count: usize) -> Vec<Proposal> {
        let selected = self.in_flight.extract_if(.., |(proposer, proposal)| match which {
            Proposals::Current => proposal.term == self.term,
            Proposals::Stale => *proposer == member && proposal.term < self.term,
            Proposals::Own => *proposer == member,
        });
        selected.take(count).map(|(_, proposal)| proposal).collect()
    }

    pub(super) fn commit(&mut self, member: usize, which: Proposals, count: usize) {
        for proposal in self.take(member, which, count) {
            self.append(Some(proposal));
        }
    }

    pub(super) fn begin_term(&mut self, leader: Option<usize>) {
        self.term = Term(self.term.0 + 1);
        self.leader = leader;
        self.barrier = self.last_index();
        if leader.is_some() {
            self.append(None);
        }
    }
}
