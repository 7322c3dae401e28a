//! Checks at run time the rules of the log contract that a single member can observe.

use alloc::collections::VecDeque;
use core::fmt;
use core::hash::{Hash as _, Hasher as _};
use core::time::Duration;

use siphasher::sip::SipHasher13;

use crate::{Command, Entry, Instant, LogIndex, Member, MemberInput, Proposal, Role, Term};

/// Stands between a log and a [`Member`], and reports the rules that the log breaks.
///
/// A violation is an error only if it is certain and would make the member give a wrong response. Any other violation
/// is a [warning](Self::poll_warning).
///
/// `Replica` and the driver have a built-in `LogContract`. A host of a bare `Member` calls
/// [`handle_proposal`](Self::handle_proposal) for each `Output::Propose`, [`check_input`](Self::check_input) before
/// each input, and [`handle_member`](Self::handle_member) and [`poll_warning`](Self::poll_warning) after it.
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
    /// The last entry that an earlier process has applied.
    inherited: LogIndex,
    received: LogIndex,
    last_committed: Option<CommittedProposal>,
    /// The last term that this process was told to lead.
    last_led: Option<Term>,
    /// The term that the member leads according to the log.
    leads: Option<Term>,
    tenure: Option<Tenure>,
    resignation: Option<Resignation>,
    warning: Option<Violation>,
}

#[derive(Clone, Copy, Debug)]
struct CommittedProposal {
    index: LogIndex,
    term: Term,
    sequence: u64,
}

/// A term in which the member may answer requests. Outside one it only applies entries, as every other member does.
#[derive(Clone, Debug)]
struct Tenure {
    term: Term,
    barrier: LogIndex,
    /// A committed proposal of an earlier term that lies above the barrier. A deposed leader gets such entries from its
    /// successor, so this is a violation only once a proposal of this term commits after it.
    above_barrier: Option<AboveBarrier>,
    /// The sequence number and the fingerprint of each proposal that may still commit.
    in_flight: VecDeque<(u64, u64)>,
}

#[derive(Clone, Copy, Debug)]
enum AboveBarrier {
    BeforeRole(LogIndex),
    /// The member was promoted without this entry.
    AfterRole(LogIndex),
}

#[derive(Clone, Copy, Debug)]
struct Resignation {
    term: Term,
    due: Instant,
    was_requested: bool,
}

/// A log has broken a rule of its contract. The driver logs the violation, or fails with it in `DriverError::Log`.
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
    /// Creates a checker for a member that has already applied every entry up to `applied`.
    #[must_use]
    pub fn new(applied: LogIndex) -> Self {
        Self {
            inherited: applied,
            received: applied,
            last_committed: None,
            last_led: None,
            leads: None,
            tenure: None,
            resignation: None,
            warning: None,
        }
    }

    /// Notes a proposal that is passed to the log.
    pub fn handle_proposal(&mut self, Proposal { term, sequence, command }: &Proposal) {
        if let Some(tenure) = self.tenure.as_mut().filter(|tenure| tenure.term == *term) {
            tenure.in_flight.push_back((*sequence, fingerprint(command)));
        }
    }

    /// Checks an input before the member gets it.
    ///
    /// # Errors
    ///
    /// The rule that the input breaks. The host must not pass the input to the member, and must shut the member down.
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

    /// Takes the first non-fatal violation since the last call. The member can continue, but the host should log it.
    pub fn poll_warning(&mut self) -> Option<ContractViolation> {
        self.warning.take().map(ContractViolation)
    }

    /// Notes the member's role after an input.
    pub fn handle_member(&mut self, now: Instant, member: &Member) {
        self.tenure.take_if(|tenure| member.term() != Some(tenure.term));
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

    /// Returns `Some` if the host should ask the log to resign now. A member never returns to a term that it has left,
    /// for example after a failed ReadIndex round, so the group has no primary while the log stays in that term.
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
            self.tenure = None;
            return Ok(());
        };
        self.leads = Some(term);
        if Some(term) <= self.last_led {
            return Ok(());
        }
        self.last_led = Some(term);
        if self.last_committed.is_some_and(|last| last.term == term) {
            return Err(Violation::ResumedTerm { term });
        }
        // A barrier below `inherited` means that an earlier process has applied entries of this term. Entries and
        // snapshots that this process has received prove no such thing, because they may arrive before the role.
        if barrier < self.inherited {
            return Err(Violation::Barrier { term, barrier, older: self.inherited });
        }
        let older = self.last_committed.filter(|last| last.term < term && last.index > barrier);
        let above_barrier = older.map(|last| AboveBarrier::BeforeRole(last.index));
        self.tenure = Some(Tenure { term, barrier, above_barrier, in_flight: VecDeque::new() });
        Ok(())
    }

    fn check_entry(&mut self, entry: &Entry) -> Result<(), Violation> {
        let index = entry.index;
        if index <= self.received {
            return Ok(());
        }
        if index != self.received.next() {
            return Err(Violation::Gap { index, received: self.received });
        }
        self.received = index;
        // The member ignores a proposal of another term.
        let proposal = entry.proposal.as_ref().filter(|proposal| proposal.term == entry.term);
        proposal.map_or(Ok(()), |proposal| self.check_proposal(index, proposal))
    }

    fn check_proposal(&mut self, index: LogIndex, proposal: &Proposal) -> Result<(), Violation> {
        let Proposal { term, sequence, .. } = *proposal;
        let last = self.last_committed.replace(CommittedProposal { index, term, sequence });
        if let Some(last) = last.filter(|last| last.term == term && sequence <= last.sequence) {
            let violation = Violation::Order { index, term, sequence, last: last.sequence };
            // The violation is fatal only for the leader of that term, which has treated the proposal as settled.
            if self.tenure.as_ref().is_some_and(|tenure| tenure.term == term) {
                return Err(violation);
            }
            self.warning.get_or_insert(violation);
        }
        if let Some(tenure) = &mut self.tenure
            && let Some(warning) = tenure.check_proposal(index, proposal)?
        {
            self.warning.get_or_insert(warning);
        }
        Ok(())
    }
}

impl Tenure {
    /// Returns a warning, if there is one.
    fn check_proposal(
        &mut self,
        index: LogIndex,
        proposal: &Proposal,
    ) -> Result<Option<Violation>, Violation> {
        let Self { term, barrier, .. } = *self;
        if proposal.term < term && index > barrier {
            self.above_barrier = Some(AboveBarrier::AfterRole(index));
        }
        if proposal.term != term {
            return Ok(None);
        }
        while self.in_flight.pop_front_if(|(lost, _)| *lost < proposal.sequence).is_some() {}
        // Each process counts from 1, so the number alone does not identify a proposal.
        if self.in_flight.pop_front() != Some((proposal.sequence, fingerprint(&proposal.command))) {
            return Err(Violation::ResumedTerm { term });
        }
        let too_low = |older| Violation::Barrier { term, barrier, older };
        match self.above_barrier.take() {
            None => Ok(None),
            Some(AboveBarrier::BeforeRole(older)) => Ok(Some(too_low(older))),
            Some(AboveBarrier::AfterRole(older)) => Err(too_low(older)),
        }
    }
}

/// Hashes a command. All host commands hash alike, because the host's log may change them, such as to add a timestamp.
fn fingerprint(command: &Command) -> u64 {
    let mut hasher = SipHasher13::new();
    if !matches!(command, Command::Host(_)) {
        command.hash(&mut hasher);
    }
    hasher.finish()
}

impl ContractViolation {
    /// Returns the rule's name in `docs/reference/contracts.md`, such as `new-term`.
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
                 term (rule `new-term`). After `announce_recovery`, start a new log from one store \
                 (docs/use/databases.md#restore-a-backup)"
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

/// How long to wait for a new role before resigning. A log usually reports one right after a failed ReadIndex round.
const ROLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait before asking to resign again: longer than a leadership transfer or an election.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(5);
