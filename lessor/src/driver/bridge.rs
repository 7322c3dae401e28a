//! A [`Log`] for a consensus library that has tasks of its own.

use std::collections::VecDeque;

use tokio::sync::{mpsc, oneshot};

use super::log::{Log, LogError};
use crate::{Confirmation, Entry, LogEvent, LogIndex, MemberId, Proposal, Role, StateAt, Term};

/// Reports what a consensus library does to its [`BridgeLog`]. It is cheap to clone, and no method blocks.
///
/// The bridge puts roles, entries and ReadIndex responses in a consistent order, although they come from several tasks.
/// It announces a leader once the first entry of its term is committed, so the library must append one when it is
/// elected, as Raft does.
///
/// **Stop the library when the channel of calls closes**, which means that the engine has ended. If its member kept
/// leading, no other member could become the primary.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use lessor::backend::MemoryBackend;
/// use lessor::driver::{Bridge, Driver, LogCall, TokioRuntime};
/// use lessor::{Config, Entry, LogIndex, Term, Ttl};
///
/// let (log, bridge, mut calls) = Bridge::open();
/// // A library for a group of one.
/// tokio::spawn(async move {
///     let term = Term(1);
///     let mut index = LogIndex(1);
///     bridge.leads(term);
///     bridge.commit(Entry { index, term, proposal: None });
///     while let Some(call) = calls.recv().await {
///         if let LogCall::Propose(proposal) = call {
///             index = index.next();
///             bridge.commit(Entry { index, term, proposal: Some(proposal) });
///         } else if let LogCall::Confirm(confirmation) = call {
///             bridge.confirm(confirmation, Some((term, index)));
///         }
///     }
///     // The engine has ended. A real library is shut down here.
/// });
/// let backend = MemoryBackend::new();
/// let (leases, driver) = Driver::open(&Config::default(), TokioRuntime::new(), backend, log).await?;
/// tokio::spawn(driver.run());
/// leases.promote().await?;
/// let lease = leases.grant(None, Ttl::from_secs(10)).await?;
/// assert_eq!(leases.renew(lease.id).await?, lease.ttl);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Bridge(mpsc::UnboundedSender<Report>);

/// What the engine asks of the library. The channel closes when the engine ends.
#[derive(Debug)]
#[non_exhaustive]
pub enum LogCall {
    /// Append this proposal before any later one, if this member still leads the proposal's `term`. Otherwise drop it.
    Propose(Proposal),
    /// Start a ReadIndex round, and pass its result to [`Bridge::confirm`].
    Confirm(Confirmation),
    /// Start an election.
    Campaign,
    /// End this member's term, for example by a transfer of leadership.
    Resign,
}

/// The engine's end of a [`Bridge`]. This log fails once all clones of the bridge are dropped.
#[derive(Debug)]
pub struct BridgeLog {
    calls: mpsc::UnboundedSender<LogCall>,
    reports: mpsc::UnboundedReceiver<Report>,
    events: VecDeque<LogEvent>,
    delivered: LogIndex,
    applied: LogIndex,
    /// The latest term with an entry, and the last index before it.
    tail: (Term, LogIndex),
    /// The term that this member leads according to the library.
    elected: Option<Term>,
    /// The last role that the engine was told.
    role: Role,
    /// The pending snapshot requests. Each waits for a snapshot that includes its index.
    waiters: Vec<(LogIndex, oneshot::Sender<StateAt>)>,
}

#[derive(Debug)]
enum Report {
    Entry(Entry),
    Snapshot(Term, StateAt),
    Leads(Term),
    Follows(Option<MemberId>),
    Confirmed(Confirmation, Option<(Term, LogIndex)>),
    StateWanted(LogIndex, oneshot::Sender<StateAt>),
    Failed(LogError),
}

impl Bridge {
    /// Returns the log for the driver, and the two ends for the library.
    #[must_use]
    pub fn open() -> (BridgeLog, Self, mpsc::UnboundedReceiver<LogCall>) {
        let (calls, receiver) = mpsc::unbounded_channel();
        let (sender, reports) = mpsc::unbounded_channel();
        let log = BridgeLog {
            calls,
            reports,
            events: VecDeque::new(),
            delivered: LogIndex(0),
            applied: LogIndex(0),
            tail: (Term(0), LogIndex(0)),
            elected: None,
            role: Role::Follower { leader: None },
            waiters: Vec::new(),
        };
        (log, Self(sender), receiver)
    }

    /// Delivers the next committed entry. Report every entry, including the library's own, which have no proposal.
    /// After a restart, begin with the library's last [snapshot](Self::install), or with its first entry. Entries that
    /// the engine already has are skipped.
    pub fn commit(&self, entry: Entry) {
        self.send(Report::Entry(entry));
    }

    /// Delivers a snapshot whose last entry is of `term`. The library must have stored it.
    pub fn install(&self, term: Term, state: StateAt) {
        self.send(Report::Snapshot(term, state));
    }

    /// Reports that this member has won the election of `term`. Repeated reports are ignored.
    pub fn leads(&self, term: Term) {
        self.send(Report::Leads(term));
    }

    /// Reports that this member does not lead, and names the leader if it is known. Repeated reports are ignored.
    pub fn follows(&self, leader: Option<MemberId>) {
        self.send(Report::Follows(leader));
    }

    /// Reports the result of a ReadIndex round: the term in which a quorum confirmed this member as the leader and the
    /// read index, or `None` if the round failed.
    pub fn confirm(&self, confirmation: Confirmation, confirmed: Option<(Term, LogIndex)>) {
        self.send(Report::Confirmed(confirmation, confirmed));
    }

    /// Ends the engine with this error.
    pub fn fail(&self, error: impl Into<LogError>) {
        self.send(Report::Failed(error.into()));
    }

    /// Returns a snapshot that includes entry `index`, or `None` if the engine ends first. The snapshot may be newer
    /// than `index` if later entries were delivered, whether to this process or before a restart.
    pub async fn state(&self, index: LogIndex) -> Option<StateAt> {
        let (sender, state) = oneshot::channel();
        self.send(Report::StateWanted(index, sender));
        state.await.ok()
    }

    fn send(&self, report: Report) {
        // If the engine has ended, the library learns that from the closed channel of calls.
        let _ = self.0.send(report);
    }
}

impl BridgeLog {
    fn handle_report(&mut self, report: Report) -> Result<(), LogError> {
        match report {
            Report::Entry(entry) => {
                self.handle_term(entry.term, LogIndex(entry.index.0.saturating_sub(1)));
                if entry.index > self.delivered {
                    self.delivered = entry.index;
                    match self.events.back_mut() {
                        Some(LogEvent::Committed(entries)) => entries.push(entry),
                        _ => self.events.push_back(LogEvent::Committed(vec![entry])),
                    }
                }
            }
            Report::Snapshot(term, state) => {
                // A member can lead the term of a snapshot only by resuming that term. The barrier 0 makes the engine
                // reject such a leader.
                self.handle_term(term, LogIndex(0));
                if state.applied > self.delivered {
                    self.delivered = state.applied;
                    self.events.push_back(LogEvent::Installed(state));
                }
            }
            Report::Leads(term) => {
                self.elected = Some(term);
                self.update_role();
            }
            Report::Follows(leader) => {
                self.elected = None;
                self.set_role(Role::Follower { leader });
            }
            Report::Confirmed(confirmation, confirmed) => {
                let leads = |of| matches!(self.role, Role::Leader { term, .. } if term == of);
                let committed = confirmed.filter(|(term, _)| leads(*term)).map(|(_, index)| index);
                self.events.push_back(LogEvent::Confirmed { confirmation, committed });
            }
            Report::StateWanted(index, sender) => {
                self.waiters.push((index, sender));
                if index <= self.applied {
                    self.events.push_back(LogEvent::StateWanted);
                }
            }
            Report::Failed(error) => return Err(error),
        }
        Ok(())
    }

    fn handle_term(&mut self, term: Term, before: LogIndex) {
        if term > self.tail.0 {
            self.tail = (term, before);
            self.update_role();
        }
    }

    fn update_role(&mut self) {
        let (term, barrier) = self.tail;
        if self.elected == Some(term) {
            self.set_role(Role::Leader { term, barrier });
        } else if matches!(self.role, Role::Leader { .. }) {
            self.set_role(Role::Follower { leader: None });
        }
    }

    fn set_role(&mut self, role: Role) {
        if std::mem::replace(&mut self.role, role) != role {
            self.events.push_back(LogEvent::Role(role));
        }
    }

    fn call(&self, call: LogCall) {
        // If the library has ended, `next` returns an error.
        let _ = self.calls.send(call);
    }
}

impl Log for BridgeLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        self.delivered = applied;
        self.applied = applied;
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        self.call(LogCall::Propose(proposal));
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        self.call(LogCall::Confirm(confirmation));
    }

    fn applied(&mut self, applied: LogIndex) {
        self.deferred(applied);
    }

    fn deferred(&mut self, applied: LogIndex) {
        let before = self.applied;
        self.applied = before.max(applied);
        if self.waiters.iter().any(|(index, _)| before < *index && *index <= applied) {
            self.events.push_back(LogEvent::StateWanted);
        }
    }

    fn campaign(&mut self) {
        self.call(LogCall::Campaign);
    }

    fn resign(&mut self) {
        self.call(LogCall::Resign);
    }

    fn state(&mut self, state: StateAt) {
        for (_, sender) in self.waiters.extract_if(.., |(index, _)| *index <= state.applied) {
            // The caller may have cancelled.
            let _ = sender.send(state.clone());
        }
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        loop {
            while let Ok(report) = self.reports.try_recv() {
                self.handle_report(report)?;
            }
            if let Some(event) = self.events.pop_front() {
                return Ok(event);
            }
            let report = self.reports.recv().await.ok_or("the consensus library has ended")?;
            self.handle_report(report)?;
        }
    }
}
