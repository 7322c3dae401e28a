//! Conformance tests for [`Log`]: a checker without I/O, and a suite that runs it on a group.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use crate::driver::{Log, LogError, LogEvent, Runtime};
use crate::types::digest::mix;
use crate::{Command, Confirmation, Entry, LogIndex, MemberId, Proposal, Role, StateAt, Term};

/// Checks a group's logs against the contract of [`Log`], under any faults.
///
/// Feed it each call to a log and each event from it. It returns the first violation. [`log_suite`] does so without
/// faults; use the checker directly in tests that crash or partition members.
///
/// ```
/// use lessor::driver::LogEvent;
/// use lessor::testing::{LogChecker, LogViolation};
/// use lessor::{LogIndex, MemberId, Role, Term};
///
/// let mut judge = LogChecker::new();
/// let leads = LogEvent::Role(Role::Leader { term: Term(4), barrier: LogIndex(0) });
/// judge.handle_event(MemberId(1), &leads)?;
/// let breach = judge.handle_event(MemberId(2), &leads).unwrap_err();
/// assert_eq!(breach.to_string(), "members 1 and 2 both lead term 4");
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
}

/// What was seen of a member.
#[derive(Clone, Debug, Default)]
struct Seen {
    /// The last index delivered to it.
    applied: LogIndex,
    leads: Option<Term>,
    /// For each pending ReadIndex request, the commit index and the latest term with a leader when it was sent.
    questions: BTreeMap<Confirmation, (LogIndex, Term)>,
}

/// A violation of the contract of [`Log`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogViolation {
    /// Entries are missing.
    #[error("log gap: member {member} received {index} after {applied}")]
    Gap {
        /// The member.
        member: MemberId,
        /// The last index delivered to it.
        applied: LogIndex,
        /// The entry that it got.
        index: LogIndex,
    },
    /// Two members got different entries with the same index.
    #[error("member {member} diverges from its peers at entry {index}")]
    OtherHistory {
        /// The member.
        member: MemberId,
        /// The index.
        index: LogIndex,
    },
    /// A committed proposal belongs to a different term, or was never proposed.
    #[error("entry {index} of term {term} was not proposed in that term")]
    Foreign {
        /// The index.
        index: LogIndex,
        /// Its term.
        term: Term,
    },
    /// A proposal was committed twice, or after a later one of its term.
    #[error("proposal {sequence} of term {term} at {index} is out of order or duplicated")]
    Order {
        /// The index.
        index: LogIndex,
        /// Its term.
        term: Term,
        /// Its number in the term.
        sequence: u64,
    },
    /// Two members lead the same term.
    #[error("members {one} and {other} both lead term {term}")]
    TwoLeaders {
        /// The term.
        term: Term,
        /// The first leader.
        one: MemberId,
        /// The second leader.
        other: MemberId,
    },
    /// A member leads a term again that it has left, or an earlier one.
    #[error("member {member} leads term {term} after leading it or a later term")]
    LeadsAgain {
        /// The member.
        member: MemberId,
        /// The term.
        term: Term,
    },
    /// A leader was told a wrong last index of earlier terms.
    #[error("entry {index} of term {term} contradicts its leader's barrier {barrier}")]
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
        "stale read index {committed} at member {member}: commit {known} or a newer leader preceded the request"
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
    #[error("member {member} is confirmed as the leader and does not lead")]
    NoLeader {
        /// The member.
        member: MemberId,
    },
    /// A log has ended.
    #[error("the log of member {member} has ended: {error}")]
    Ended {
        /// The member.
        member: MemberId,
        /// Its reason.
        #[source]
        error: LogError,
    },
    /// A proposal did not reach every member, with no faults active.
    #[error("member {member} stalled at index {applied} with no faults active")]
    Stuck {
        /// The member that is behind.
        member: MemberId,
        /// The last index delivered to it.
        applied: LogIndex,
    },
}

impl LogChecker {
    /// Creates a checker. The log of each member begins after index 0.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A member starts, or starts again, with everything up to `applied`.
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
        let (applied, index) = (seen.applied, entry.index);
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
        let (term, sequence) = (*term, *sequence);
        if term != entry.term || self.proposed.get(&(term, sequence)) != Some(command) {
            return Err(LogViolation::Foreign { index, term: entry.term });
        }
        // Those of one term are in the same order as their numbers.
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

/// Runs a random workload on a group's logs, and checks them against the contract of [`Log`].
///
/// `logs` are the logs of all members, none of which is started; for `pace` use the time that the group needs to commit
/// an entry. `seed` determines the workload. It takes some 500 times as long as `pace`, and then waits until all
/// members catch up.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use lessor::MemberId;
/// use lessor::driver::{LocalLog, TokioRuntime};
/// use lessor::testing::log_suite;
///
/// let logs = vec![(MemberId(1), LocalLog::new())];
/// let judge = log_suite(&TokioRuntime::new(), logs, Duration::from_micros(10), 1).await?;
/// assert!(judge.committed() > 100);
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// The first rule that is broken.
pub async fn log_suite<L: Log>(
    runtime: &impl Runtime,
    mut logs: Vec<(MemberId, L)>,
    pace: Duration,
    seed: u64,
) -> Result<LogChecker, LogViolation> {
    let mut judge = LogChecker::new();
    for (member, log) in &mut logs {
        let member = *member;
        judge.start(member, LogIndex::default());
        log.start(LogIndex::default()).map_err(|error| LogViolation::Ended { member, error })?;
    }
    let count = logs.len() as u64;
    for step in 0..STEPS {
        let draw = mix(seed, step);
        let position = usize::try_from(draw % count).unwrap_or_default();
        let (member, log) = &mut logs[position];
        ask(&mut judge, *member, log, draw / count % 100, step);
        watch(runtime, &mut judge, &mut logs, pace).await?;
    }
    // Liveness phase: a leader's proposals must reach every member.
    let before = judge.committed();
    for step in STEPS..STEPS + PATIENCE {
        let leads = |judge: &LogChecker, member| judge.leads(member).is_some();
        match logs.iter_mut().find(|(member, _)| leads(&judge, *member)) {
            Some((member, log)) => ask(&mut judge, *member, log, PROPOSES, step),
            None => logs[usize::try_from(step % count).unwrap_or_default()].1.campaign(),
        }
        watch(runtime, &mut judge, &mut logs, 10 * pace).await?;
        let mut ends = logs.iter().map(|(member, _)| judge.applied(*member));
        let first = ends.next();
        if judge.committed() > before && ends.all(|end| Some(end) == first) {
            return Ok(judge);
        }
    }
    let behind = logs.iter().map(|(member, _)| (judge.applied(*member), *member)).min();
    let (applied, member) = behind.unwrap_or((LogIndex::default(), MemberId(0)));
    Err(LogViolation::Stuck { member, applied })
}

/// Makes the log call that `what` selects.
fn ask(judge: &mut LogChecker, member: MemberId, log: &mut impl Log, what: u64, number: u64) {
    match what {
        0..PROPOSES => {
            judge.confirm(member, Confirmation(number));
            log.confirm(Confirmation(number));
        }
        PROPOSES..90 => {
            // A member that has just lost its leadership may not know that yet.
            let mut led = judge.leaders.iter().rev().filter(|(_, (leader, _))| *leader == member);
            let Some((&term, _)) = led.next() else { return };
            let command = Command::Checkpoint { checkpoints: Vec::new() };
            let proposal = Proposal { term, sequence: number, command };
            judge.propose(&proposal);
            log.propose(proposal);
        }
        90..95 => log.applied(judge.applied(member)),
        95..98 => log.campaign(),
        _ => log.resign(),
    }
}

/// Checks the events of all logs for `span`.
async fn watch<L: Log>(
    runtime: &impl Runtime,
    judge: &mut LogChecker,
    logs: &mut [(MemberId, L)],
    span: Duration,
) -> Result<(), LogViolation> {
    let end = runtime.now().saturating_add(span);
    let mut over = pin!(runtime.sleep_until(end));
    loop {
        let next = {
            let mut nexts: Vec<_> =
                logs.iter_mut().map(|(member, log)| (*member, Box::pin(log.next()))).collect();
            poll_fn(|cx| {
                for (member, next) in &mut nexts {
                    if let Poll::Ready(event) = next.as_mut().poll(cx) {
                        return Poll::Ready(Some((*member, event)));
                    }
                }
                over.as_mut().poll(cx).map(|()| None)
            })
            .await
        };
        let Some((member, event)) = next else { return Ok(()) };
        let event = event.map_err(|error| LogViolation::Ended { member, error })?;
        judge.handle_event(member, &event)?;
        // A log may wait for this before it acknowledges a snapshot.
        if let LogEvent::Installed(state) = &event
            && let Some((_, log)) = logs.iter_mut().find(|(other, _)| *other == member)
        {
            log.applied(state.applied);
        }
        if event == LogEvent::StateWanted
            && let Some((_, log)) = logs.iter_mut().find(|(other, _)| *other == member)
        {
            log.state(StateAt { applied: judge.applied(member), ..StateAt::default() });
        }
    }
}

const STEPS: u64 = 500;
/// The timeout of the liveness phase, in steps.
const PATIENCE: u64 = 200;
/// Samples from this value up propose; lower ones send a ReadIndex request.
const PROPOSES: u64 = 30;
