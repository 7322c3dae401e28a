//! The interface to a consensus library, and a single-member log.

use std::collections::VecDeque;
use std::error::Error;
use std::future::Future;
use std::time::Duration;

use crate::{Confirmation, Entry, LogEvent, LogIndex, Proposal, Role, StateAt, Term};

/// A replicated log, as one member sees it.
///
/// A consensus library implements it, and must guarantee:
/// - every member gets the same entries in the same order, without gaps;
/// - a proposal is committed in its own term or never, and at most once;
/// - the proposals of one term are committed in the order in which they were made; any may be lost;
/// - at most one member leads in a term, and it is told the last index of earlier terms;
/// - a member that stops leading, or restarts, leads again only in a later term.
///
/// `docs/reference/contracts.md` lists all rules, and what breaks without each. The driver [checks](crate::LogContract)
/// the rules that it can observe, and [`group_suite`](crate::testing::group_suite) tests the others. For a library with
/// tasks of its own, use a [`Bridge`](super::Bridge) instead of implementing this trait.
pub trait Log: Send + 'static {
    /// Starts the log, which must deliver the entries after `applied`. Called once, before any other call.
    ///
    /// # Errors
    ///
    /// Why the log cannot start. Opening the engine then fails.
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError>;

    /// Takes a proposal. Must not block. If it is committed, it appears among the committed entries.
    fn propose(&mut self, proposal: Proposal);

    /// Starts a ReadIndex round: a quorum must confirm this member's leadership after this call. The response is a
    /// [`LogEvent::Confirmed`].
    fn confirm(&mut self, confirmation: Confirmation);

    /// Notes that everything up to `applied` is durable here, so the log need not keep those entries for this member.
    /// With `RedbBackend::synced_by_host` they become durable only with the log's next transaction, which may be the
    /// one that compacts them.
    fn applied(&mut self, applied: LogIndex);

    /// Notes that everything up to `applied` is applied, but [only in memory](crate::backend::Backend::defer). The log
    /// must keep it until [`applied`](Self::applied) follows. By default this does nothing.
    fn deferred(&mut self, applied: LogIndex) {
        let _ = applied;
    }

    /// Tries to make this member the leader.
    fn campaign(&mut self);

    /// Makes this member step down. The driver also calls it if a ReadIndex round has failed and no new role follows
    /// within a second, because the member never returns to that term.
    fn resign(&mut self);

    /// Receives the snapshot that the log asked for with [`LogEvent::StateWanted`]. By default this does nothing.
    ///
    /// The snapshot includes every index that [`applied`](Self::applied) or [`deferred`](Self::deferred) reported
    /// before that event. It may lack entries that were delivered, so label it with its own `applied` index, and keep
    /// the entries after that. One call may answer several events.
    fn state(&mut self, state: StateAt) {
        let _ = state;
    }

    /// Returns the next event. It must be cancel-safe: dropping the future must lose no event.
    ///
    /// # Errors
    ///
    /// Why the log has ended. The engine ends with it.
    fn next(&mut self) -> impl Future<Output = Result<LogEvent, LogError>> + Send;

    /// Waits until the log has finished all its writes, when the engine shuts down. This is the last call, and is
    /// skipped if the engine is aborted. By default there is nothing to wait for.
    fn close(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Tells the log how long [the wait after a recovery](crate::Config::lock_ttl) is, before [`start`](Self::start).
    /// Returns whether the log is about to hold back its first election that long, in place of the driver.
    #[doc(hidden)]
    fn set_recovery_wait(&mut self, applied: LogIndex, wait: Duration) -> bool {
        let _ = (applied, wait);
        false
    }

    /// Whether the log stores nothing, so that an older copy of the store would repeat its indexes and terms.
    #[doc(hidden)]
    fn is_volatile(&self) -> bool {
        false
    }
}

/// Why a log has ended: one sentence that says what is wrong and what to do.
pub type LogError = Box<dyn Error + Send + Sync>;

/// A single-member log. It leads from the start, and commits and confirms immediately.
///
/// It stores nothing: an entry is safe when the backend has committed it. Its first term is one
/// above the last applied index, and the term of an entry is never above its index. So if anything
/// was committed before, the term after a restart is new.
///
/// An older copy of the store would repeat indexes and lease IDs. So on a runtime with [a real
/// clock](super::Runtime::unix_micros), each start raises the index to at least the microseconds since 1970, and draws
/// the [salt](crate::Config::id_salt) and the [hash key](crate::Config::hash_key) unless they are set.
#[derive(Debug, Default)]
pub struct LocalLog {
    index: LogIndex,
    term: Term,
    leads: bool,
    entries: Vec<Entry>,
    events: VecDeque<LogEvent>,
}

impl LocalLog {
    /// Creates a log that is not started.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    fn lead(&mut self) {
        self.leads = true;
        self.term = Term(self.term.0 + 1);
        let term = self.term;
        let barrier = self.index;
        self.events.push_back(LogEvent::Role(Role::Leader { term, barrier }));
    }

    fn append(&mut self, proposal: Option<Proposal>) {
        self.index = self.index.next();
        let index = self.index;
        let term = self.term;
        self.entries.push(Entry { index, term, proposal });
    }

    /// Queues the pending entries after the existing events.
    fn flush(&mut self) {
        if !self.entries.is_empty() {
            self.events.push_back(LogEvent::Committed(std::mem::take(&mut self.entries)));
        }
    }
}

impl Log for LocalLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        self.index = applied;
        self.term = Term(applied.0);
        self.lead();
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        if self.leads && proposal.term == self.term {
            self.append(Some(proposal));
        }
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        self.flush();
        let committed = self.leads.then_some(self.index);
        self.events.push_back(LogEvent::Confirmed { confirmation, committed });
    }

    fn applied(&mut self, _: LogIndex) {}

    fn campaign(&mut self) {
        if !self.leads {
            // Otherwise the term could exceed the index, from which a restart derives a new term.
            self.append(None);
            self.flush();
            self.lead();
        }
    }

    fn resign(&mut self) {
        if self.leads {
            self.flush();
            self.leads = false;
            self.events.push_back(LogEvent::Role(Role::Follower { leader: None }));
        }
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        self.flush();
        match self.events.pop_front() {
            Some(event) => Ok(event),
            None => std::future::pending().await,
        }
    }

    fn is_volatile(&self) -> bool {
        true
    }
}
