//! Checks at run time those rules of a log that one member can see.

use alloc::collections::VecDeque;
use core::fmt;
use core::hash::{Hash as _, Hasher as _};
use core::time::Duration;

use siphasher::sip::SipHasher13;

use crate::{Command, Entry, Instant, LogIndex, Member, MemberInput, Proposal, Role, Term};

/// Stands between a log and a [`Member`], and turns a broken rule into an error before it does harm.
///
/// The driver has one. A host with its own event loop calls [`handle_proposal`](Self::handle_proposal) for each
/// `Output::Propose`, [`check_input`](Self::check_input) before each input, and
/// [`handle_member`](Self::handle_member) after it.
///
/// ```
/// use lessor::{Entry, LogContract, LogIndex, MemberInput, Term};
///
/// let mut contract = LogContract::new(LogIndex(4));
/// let entry = Entry { index: LogIndex(6), term: Term(1), proposal: None };
/// let violation = contract.check_input(&MemberInput::Committed(vec![entry])).unwrap_err();
/// assert_eq!(violation.rule(), "no-gaps");
/// ```
#[derive(Clone, Debug)]
pub struct LogContract {
    received: LogIndex,
    /// The term of the last entry, and the last index before that term. Term 0 until the first entry.
    tail: (Term, LogIndex),
    /// The term and sequence number of the last committed proposal.
    last_committed: Option<(Term, u64)>,
    /// The last term that this process was told to lead, and its barrier.
    last_led: Option<(Term, LogIndex)>,
    /// The term that the member leads according to the log.
    leads: Option<Term>,
    /// This process's proposals that may still commit, with a hash of the command.
    in_flight: VecDeque<((Term, u64), u64)>,
    resignation: Option<Resignation>,
}

#[derive(Clone, Copy, Debug)]
struct Resignation {
    term: Term,
    due: Instant,
    was_requested: bool,
}

/// A log has broken a rule of its contract. The driver ends with it, inside `DriverError::Log`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ContractViolation(Violation);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Violation {
    Gap { index: LogIndex, received: LogIndex },
    Order { index: LogIndex, term: Term, sequence: u64, last: u64 },
    ResumedTerm { term: Term },
    Barrier { term: Term, barrier: LogIndex, older: LogIndex },
    NoResignation { term: Term },
}

impl LogContract {
    /// For a member that starts with everything up to `applied`.
    #[must_use]
    pub fn new(applied: LogIndex) -> Self {
        Self {
            received: applied,
            tail: (Term(0), applied),
            last_committed: None,
            last_led: None,
            leads: None,
            in_flight: VecDeque::new(),
            resignation: None,
        }
    }

    /// Notes a proposal that is passed to the log.
    pub fn handle_proposal(&mut self, Proposal { term, sequence, command }: &Proposal) {
        self.in_flight.push_back(((*term, *sequence), hash(command)));
    }

    /// Checks an input before the member gets it.
    ///
    /// # Errors
    ///
    /// The rule that it breaks. The member must not get it, and must end.
    pub fn check_input(&mut self, input: &MemberInput) -> Result<(), ContractViolation> {
        let checked = if let MemberInput::Committed(entries) = input {
            entries.iter().try_for_each(|entry| self.check_entry(entry))
        } else if let MemberInput::Role(role) = input {
            self.check_role(*role)
        } else {
            if let MemberInput::Installed(state) = input {
                self.received = self.received.max(state.applied);
            }
            Ok(())
        };
        checked.map_err(ContractViolation)
    }

    /// Notes the member's role after an input.
    pub fn handle_member(&mut self, now: Instant, member: &Member) {
        let abandoned = self.leads.filter(|_| member.term().is_none() && !member.is_stopped());
        if abandoned != self.resignation.map(|it| it.term) {
            let due = now.saturating_add(ROLE_TIMEOUT);
            self.resignation =
                abandoned.map(|term| Resignation { term, due, was_requested: false });
        }
    }

    /// When to call [`poll_resign`](Self::poll_resign).
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        self.resignation.map(|it| it.due)
    }

    /// Whether to ask the log to resign now. A member never returns to a term that it has left, as after a failed
    /// ReadIndex round, so the group has no primary while the log keeps that term.
    ///
    /// `Some(Err(_))` means that an earlier request had no effect: report it, and ask again.
    pub fn poll_resign(&mut self, now: Instant) -> Option<Result<(), ContractViolation>> {
        let resignation = self.resignation.as_mut().filter(|it| it.due <= now)?;
        resignation.due = now.saturating_add(RESIGN_TIMEOUT);
        let violation = ContractViolation(Violation::NoResignation { term: resignation.term });
        let is_repeated = core::mem::replace(&mut resignation.was_requested, true);
        Some(if is_repeated { Err(violation) } else { Ok(()) })
    }

    fn check_role(&mut self, role: Role) -> Result<(), Violation> {
        let Role::Leader { term, barrier } = role else {
            self.leads = None;
            return Ok(());
        };
        self.leads = Some(term);
        if self.last_led.is_some_and(|(led, _)| term <= led) {
            return Ok(());
        }
        self.last_led = Some((term, barrier));
        self.in_flight.clear();
        if self.last_committed.is_some_and(|(committed, _)| committed == term) {
            return Err(Violation::ResumedTerm { term });
        }
        let older = if self.tail.0 == term { self.tail.1 } else { self.received };
        if self.tail.0 <= term && barrier < older {
            return Err(Violation::Barrier { term, barrier, older });
        }
        Ok(())
    }

    fn check_entry(&mut self, entry: &Entry) -> Result<(), Violation> {
        let (index, received) = (entry.index, self.received);
        if index <= received {
            return Ok(());
        }
        if index != received.next() {
            return Err(Violation::Gap { index, received });
        }
        self.received = index;
        if entry.term != self.tail.0 {
            self.tail = (entry.term, received);
        }
        if let Some((term, barrier)) = self.last_led
            && entry.term < term
            && index > barrier
        {
            return Err(Violation::Barrier { term, barrier, older: index });
        }
        // The member ignores a proposal of another term.
        let proposal = entry.proposal.as_ref().filter(|proposal| proposal.term == entry.term);
        proposal.map_or(Ok(()), |proposal| self.check_proposal(index, proposal))
    }

    fn check_proposal(&mut self, index: LogIndex, proposal: &Proposal) -> Result<(), Violation> {
        let Proposal { term, sequence, .. } = *proposal;
        if let Some((last_term, last)) = self.last_committed.replace((term, sequence))
            && last_term == term
            && sequence <= last
        {
            return Err(Violation::Order { index, term, sequence, last });
        }
        while self.in_flight.pop_front_if(|(lost, _)| *lost < (term, sequence)).is_some() {}
        // Each life of a member counts from 1, so the number alone does not identify a proposal.
        if self.last_led.is_some_and(|(led, _)| led == term)
            && self.in_flight.pop_front() != Some(((term, sequence), hash(&proposal.command)))
        {
            return Err(Violation::ResumedTerm { term });
        }
        Ok(())
    }
}

fn hash(command: &Command) -> u64 {
    let mut hasher = SipHasher13::new();
    command.hash(&mut hasher);
    hasher.finish()
}

impl ContractViolation {
    /// The rule's name in the guide to embedding, such as `new-term`.
    #[must_use]
    pub fn rule(&self) -> &'static str {
        match self.0 {
            Violation::Gap { .. } => "no-gaps",
            Violation::Order { .. } => "in-order",
            Violation::ResumedTerm { .. } => "new-term",
            Violation::Barrier { .. } => "barrier",
            Violation::NoResignation { .. } => "resign",
        }
    }
}

impl fmt::Display for ContractViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the log breaks the rule `{}`: ", self.rule())?;
        match self.0 {
            Violation::Gap { index, received } => write!(
                f,
                "entry {index} follows {received}. Deliver every entry, also those without a proposal, or a snapshot"
            ),
            Violation::Order { index, term, sequence, last } => write!(
                f,
                "entry {index} has proposal {sequence} of term {term}, after proposal {last}. Append proposals in \
                 order and once, and let a restarted leader lead only a later term (rule `new-term`)"
            ),
            Violation::ResumedTerm { term } => write!(
                f,
                "this member leads term {term}, which has a proposal that this process has not made. Let a restarted \
                 leader lead only a later term"
            ),
            Violation::Barrier { term, barrier, older } => write!(
                f,
                "this member leads term {term} with the barrier {barrier}, but entry {older} is older than its \
                 leadership. Report the last index of earlier terms, and let a restarted leader lead only a later \
                 term (rule `new-term`)"
            ),
            Violation::NoResignation { term } => write!(
                f,
                "this member has left term {term} and asked to resign, but the log still lets it lead, so there is \
                 no primary and nothing expires. Make `resign` end the term, or restart the member"
            ),
        }
    }
}

impl core::error::Error for ContractViolation {}

/// A log that fails a ReadIndex round usually reports the new role right afterwards.
const ROLE_TIMEOUT: Duration = Duration::from_secs(1);
/// It outlasts a transfer of leadership, or an election.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);
