//! `LogContract` reports nothing for any order of events that a correct log can give one member.
//!
//! A correct log has one committed history. Its entries, snapshots and roles may reach the member through separate
//! queues, so a role can be early or late by any amount. Only a proposal must follow the role under which it was made.

use std::collections::VecDeque;

use lessor::{
    Command, Entry, HostCommand, LeaseId, LogContract, LogIndex, MemberInput, Proposal, Role,
    StateAt, Term,
};

use super::{Outcome, assert_refuted, holds};

/// One byte for each term, and one for each delivery.
type Choices = (Vec<u8>, Vec<u8>);

#[derive(Default)]
struct History {
    entries: Vec<Entry>,
    /// The member's roles, each with the proposals that it makes then.
    roles: VecDeque<(Role, Vec<Proposal>)>,
}

impl History {
    fn new(terms: &[u8]) -> Self {
        let mut history = Self::default();
        for (choice, term) in terms.iter().take(8).zip(1..) {
            history.add_term(Term(term), |bit| choice >> bit & 1 == 1);
        }
        history
    }

    fn add_term(&mut self, term: Term, has_bit: impl Fn(u64) -> bool) {
        let proposal = |sequence| {
            let command = match sequence {
                2 => Command::Host(Box::default()),
                _ => Command::Revoke { id: LeaseId::new(term.0.cast_signed()).unwrap() },
            };
            Proposal { term, sequence, command }
        };
        let proposals = Vec::from_iter((1..=3).map(proposal));
        let mut barrier = LogIndex(self.entries.len() as u64);
        if has_bit(4) {
            // The leader is deposed before it commits, and its log was shorter or longer than the one that survives.
            barrier.0 = if has_bit(0) { barrier.0.saturating_sub(2) } else { barrier.0 + 2 };
        } else {
            if has_bit(0) {
                self.commit(term, None);
            }
            for proposal in proposals.iter().filter(|it| has_bit(it.sequence)) {
                self.commit(term, Some(stamped(proposal.clone())));
            }
        }
        if has_bit(5) {
            let role = Role::Leader { term, barrier };
            self.roles.push_back((role, proposals));
            self.roles.extend(has_bit(6).then_some((role, Vec::new())));
        }
        self.roles.extend(has_bit(7).then_some((Role::Follower { leader: None }, Vec::new())));
    }

    fn commit(&mut self, term: Term, proposal: Option<Proposal>) {
        self.entries.push(Entry { index: LogIndex(self.entries.len() as u64 + 1), term, proposal });
    }

    /// How many entries can be committed before the member gets its next role.
    fn deliverable(&self) -> usize {
        let is_unproposed = |entry: &Entry| {
            let mut later = self.roles.iter().flat_map(|(_, proposals)| proposals);
            entry.proposal.is_some() && later.any(|proposal| proposal.term == entry.term)
        };
        self.entries.iter().position(is_unproposed).unwrap_or(self.entries.len())
    }

    fn deliver(mut self, choices: &[u8]) -> Outcome {
        let mut contract = LogContract::new(LogIndex(0));
        let mut received = 0;
        for choice in choices.iter().copied().map(usize::from) {
            let end = self.deliverable().min(received + choice / 64 + 1);
            let mut proposals = Vec::new();
            let input = match choice % 8 {
                0..3 => {
                    let Some((role, made)) = self.roles.pop_front() else { continue };
                    proposals = made;
                    MemberInput::Role(role)
                }
                3 => {
                    received = end;
                    let applied = LogIndex(end as u64);
                    MemberInput::Installed(StateAt { applied, ..StateAt::default() })
                }
                _ => {
                    let start = received.saturating_sub(choice % 4);
                    received = end;
                    MemberInput::Committed(self.entries[start..end].to_vec())
                }
            };
            if let Some(violation) = contract.check_input(&input).err().or(contract.poll_warning())
            {
                return Err(violation.to_string());
            }
            proposals.iter().for_each(|proposal| contract.handle_proposal(proposal));
        }
        Ok(())
    }
}

fn stamped(mut proposal: Proposal) -> Proposal {
    if let Command::Host(command) = &mut proposal.command {
        **command = HostCommand { payload: b"noon".into(), ..HostCommand::default() };
    }
    proposal
}

#[test]
fn correct_log_is_accepted() {
    holds(50_000, |(terms, order): &Choices| History::new(terms).deliver(order));
}

#[test]
fn resumed_term_is_reported() {
    assert_refuted(100, "rule `new-term`:", |(terms, order): &Choices| {
        let mut history = History::new(terms);
        // An earlier process made the proposals.
        history.roles.iter_mut().for_each(|(_, proposals)| proposals.clear());
        history.deliver(order)
    });
}

#[test]
fn low_barrier_is_reported() {
    assert_refuted(100, "rule `barrier`:", |(terms, order): &Choices| {
        let mut history = History::new(terms);
        for (role, _) in &mut history.roles {
            if let Role::Leader { barrier, .. } = role {
                *barrier = LogIndex(0);
            }
        }
        history.deliver(order)
    });
}
