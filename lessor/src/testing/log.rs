//! Checks the events of a group's logs against their contract, without I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::driver::{LogError, LogEvent};
use crate::{Command, Confirmation, Entry, LogIndex, MemberId, Proposal, Role, Term};

/// Checks a group's logs against the contract of [`Log`](crate::driver::Log), under any faults.
///
/// Feed it each call to a log and each event from it. It returns the first violation.
/// [`group_suite`](super::group_suite) does so; use the checker directly in tests with faults of your own.
///
/// ```
/// use lessor::driver::LogEvent;
/// use lessor::testing::{LogChecker, LogViolation};
/// use lessor::{LogIndex, MemberId, Role, Term};
///
/// let mut checker = LogChecker::new();
/// let leads = LogEvent::Role(Role::Leader { term: Term(4), barrier: LogIndex(0) });
/// checker.handle_event(MemberId(1), &leads)?;
/// let violation = checker.handle_event(MemberId(2), &leads).unwrap_err();
/// assert_eq!(violation.rule(), "one-leader");
/// # Ok::<(), LogViolation>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct LogChecker {
    members: BTreeMap<MemberId, Seen>,
    history: BTreeMap<LogIndex, Entry>,
    proposed: BTreeMap<(Term, u64), Command>,
    /// Where each proposal was committed.
    committed: BTreeMap<(Term, u64), LogIndex>,
    /// Each term's leader and barrier.
    leaders: BTreeMap<Term, (MemberId, LogIndex)>,
    pub(super) warnings: Vec<String>,
}

/// What the checker has seen of one member.
#[derive(Clone, Debug, Default)]
struct Seen {
    /// The last index delivered to it.
    applied: LogIndex,
    leads: Option<Term>,
    /// For each pending ReadIndex request, the commit index and the latest term with a leader when it was sent.
    questions: BTreeMap<Confirmation, (LogIndex, Term)>,
}

/// A violation of the contract of [`Log`](crate::driver::Log).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogViolation {
    /// Entries are missing.
    #[error("log gap: member {member} received {index} after {applied} (rule `{}`)", self.rule())]
    Gap {
        /// The member.
        member: MemberId,
        /// The last index delivered to it.
        applied: LogIndex,
        /// The entry that it got.
        index: LogIndex,
    },
    /// Two members got different entries with the same index.
    #[error("member {member} diverges from its peers at entry {index} (rule `{}`)", self.rule())]
    OtherHistory {
        /// The member.
        member: MemberId,
        /// The index.
        index: LogIndex,
    },
    /// A committed proposal belongs to a different term, or was never proposed.
    #[error("entry {index} of term {term} was not proposed in that term (rule `{}`)", self.rule())]
    Foreign {
        /// The index.
        index: LogIndex,
        /// Its term.
        term: Term,
    },
    /// A proposal was committed twice, or after a later one of its term.
    #[error("proposal {sequence} of term {term} at {index} is out of order or duplicated (rule `{}`)", self.rule())]
    Order {
        /// The index.
        index: LogIndex,
        /// Its term.
        term: Term,
        /// Its number in the term.
        sequence: u64,
    },
    /// Two members lead the same term.
    #[error("members {one} and {other} both lead term {term} (rule `{}`)", self.rule())]
    TwoLeaders {
        /// The term.
        term: Term,
        /// The first leader.
        one: MemberId,
        /// The second leader.
        other: MemberId,
    },
    /// A member leads a term again that it has left, or an earlier one.
    #[error("member {member} leads term {term} after leading it or a later term (rule `{}`)", self.rule())]
    LeadsAgain {
        /// The member.
        member: MemberId,
        /// The term.
        term: Term,
    },
    /// A leader was told a wrong last index of earlier terms.
    #[error("entry {index} of term {term} contradicts its leader's barrier {barrier} (rule `{}`)", self.rule())]
    Barrier {
        /// The term.
        term: Term,
        /// The barrier reported to its leader.
        barrier: LogIndex,
        /// An entry of the term that is at or before the barrier, or follows an older term's entry past it.
        index: LogIndex,
    },
    /// A ReadIndex response was based on state older than its request.
    #[error(
        "stale read index {committed} at member {member}: commit {known} or a newer leader preceded the request (rule `{}`)", self.rule()
    )]
    Stale {
        /// The member.
        member: MemberId,
        /// The returned read index.
        committed: LogIndex,
        /// The commit index before the request.
        known: LogIndex,
    },
    /// A member was confirmed that does not lead.
    #[error("member {member} is confirmed as the leader and does not lead (rule `{}`)", self.rule())]
    NoLeader {
        /// The member.
        member: MemberId,
    },
    /// A log has ended.
    #[error("the log of member {member} has ended: {error} (rule `{}`)", self.rule())]
    Ended {
        /// The member.
        member: MemberId,
        /// Its reason.
        #[source]
        error: LogError,
    },
    /// A proposal did not reach every member, with no faults active.
    #[error("member {member} stalled at index {applied} with no faults active (rule `{}`)", self.rule())]
    Stuck {
        /// The member that is behind.
        member: MemberId,
        /// The last index delivered to it.
        applied: LogIndex,
    },
    /// No member leads, although a quorum is connected and its members have campaigned.
    #[error("no member was elected within {waited:?}, although a quorum is connected (rule `{}`)", self.rule())]
    NoElection {
        /// How long the suite has waited.
        waited: Duration,
    },
    /// A leader keeps its term after it was asked to resign.
    #[error("member {member} still leads term {term} after `resign` (rule `{}`)", self.rule())]
    NoResignation {
        /// The member.
        member: MemberId,
        /// The term.
        term: Term,
    },
    /// No ReadIndex round succeeds at the leader, with no faults active.
    #[error("no ReadIndex round succeeded within {waited:?}, with no faults active (rule `{}`)", self.rule())]
    NoConfirmation {
        /// How long the suite has waited.
        waited: Duration,
    },
    /// A snapshot is not one that a log was given.
    #[error("the snapshot at {applied} has reached member {member} without its host's state (rule `{}`)", self.rule())]
    OtherSnapshot {
        /// The member.
        member: MemberId,
        /// The snapshot's index.
        applied: LogIndex,
    },
}

impl LogViolation {
    /// Returns the rule's name in `docs/reference/contracts.md`, such as `new-term`.
    #[must_use]
    pub fn rule(&self) -> &'static str {
        match self {
            Self::Gap { .. } => "no-gaps",
            Self::OtherHistory { .. } => "same-entries",
            Self::Foreign { .. } => "own-term",
            Self::Order { .. } => "in-order",
            Self::TwoLeaders { .. } => "one-leader",
            Self::LeadsAgain { .. } => "new-term",
            Self::Barrier { .. } => "barrier",
            Self::Stale { .. } | Self::NoLeader { .. } => "read-index",
            Self::Ended { .. } | Self::Stuck { .. } => "progress",
            Self::NoElection { .. } => "election",
            Self::NoResignation { .. } => "resign",
            Self::NoConfirmation { .. } => "confirm",
            Self::OtherSnapshot { .. } => "snapshot",
        }
    }
}

impl LogChecker {
    /// The mistakes that [`group_suite`](super::group_suite) has found, and that delay the engine without making it
    /// wrong.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Creates a checker. The log of each member begins after index 0.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Notes that a member starts or restarts, with every entry up to `applied` already applied.
    pub fn start(&mut self, member: MemberId, applied: LogIndex) {
        self.members.insert(member, Seen { applied, ..Seen::default() });
    }

    /// Call before a member passes a proposal to its log.
    pub fn propose(&mut self, proposal: &Proposal) {
        let Proposal { term, sequence, command } = proposal;
        self.proposed.insert((*term, *sequence), command.clone());
    }

    /// Call before a member sends a ReadIndex request.
    pub fn confirm(&mut self, member: MemberId, confirmation: Confirmation) {
        let committed = self.history.last_key_value().map(|(index, _)| *index).unwrap_or_default();
        let led = self.leaders.last_key_value().map(|(term, _)| *term).unwrap_or_default();
        let seen = self.members.entry(member).or_default();
        seen.questions.insert(confirmation, (committed, led));
    }

    /// The last index delivered to a member.
    #[must_use]
    pub fn applied(&self, member: MemberId) -> LogIndex {
        self.members.get(&member).map(|seen| seen.applied).unwrap_or_default()
    }

    /// The term that a member leads.
    #[must_use]
    pub fn leads(&self, member: MemberId) -> Option<Term> {
        self.members.get(&member)?.leads
    }

    /// The last term that a member has led, including before a restart.
    pub(super) fn last_led(&self, member: MemberId) -> Option<Term> {
        self.leaders.iter().rfind(|(_, (leader, _))| *leader == member).map(|(term, _)| *term)
    }

    /// How many entries with a proposal were committed.
    #[must_use]
    pub fn committed(&self) -> usize {
        self.committed.len()
    }

    /// Checks an event from a member's log.
    ///
    /// # Errors
    ///
    /// The rule that it breaks.
    pub fn handle_event(&mut self, member: MemberId, event: &LogEvent) -> Result<(), LogViolation> {
        let seen = self.members.entry(member).or_default();
        match event {
            LogEvent::Committed(entries) => {
                for entry in entries {
                    self.handle_entry(member, entry)?;
                }
            }
            LogEvent::Role(Role::Leader { term, barrier }) => {
                if seen.leads == Some(*term) {
                    return Ok(());
                }
                seen.leads = Some(*term);
                return self.handle_leader(member, *term, *barrier);
            }
            LogEvent::Role(Role::Follower { .. }) => seen.leads = None,
            LogEvent::Confirmed { confirmation, committed } => {
                // Responses may be duplicated.
                if let Some((known, led)) = seen.questions.remove(confirmation)
                    && let Some(committed) = *committed
                {
                    let term = seen.leads.ok_or(LogViolation::NoLeader { member })?;
                    if committed < known || term < led {
                        return Err(LogViolation::Stale { member, committed, known });
                    }
                }
            }
            LogEvent::Installed(state) => seen.applied = seen.applied.max(state.applied),
            LogEvent::StateWanted => {}
        }
        Ok(())
    }

    fn handle_leader(
        &mut self,
        member: MemberId,
        term: Term,
        barrier: LogIndex,
    ) -> Result<(), LogViolation> {
        if let Some((one, _)) = self.leaders.get(&term)
            && *one != member
        {
            return Err(LogViolation::TwoLeaders { term, one: *one, other: member });
        }
        if self.leaders.range(term..).any(|(_, (leader, _))| *leader == member) {
            return Err(LogViolation::LeadsAgain { member, term });
        }
        self.leaders.insert(term, (member, barrier));
        let mut of_term = self.history.values().filter(|entry| entry.term == term);
        of_term.try_for_each(|entry| self.check_barrier(entry))
    }

    /// Checks an entry against the barrier reported to its term's leader.
    fn check_barrier(&self, entry: &Entry) -> Result<(), LogViolation> {
        let Entry { index, term, .. } = *entry;
        let Some(&(_, barrier)) = self.leaders.get(&term) else { return Ok(()) };
        let before = self.history.range(..index).next_back();
        let is_too_early = before.is_some_and(|(at, before)| *at > barrier && before.term < term);
        if index <= barrier || is_too_early {
            return Err(LogViolation::Barrier { term, barrier, index });
        }
        Ok(())
    }

    fn handle_entry(&mut self, member: MemberId, entry: &Entry) -> Result<(), LogViolation> {
        let seen = self.members.entry(member).or_default();
        let applied = seen.applied;
        let index = entry.index;
        if index > applied.next() {
            return Err(LogViolation::Gap { member, applied, index });
        }
        seen.applied = applied.max(index);
        if let Some(known) = self.history.get(&index) {
            return if known == entry {
                Ok(())
            } else {
                Err(LogViolation::OtherHistory { member, index })
            };
        }
        self.check_barrier(entry)?;
        self.history.insert(index, entry.clone());
        let Some(Proposal { term, sequence, command }) = &entry.proposal else { return Ok(()) };
        let term = *term;
        let sequence = *sequence;
        if term != entry.term || self.proposed.get(&(term, sequence)) != Some(command) {
            return Err(LogViolation::Foreign { index, term: entry.term });
        }
        // The proposals of one term must be committed in the order of their sequence numbers.
        let before = self.committed.range((term, 0)..=(term, sequence)).next_back();
        let after = self.committed.range((term, sequence + 1)..=(term, u64::MAX)).next();
        let is_in_order = before.is_none_or(|(number, at)| number.1 < sequence && *at < index)
            && after.is_none_or(|(_, at)| *at > index);
        if !is_in_order {
            return Err(LogViolation::Order { index, term, sequence });
        }
        self.committed.insert((term, sequence), index);
        Ok(())
    }
}
