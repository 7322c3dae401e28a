//! The member's role, and requests to change it.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{Instant, LogIndex, MemberId, Term, Ticket};

/// Which member leads, as far as this one knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Leadership {
    /// The leader, if it is another member.
    leader: Option<MemberId>,
    /// The term that this member leads, and the last entry of earlier terms.
    leading: Option<(Term, LogIndex)>,
    /// The last term from which this member stepped down.
    last_term: Option<Term>,
    /// Open promote and demote requests, by deadline.
    requests: VecDeque<RoleChange>,
}

#[derive(Clone, Debug)]
struct RoleChange {
    deadline: Instant,
    ticket: Ticket,
    promote: bool,
}

impl Leadership {
    /// Whether the member neither leads `term` nor has left it.
    pub(super) fn is_new(&self, term: Term) -> bool {
        self.term() != Some(term) && Some(term) > self.last_term
    }

    pub(super) fn lead(&mut self, term: Term, barrier: LogIndex) {
        assert!(self.leading.is_none(), "the member must step down before it leads a new term");
        self.leader = None;
        self.leading = Some((term, barrier));
    }

    /// Returns whether the member was the leader.
    pub(super) fn step_down(&mut self) -> bool {
        self.last_term = self.term().or(self.last_term);
        self.leading.take().is_some()
    }

    pub(super) fn set_leader(&mut self, leader: Option<MemberId>) {
        self.leader = leader;
    }

    pub(super) fn leader(&self) -> Option<MemberId> {
        self.leader
    }

    pub(super) fn term(&self) -> Option<Term> {
        self.leading.map(|(term, _)| term)
    }

    /// Whether the member leads and has applied all entries of earlier terms.
    pub(super) fn is_ready(&self, applied: LogIndex) -> bool {
        self.leading.is_some_and(|(_, barrier)| applied >= barrier)
    }

    pub(super) fn push_request(&mut self, ticket: Ticket, deadline: Instant, promote: bool) {
        self.requests.push_back(RoleChange { deadline, ticket, promote });
    }

    /// Takes the requests that a promotion, or else a demotion, fulfils.
    pub(super) fn take_fulfilled(&mut self, promoted: bool) -> Vec<Ticket> {
        let fulfilled = self.requests.iter().filter(|request| request.promote == promoted);
        let tickets = fulfilled.map(|request| request.ticket).collect();
        self.requests.retain(|request| request.promote != promoted);
        tickets
    }

    pub(super) fn poll_timed_out(&mut self, now: Instant) -> Option<Ticket> {
        self.requests.pop_front_if(|request| request.deadline <= now).map(|request| request.ticket)
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.requests.front().map(|request| request.deadline)
    }

    pub(super) fn cancel(&mut self, ticket: Ticket) {
        self.requests.retain(|request| request.ticket != ticket);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }
}

#[cfg(feature = "recording")]
record::convert!(RoleChange, RoleChange { deadline, ticket, promote });

#[cfg(feature = "recording")]
impl Leadership {
    pub(super) fn to_record(&self) -> (record::Leadership, Vec<record::RoleChange>) {
        let Self { leader, leading, last_term, ref requests } = *self;
        (record::Leadership { leader, leading, last_term }, record::all(requests))
    }

    pub(super) fn from_record(
        record: &record::Leadership,
        requests: Vec<record::RoleChange>,
    ) -> Self {
        let record::Leadership { leader, leading, last_term } = *record;
        Self { leader, leading, last_term, requests: record::all(requests).into() }
    }
}
