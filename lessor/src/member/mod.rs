//! The replication logic around a lessor, without I/O. etcd keeps this logic in its server, where many of its lease
//! bugs arose. etcd: `server/etcdserver/{server,v3_server}.go`.
//!
//! The one invariant: a response is released only after the changes it reports are durable, and waits for nothing else.
//! So a slow commit delays only the requests that depend on it.

use alloc::vec::Vec;
use core::time::Duration;

use self::apply_queue::ApplyQueue;
use self::leadership::Leadership;
use self::outbox::Outbox;
use self::proposals::{Proposals, Success};
use self::read_index::{Caller, ReadIndex};
use self::renewals::Renewals;
use crate::{
    Change, Command, Confirmation, Instant, Lessor, LogIndex, Proposal, Request, RequestError,
    Response, Role, SnapshotError, StateAt, Term, Ticket, Transaction, Ttl,
};

// First, because rustdoc lists methods in the order of their modules.
mod constructor;

mod apply;
mod apply_queue;
mod effects;
mod input;
mod leadership;
mod log_event;
mod observer;
mod outbox;
mod output;
mod proposals;
mod read_index;
#[cfg(feature = "recording")]
mod record;
mod renewals;
mod serve;
#[cfg(feature = "metrics")]
pub(crate) mod stats;

pub use self::input::MemberInput;
pub use self::log_event::LogEvent;
pub use self::observer::Observer;
pub use self::output::Output;

/// One member of a group that replicates a lessor through a log.
///
/// It does no I/O. The host feeds it [inputs](MemberInput): requests, committed entries, role changes, ReadIndex
/// responses and snapshots. After each, drain [`Self::poll_output`] and execute the [outputs](Output) in order. Call
/// [`Self::handle_persisted`] when a commit is durable, [`Self::handle_timeout`] at [`Self::poll_timeout`], and
/// [`Self::resume_apply`] while [`Self::is_applying`]. If a commit fails, drop the member and reopen the store. The log
/// must give Raft's guarantees, and commit a [`Proposal`] in its own term or never.
///
/// A host should use `Replica` (feature `std`), which wraps a member and checks its store and its log.
///
/// A clone is an independent copy, for experiments. Only one of the two may serve.
///
/// A single member, with a log that commits and confirms immediately and no store:
///
/// ```
/// use lessor::{
///     Config, Entry, Instant, LeaseId, LogIndex, Member, Output, Request, Response, Role, StateAt,
///     Term, Ticket, Ttl,
/// };
///
/// let mut member = Member::new(&Config::default(), &StateAt::default())?;
/// let now = Instant::ZERO;
/// let term = Term(1);
/// let mut index = LogIndex(0);
/// member.handle_role(now, Role::Leader { term, barrier: index });
///
/// let id = LeaseId::new(7).unwrap();
/// let ttl = Ttl::from_secs(10);
/// member.request(now, Ticket(1), Request::Grant { id: Some(id), ttl });
/// member.request(now, Ticket(2), Request::LeaseOf { item: "service/web".into() });
/// let mut answers = Vec::new();
/// while let Some(output) = member.poll_output() {
///     match output {
///         Output::Propose(proposal) => {
///             index = index.next();
///             member.handle_committed(now, vec![Entry { index, term, proposal: Some(proposal) }]);
///         }
///         Output::Confirm(confirmation) => {
///             member.handle_confirmed(now, confirmation, Some(index));
///         }
///         // Here a host makes the transaction durable first.
///         Output::Commit(transaction) => member.handle_persisted(now, transaction.applied),
///         Output::Answer { ticket, answer } => answers.push((ticket, answer)),
///         Output::Waits(_) | Output::Expired(_) | Output::Campaign | Output::Resign => {}
///     }
///     while member.is_applying() {
///         member.resume_apply(now);
///     }
/// }
/// answers.sort_unstable_by_key(|(ticket, _)| *ticket);
/// let granted = Response::Granted { id, ttl, index: LogIndex(1) };
/// assert_eq!(answers, [(Ticket(1), Ok(granted)), (Ticket(2), Ok(Response::LeaseOf(None)))]);
/// # Ok::<(), lessor::SnapshotError>(())
/// ```
#[derive(Clone, Debug)]
pub struct Member {
    lessor: Lessor,
    leadership: Leadership,
    proposals: Proposals,
    queue: ApplyQueue,
    read_index: ReadIndex,
    renewals: Renewals,
    outbox: Outbox,
    settings: Settings,
    /// The latest time that any input carried.
    now: Instant,
    /// The time of the last `handle_timeout`. Leases due by then have expired, so no renew counts as received earlier.
    last_timeout: Instant,
    subscriber_hold: SubscriberHold,
    /// Applied changes that are in no transaction yet.
    changes: Vec<Change>,
    #[cfg(feature = "metrics")]
    stats: stats::Stats,
    stopped: bool,
}

impl Member {
    /// Makes one of the calls below, given as data.
    ///
    /// # Errors
    ///
    /// The same errors as [`handle_installed`](Self::handle_installed).
    pub fn handle_input(&mut self, now: Instant, input: MemberInput) -> Result<(), SnapshotError> {
        match input {
            MemberInput::Request { ticket, request } => self.request(now, ticket, request),
            MemberInput::Committed(entries) => self.handle_committed(now, entries),
            MemberInput::Role(role) => self.handle_role(now, role),
            MemberInput::Confirmed { confirmation, committed } => {
                self.handle_confirmed(now, confirmation, committed);
            }
            MemberInput::Installed(state) => return self.handle_installed(now, &state),
            MemberInput::GoOn => self.resume_apply(now),
            MemberInput::Persisted(applied) => self.handle_persisted(now, applied),
            MemberInput::Forget(ticket) => self.forget(now, ticket),
            MemberInput::HoldExpired(hold) => self.hold_expired(now, hold),
            MemberInput::Timeout => self.handle_timeout(now),
            MemberInput::Stop => self.stop(now),
        }
        Ok(())
    }

    /// Takes a request. Its ticket is answered exactly once.
    ///
    /// A change is proposed to the log and answered when it is applied and durable. A renew or a read is answered when
    /// three things hold: the log has confirmed that this member still led after the request arrived, everything
    /// committed until then is applied, and everything that the response reports is durable.
    ///
    /// A renew that arrives before its lease expires is in time, however late it is handled. `now` is the instant at
    /// which the request arrived. It may be earlier than the `now` of other calls, if the host was busy. If it is
    /// earlier than the last [`handle_timeout`](Self::handle_timeout), the time of that call counts instead. A renew
    /// that arrives after its lease has expired waits for the revoke. Every other request is answered within
    /// [`Config::request_timeout`](crate::Config::request_timeout), if need be with [`RequestError::Unknown`].
    pub fn request(&mut self, now: Instant, ticket: Ticket, request: Request) {
        let received = now.max(self.last_timeout);
        let now = self.set_clock(now);
        let deadline = now.saturating_add(self.settings.request_timeout);
        self.accept(now, Caller { ticket, received, deadline }, request);
    }

    /// Notes that everything up to `applied` is durable here. This releases the responses that waited for it, and the
    /// next commit. Idempotent.
    pub fn handle_persisted(&mut self, now: Instant, applied: LogIndex) {
        self.set_clock(now);
        self.outbox.persisted(applied);
    }

    /// Cancels a request. It gets no response, but may still be applied. A no-op if it was already answered.
    pub fn forget(&mut self, now: Instant, ticket: Ticket) {
        let now = self.set_clock(now);
        self.outbox.forget(ticket);
        self.leadership.cancel(ticket);
        self.proposals.cancel(ticket);
        if let Some(read) = self.read_index.cancel(ticket) {
            self.abandon_renew(&read.request);
        }
        if let Some((id, _)) = self.renewals.remove(ticket) {
            self.lessor.forget_renew(now, ticket, id);
        }
    }

    /// Handles a change of this member's role in the group.
    ///
    /// A new leader promotes its lessor as soon as every entry of earlier terms is applied. A leader that becomes a
    /// follower demotes it immediately: open proposals are answered as unknown, renews and reads as not primary.
    ///
    /// If the log tells this member to lead a term that it has left, that is ignored. Proposals of
    /// that term may still be committed, and a checkpoint among them could shorten a later renew.
    pub fn handle_role(&mut self, now: Instant, role: Role) {
        let now = self.set_clock(now);
        if self.stopped {
            return;
        }
        match role {
            Role::Leader { term, .. } if !self.leadership.is_new(term) => {}
            Role::Leader { term, barrier } => {
                self.step_down(now);
                self.leadership.lead(term, barrier);
                self.promote_if_ready(now);
            }
            Role::Follower { leader } => {
                self.leadership.set_leader(leader);
                self.step_down(now);
            }
        }
    }

    /// Handles the response to an [`Output::Confirm`]: the commit index when a quorum confirmed that this member leads.
    /// `None` means that it no longer leads, and demotes it.
    pub fn handle_confirmed(
        &mut self,
        now: Instant,
        confirmation: Confirmation,
        committed: Option<LogIndex>,
    ) {
        let now = self.set_clock(now);
        if self.stopped || !self.read_index.is_open(confirmation) {
            return;
        }
        let Some(committed) = committed else { return self.step_down(now) };
        self.read_index.handle_confirmed(confirmation, committed);
        self.serve_ready(now);
        self.confirm_if_needed();
    }

    /// Pauses expired batches while a subscriber's buffer is full (`true`), or resumes them (`false`). After
    /// [`Config::subscriber_patience`](crate::Config::subscriber_patience) they resume regardless, and cannot be paused
    /// again until this is called with `false`.
    pub fn hold_expired(&mut self, now: Instant, hold: bool) {
        let now = self.set_clock(now);
        self.subscriber_hold = match (hold, self.subscriber_hold) {
            (false, _) => SubscriberHold::None,
            (true, SubscriberHold::None) => {
                SubscriberHold::Until(now.saturating_add(self.settings.subscriber_timeout))
            }
            (true, hold @ (SubscriberHold::Until(_) | SubscriberHold::TimedOut)) => hold,
        };
        self.lessor.hold_expired(now, self.subscriber_hold.until().is_some());
    }

    /// Handles everything that is due: expired batches, checkpoints, request timeouts.
    pub fn handle_timeout(&mut self, now: Instant) {
        let now = self.set_clock(now);
        self.last_timeout = now;
        self.outbox.handle_timeout(now);
        if self.stopped {
            return;
        }
        if self.subscriber_hold.until().is_some_and(|until| until <= now) {
            self.subscriber_hold = SubscriberHold::TimedOut;
            self.lessor.hold_expired(now, false);
        }
        while let Some((ticket, id)) = self.renewals.poll_timed_out(now) {
            self.lessor.forget_renew(now, ticket, id);
            self.fail(ticket, RequestError::Unknown);
        }
        for ticket in self.proposals.take_timed_out(now) {
            self.fail(ticket, RequestError::Unknown);
        }
        while let Some(read) = self.read_index.poll_timed_out(now) {
            self.abandon_renew(&read.request);
            self.fail(read.caller.ticket, RequestError::Unknown);
        }
        // This follows the request timeouts, because they may release a lease that was kept for a renew.
        self.lessor.handle_timeout(now);
        self.serve_ready(now);
        self.drain_local_effects(now);
        self.confirm_if_needed();
        while let Some(ticket) = self.leadership.poll_timed_out(now) {
            self.fail(ticket, RequestError::Unknown);
        }
    }

    /// Stops the member: steps down and answers all pending requests. Every later request is answered with
    /// [`RequestError::Stopped`]. Entries that it has not applied are left to its next start. Idempotent.
    pub fn stop(&mut self, now: Instant) {
        let now = self.set_clock(now);
        if !self.stopped {
            self.step_down(now);
            while let Some(ticket) = self.leadership.poll_timed_out(Instant::MAX) {
                self.fail(ticket, RequestError::Stopped);
            }
            self.queue.clear();
            self.changes.clear();
            self.outbox.fail_after(self.applied());
            self.stopped = true;
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); `None` if there is nothing to wait for.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let deadlines = [
            self.lessor.poll_timeout(),
            self.proposals.poll_timeout(),
            self.read_index.poll_timeout(),
            self.leadership.poll_timeout(),
            self.renewals.poll_timeout(),
            self.subscriber_hold.until(),
        ];
        let deadlines = deadlines.into_iter().flatten().filter(|_| !self.stopped);
        deadlines.chain(self.outbox.poll_timeout()).min().filter(|at| *at < Instant::MAX)
    }

    /// Returns the next output, which the host must execute. A response is held back until everything it reports is
    /// durable, and a commit until the previous one is durable.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outbox.poll()
    }

    /// Returns the next output without taking it, if it is a commit. Commits come after all other outputs, and grow
    /// until they are taken. So a host that serves queued requests first makes fewer commits.
    pub fn next_commit(&mut self) -> Option<&Transaction> {
        self.outbox.next_commit()
    }

    /// The outputs that the host has not taken yet, including those that are held back, in the order in which
    /// they were decided, and then the commits.
    pub fn outputs(&self) -> impl Iterator<Item = &Output> {
        self.outbox.iter()
    }

    /// Whether no request waits for the log. A renew that waits for the revoke of its lease does not count,
    /// because the revoke may never be committed.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.proposals.is_idle()
            && self.read_index.is_idle()
            && self.leadership.is_idle()
            && self.renewals.is_idle()
    }

    /// Whether this member was stopped.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// The lessor of this member.
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// Whether this member leads and has promoted its lessor.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.lessor.is_primary()
    }

    /// The term in which this member leads, whether its lessor is promoted yet or not.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.leadership.term()
    }

    /// The index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.queue.applied()
    }

    /// A snapshot for a lagging member, without the host's state. `None` while an entry is half applied.
    #[must_use]
    pub fn state(&self) -> Option<StateAt> {
        let snapshot = (!self.lessor.is_applying()).then(|| self.lessor.snapshot())?;
        Some(StateAt { applied: self.applied(), snapshot, host: Vec::new() })
    }

    /// Verifies the invariants of the member and [its lessor](Lessor::check), in time linear in their size.
    ///
    /// # Panics
    ///
    /// If an invariant is broken, which is a bug.
    pub fn check(&self) {
        self.lessor.check();
        let primary = self.is_primary();
        assert!(!primary || self.term().is_some(), "the member is primary without leading");
        self.proposals.check(primary);
        self.read_index.check(primary);
        self.renewals.check(primary, |id| self.lessor.lookup(id).is_some());
        if !self.stopped {
            self.queue.check();
            let partial = self.queue.partial().is_some();
            assert!(
                partial == self.lessor.is_applying(),
                "the apply queue and the lessor disagree"
            );
            assert!(partial || self.changes.is_empty(), "applied changes are in no transaction");
        }
    }

    /// Statistics of the last applied chunk.
    #[cfg(feature = "metrics")]
    pub(crate) fn stats(&mut self) -> &mut stats::Stats {
        &mut self.stats
    }

    /// How many renews wait inside the lessor.
    #[cfg(feature = "metrics")]
    pub(crate) fn renews_waiting(&self) -> usize {
        self.renewals.len()
    }

    /// Keeps the clock monotonic, so each queue is sorted by deadline and only its front needs checking.
    fn set_clock(&mut self, now: Instant) -> Instant {
        self.now = self.now.max(now.min(Instant::LAST));
        self.now
    }

    fn promote_if_ready(&mut self, now: Instant) {
        if !self.leadership.is_ready(self.applied()) || self.is_primary() {
            return;
        }
        self.lessor.promote(now, self.settings.extend);
        self.drain_local_effects(now);
        self.answer_role_changes(true);
    }

    /// Steps down, if this member leads.
    fn step_down(&mut self, now: Instant) {
        if !self.leadership.step_down() {
            return;
        }
        self.lessor.demote(now);
        self.drain_local_effects(now);
        self.renewals.handle_demoted();
        for ticket in self.proposals.take_all() {
            self.fail(ticket, RequestError::Unknown);
        }
        for read in self.read_index.take_all() {
            self.fail(read.caller.ticket, self.not_primary());
        }
        self.answer_role_changes(false);
    }

    fn change_role(&mut self, now: Instant, caller: Caller, promote: bool) {
        let Caller { ticket, deadline, .. } = caller;
        if promote && self.is_primary() {
            self.lessor.promote(now, self.settings.extend);
            self.drain_local_effects(now);
            // Promotion drops the expiry order; rebuild it for waiting listings.
            self.serve_ready(now);
            return self.done(ticket);
        }
        if !promote && self.term().is_none() {
            return self.done(ticket);
        }
        self.leadership.push_request(ticket, deadline, promote);
        self.outbox.push(if promote { Output::Campaign } else { Output::Resign });
    }

    fn answer_role_changes(&mut self, promoted: bool) {
        for ticket in self.leadership.take_fulfilled(promoted) {
            self.done(ticket);
        }
    }

    fn propose(&mut self, deadline: Instant, command: Command, caller: Option<(Ticket, Success)>) {
        let term = self.term().expect("only a primary proposes");
        let sequence = self.proposals.push(deadline, &command, caller);
        self.outbox.push(Output::Propose(Proposal { term, sequence, command }));
    }

    /// Starts a ReadIndex round if one is needed and none is in flight.
    fn confirm_if_needed(&mut self) {
        if let Some(confirmation) = self.read_index.poll_confirmation() {
            self.outbox.push(Output::Confirm(confirmation));
        }
    }

    fn done(&mut self, ticket: Ticket) {
        self.outbox.answer_now(ticket, Ok(Response::Done));
    }

    fn fail(&mut self, ticket: Ticket, error: RequestError) {
        self.outbox.answer_now(ticket, Err(error));
    }

    fn not_primary(&self) -> RequestError {
        RequestError::NotPrimary { leader: self.leadership.leader() }
    }
}

/// The part of [`Config`](crate::Config) that the lessor does not hold.
#[derive(Clone, Debug)]
struct Settings {
    min_ttl: Ttl,
    extend: Duration,
    request_timeout: Duration,
    subscriber_timeout: Duration,
    chunk_size: u32,
    id_salt: u64,
    /// [`ID_BITS`](crate::lessor::ID_BITS), unless the member is from a recording with wider IDs.
    id_bits: u32,
}

/// Whether expired batches wait for a subscriber.
#[derive(Clone, Copy, Debug)]
enum SubscriberHold {
    None,
    Until(Instant),
    /// The subscriber timeout has elapsed.
    TimedOut,
}

impl SubscriberHold {
    fn until(self) -> Option<Instant> {
        match self {
            Self::Until(until) => Some(until),
            Self::None | Self::TimedOut => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_util::panic_message;
    use crate::{Config, Entry, LeaseId};

    #[test]
    fn check_finds_parts_that_disagree() {
        const ID: LeaseId = LeaseId::new(7).unwrap();
        const CALLER: Caller =
            Caller { ticket: Ticket(1), received: Instant::ZERO, deadline: Instant::ZERO };
        type Corrupt = fn(&mut Member);
        let cases: [(&str, Corrupt); 5] = [
            ("primary without leading", |member| _ = member.leadership.step_down()),
            ("no confirmation in flight", |member| {
                member.read_index.push(CALLER, Request::Renew { id: ID });
            }),
            ("unknown lease 7", |member| member.renewals.insert(Ticket(1), ID, Instant::ZERO)),
            ("pending without a primary", |member| {
                member.propose(Instant::MAX, Command::Revoke { id: ID }, None);
                member.lessor.demote(Instant::ZERO);
            }),
            ("has a gap", |member| {
                member.queue.push(Entry { index: LogIndex(1), term: Term(1), proposal: None });
                member.queue.pop();
            }),
        ];
        for (expected, corrupt) in cases {
            let mut member = Member::new(&Config::default(), &StateAt::default()).unwrap();
            member.handle_role(Instant::ZERO, Role::Leader { term: Term(1), barrier: LogIndex(0) });
            member.check();
            corrupt(&mut member);
            let message = panic_message(|| member.check());
            assert!(message.contains(expected), "{expected}: {message}");
        }
    }
}
