//! A member with the checks and the timer that every host needs.

use std::fmt;

use crate::backend::Stored;
use crate::{
    Config, ConfigError, ContractViolation, Digest, Instant, LogContract, Member, MemberInput,
    Observer, Output, SnapshotError, StateAt, Transaction,
};

/// A [`Member`] for an event loop of your own. The driver runs on one too.
///
/// It does no I/O. It checks the store at the start and [the log](LogContract) at each input, and has a single timer.
/// In each turn of its loop, the host
///
/// 1. passes everything that has arrived to [`handle_input`](Self::handle_input),
/// 2. calls [`handle_timeout`](Self::handle_timeout),
/// 3. executes what [`poll_output`](Self::poll_output) returns, and logs any [warning](Self::poll_warning),
/// 4. waits for input, but no longer than until [`poll_timeout`](Self::poll_timeout).
///
/// The loop must not wait for a disk, or a slow fsync holds up every renew. So run each commit on another thread, and
/// pass [`Persisted`](MemberInput::Persisted) when it is done. `docs/use/own-host.md` is the guide. This host has one
/// member, whose log and store are in memory:
///
/// ```
/// use lessor::backend::{Backend, MemoryBackend};
/// use lessor::{
///     Config, Entry, Instant, LogIndex, MemberInput, Output, Replica, Request, Role, Term, Ticket, Ttl,
/// };
///
/// let mut store = MemoryBackend::new();
/// let id_salt = 0x5eed; // A real host draws a random one.
/// let mut replica = Replica::open(&Config::default(), store.load()?, id_salt)?;
/// let term = Term(1);
/// let mut index = LogIndex(0);
/// let request = Request::Grant { id: None, ttl: Ttl::from_secs(10) };
/// replica.handle_input(Instant::ZERO, MemberInput::Role(Role::Leader { term, barrier: index }))?;
/// replica.handle_input(Instant::ZERO, MemberInput::Request { ticket: Ticket(1), request })?;
///
/// let mut now = Instant::ZERO;
/// let mut expired = 0;
/// loop {
///     replica.handle_timeout(now);
///     while let Some(output) = replica.poll_output() {
///         let input = match output {
///             Output::Propose(proposal) => {
///                 index = index.next();
///                 MemberInput::Committed(vec![Entry { index, term, proposal: Some(proposal) }])
///             }
///             Output::Confirm(confirmation) => MemberInput::Confirmed { confirmation, committed: Some(index) },
///             Output::Commit(transaction) => {
///                 let applied = transaction.applied;
///                 store.commit(transaction)?; // Only a store in memory may commit inside the loop.
///                 MemberInput::Persisted(applied)
///             }
///             Output::Expired(batch) => {
///                 expired += batch.leases.len();
///                 continue;
///             }
///             Output::Answer { .. } | Output::Waits(_) | Output::Campaign | Output::Resign => continue,
///         };
///         replica.handle_input(now, input)?;
///     }
///     // A real host sleeps here.
///     let Some(deadline) = replica.poll_timeout() else { break };
///     now = now.max(deadline);
/// }
/// assert_eq!(expired, 1);
/// assert!(store.load()?.snapshot.leases.is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Replica {
    config: Config,
    member: Member,
    contract: LogContract,
    observer: Option<Box<dyn Observer>>,
    /// Whether the next output asks the log to end a term that the member has left.
    must_resign: bool,
    ignored_resignation: Option<ContractViolation>,
    failure: Option<ReplicaError>,
}

/// Why a [`Replica`] cannot start, or has ended.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplicaError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The stored state, or a snapshot from the log, is inconsistent.
    #[error("the lease state is inconsistent: {0}; restore the store from a backup")]
    State(#[from] SnapshotError),
    /// The stored state does not match the stored digest.
    #[error(
        "lease state digest mismatch: computed {found}, stored {stored}; restore the store from a backup"
    )]
    Digest {
        /// The stored digest.
        stored: Digest,
        /// The digest of the state.
        found: Digest,
    },
    /// The store [announces a recovery](crate::backend::announce_recovery), whose wait is not over.
    #[error(
        "the store announces a recovery; call `lessor::backend::await_recovery` before you load it"
    )]
    Announced,
    /// The log has broken a rule, and going on would give a wrong response.
    #[error(transparent)]
    Log(#[from] ContractViolation),
}

impl Replica {
    /// Starts a follower on what its store has [loaded](crate::backend::Backend::load). The log must then deliver the
    /// entries after [`Stored::applied`].
    ///
    /// Draw `id_salt` at random for each start; it replaces the salts of `config` and `stored`. With a constant, a
    /// recreated group issues the same lease IDs again, and an old client renews another's lease.
    ///
    /// # Errors
    ///
    /// The settings are invalid, or the stored state is inconsistent or differs from its digest, or
    /// [`await_recovery`](crate::backend::await_recovery) must come first.
    pub fn open(config: &Config, stored: Stored, id_salt: u64) -> Result<Self, ReplicaError> {
        config.check()?;
        if stored.snapshot.is_announced() {
            return Err(ReplicaError::Announced);
        }
        let config = config.clone().with_id_salt(id_salt);
        let digest = stored.digest;
        let member = Member::new(&config, &StateAt::from(stored))?;
        let found = member.lessor().digest();
        if found != digest {
            return Err(ReplicaError::Digest { stored: digest, found });
        }
        Ok(Self {
            config,
            contract: LogContract::new(member.applied()),
            member,
            observer: None,
            must_resign: false,
            ignored_resignation: None,
            failure: None,
        })
    }

    /// Shows every input and output of the member to `observer`, such as the simulator's tap. Call this before the
    /// first input.
    pub fn observe(&mut self, now: Instant, mut observer: impl Observer + 'static) {
        observer.opened(now, &self.config, &self.member);
        self.observer = Some(Box::new(observer));
    }

    /// Checks an input, and passes it to the member. For a request, `now` is the time at which it arrived.
    ///
    /// # Errors
    ///
    /// The input breaks a rule of the log, or is an inconsistent snapshot. The replica has then ended: it has no more
    /// outputs, and returns the same error for each input. Stop its log too, so that another member can lead.
    pub fn handle_input(&mut self, now: Instant, input: MemberInput) -> Result<(), ReplicaError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        if matches!(input, MemberInput::Timeout) {
            self.handle_timeout(now);
            return Ok(());
        }
        self.step(now, input).inspect_err(|error| self.failure = Some(error.clone()))
    }

    /// Does what is due, and applies the next chunk of committed entries. An early call does no harm.
    ///
    /// Pass the requests that have arrived first, or a timely renew may find its lease expired.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.failure.is_some() {
            return;
        }
        if self.deadline().is_some_and(|deadline| deadline <= now) {
            self.handle_deadline(now);
        }
        if self.member.is_applying() {
            self.step(now, MemberInput::GoOn).expect("only the log's inputs fail");
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout). It is in the past while entries are left to apply.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let timeout = if self.member.is_applying() { Some(Instant::ZERO) } else { self.deadline() };
        timeout.filter(|_| self.failure.is_none())
    }

    /// Returns the next output, which the host must execute.
    pub fn poll_output(&mut self) -> Option<Output> {
        let output = self.take_output();
        if let Some(observer) = self.observer.as_mut().filter(|_| output.is_none()) {
            observer.idle();
        }
        output
    }

    /// Returns the next output without taking it, if it is a commit; see [`Member::next_commit`].
    pub fn next_commit(&mut self) -> Option<&Transaction> {
        self.member.next_commit().filter(|_| !self.must_resign && self.failure.is_none())
    }

    /// Takes a violation of the log's rules that the replica survives. The host should log it.
    pub fn poll_warning(&mut self) -> Option<ContractViolation> {
        self.contract.poll_warning().or_else(|| self.ignored_resignation.take())
    }

    /// The member, for its role, its applied index and its leases.
    #[must_use]
    pub fn member(&self) -> &Member {
        &self.member
    }

    /// As `poll_output`, for the driver, which tells the observer itself when it is idle.
    pub(crate) fn take_output(&mut self) -> Option<Output> {
        if self.failure.is_some() {
            return None;
        }
        // An observer does not see this output, because a replay of the member's inputs would not produce it.
        if std::mem::take(&mut self.must_resign) {
            return Some(Output::Resign);
        }
        let output = self.member.poll_output()?;
        if let Some(observer) = &mut self.observer {
            observer.output(&output);
        }
        if let Output::Propose(proposal) = &output {
            self.contract.handle_proposal(proposal);
        }
        Some(output)
    }

    /// The timeout without the entries that are left to apply, which the driver schedules after all else.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        [self.member.poll_timeout(), self.contract.poll_timeout()].into_iter().flatten().min()
    }

    pub(crate) fn handle_deadline(&mut self, now: Instant) {
        self.step(now, MemberInput::Timeout).expect("only the log's inputs fail");
        if let Some(outcome) = self.contract.poll_resign(now) {
            self.must_resign = true;
            self.ignored_resignation = outcome.err();
        }
    }

    #[cfg(feature = "tokio")]
    pub(crate) fn observer(&mut self) -> &mut Option<Box<dyn Observer>> {
        &mut self.observer
    }

    #[cfg(feature = "metrics")]
    pub(crate) fn stats(&mut self) -> &mut crate::member::stats::Stats {
        self.member.stats()
    }

    fn step(&mut self, now: Instant, input: MemberInput) -> Result<(), ReplicaError> {
        self.contract.check_input(&input)?;
        if let Some(observer) = &mut self.observer {
            observer.before(now, &input);
        }
        self.member.handle_input(now, input)?;
        if let Some(observer) = &mut self.observer {
            observer.after(now, &self.member);
        }
        self.contract.handle_member(now, &self.member);
        Ok(())
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica")
            .field("member", &self.member)
            .field("failure", &self.failure)
            .finish_non_exhaustive()
    }
}
