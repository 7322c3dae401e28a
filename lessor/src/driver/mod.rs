//! The only async code. It waits, feeds the [`Member`], carries out the outputs in order, and decides
//! nothing.
//!
//! ```text
//!   Handle ──requests──▶ ┌────────┐ ──commit──▶ Backend (blocking, one at a time)
//!   Log ─────events────▶ │ Member │ ──propose─▶ Log
//!   Runtime ──time─────▶ └────────┘ ──answer──▶ Handle
//! ```
//!
//! While a commit is on its way to the disk, everything else goes on. The member knows which
//! answers must wait for the commit, and changes that arrive meanwhile share the next one.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use tokio::sync::{Semaphore, mpsc};
use tokio::task::yield_now;
use tracing::{debug, error, info};

use crate::backend::{Backend, BackendError, DeletionRetry, Undeleted};
use crate::{
    Config, ConfigError, Digest, ExpiredBatch, Instant, LeaseId, LogIndex, Member, MemberInput,
    Output, RequestError, Response, SnapshotError, StateAt, Ticket, Transaction,
};

#[cfg(feature = "recording")]
mod flight_recorder;
mod handle;
mod keep_alive;
mod log;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "redb")]
mod open;
mod request_size;
mod runtime;
mod snapshot;
mod suspend;

#[cfg(feature = "recording")]
pub use self::flight_recorder::{FlightRecorder, RecordingFiles};
use self::handle::{Call, Caller, Clock, End};
pub use self::handle::{
    CallError, Expired, Forward, Forwarded, Granted, Handle, Missed, Replied, WeakHandle,
};
pub use self::keep_alive::KeepAlive;
pub use self::log::{LocalLog, Log, LogError, LogEvent};
#[cfg(feature = "redb")]
pub use self::open::{open, open_observed, open_store};
pub use self::request_size::RequestTooLarge;
pub use self::runtime::{Runtime, TokioRuntime};
use self::snapshot::SnapshotRequest;

/// Runs one [`Member`] on a runtime, a backend and a log.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use lessor::Config;
/// use lessor::backend::MemoryBackend;
/// use lessor::driver::{Driver, LocalLog, TokioRuntime};
///
/// let (backend, log) = (MemoryBackend::new(), LocalLog::new());
/// let (handle, driver) =
///     Driver::open(&Config::default(), TokioRuntime::new(), backend, log).await?;
/// tokio::spawn(driver.run());
/// let lease = handle.grant(None, lessor::Ttl::from_secs(10)).await?;
/// assert_eq!(handle.renew(lease.id).await?, lease.ttl);
/// # Ok(()) }
/// ```
pub struct Driver<R, B, L> {
    runtime: Arc<R>,
    config: Config,
    /// Away while it commits.
    backend: Option<B>,
    log: L,
    member: Member,
    observer: Option<Box<dyn Observer>>,
    /// The time of this turn, once it was read.
    now: Option<Instant>,
    calls: mpsc::UnboundedReceiver<Call>,
    permits: Arc<Semaphore>,
    /// How many permits are to be given back, together.
    free: usize,
    callers: BTreeMap<Ticket, Caller>,
    expired: Vec<ExpiredQueue>,
    working: Option<Working<B>>,
    /// What has gathered for a commit is to be committed in this turn.
    commits: bool,
    retry: DeletionRetry,
    /// It is time to try again to delete what is undeleted.
    delete_again: bool,
    snapshot: SnapshotRequest,
    /// What the host has replied to the commands that have just become durable.
    replies: BTreeMap<LogIndex, Vec<u8>>,
    /// Changes were requested or done in this turn, so more may come.
    gathers: bool,
    /// The leases of which it was told that their items could not be deleted.
    undeleted: Vec<LeaseId>,
    /// Somebody has asked to stop: no request is served any more that comes now.
    stopping: bool,
    /// It is to end without waiting for anything.
    aborted: Arc<AtomicBool>,
    end: End,
    #[cfg(feature = "metrics")]
    metrics: metrics::Metrics,
}

/// Sees every input and output of a member, for instance to record them.
pub trait Observer: Send {
    /// Called once, before all others, when an engine was opened with these settings. By default
    /// this does nothing.
    fn opened(&mut self, now: Instant, config: &Config, member: &Member) {
        let _ = (now, config, member);
    }

    /// Called before an input is handled.
    fn before(&mut self, now: Instant, input: &MemberInput);

    /// Called after an input was handled, before its outputs are taken.
    fn after(&mut self, now: Instant, member: &Member);

    /// Called before an output is carried out. It comes of the input before it, so it has no time of its own.
    fn output(&mut self, output: &Output);

    /// Called when all inputs are handled, before the engine looks for more. By default this does nothing.
    fn idle(&mut self) {}

    /// Called when there are no more, and the engine waits. When `waker` is woken, this is called again. By
    /// default this does nothing.
    fn waits(&mut self, waker: &Waker) {
        let _ = waker;
    }
}

/// Why a driver could not start, or has ended.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// No engine can work with the settings. Nothing was opened.
    #[error("the lease engine cannot be opened: {0}")]
    Config(#[from] ConfigError),
    /// The backend failed. Changes that were not durable yet may or may not be stored, and were not
    /// acknowledged.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The stored state, or a state that the log delivered, contradicts itself.
    #[error("the lease state is inconsistent: {0}; restore the store from a copy")]
    State(#[from] SnapshotError),
    /// The stored state is consistent, but does not match the stored digest.
    #[error(
        "the lease state has the digest {found}, but {stored} was stored with it; restore the store from a copy"
    )]
    Digest {
        /// The stored digest.
        stored: Digest,
        /// The digest of the state.
        found: Digest,
    },
    /// The log cannot start, or it has ended.
    #[error("the log of the lease engine is out of service: {0}")]
    Log(LogError),
    /// The engine was ended by [`Handle::abort`], or its task is gone: it was aborted, it panicked, or its
    /// runtime was shut down. A commit under way may still reach the store. Until then the store stays
    /// locked.
    #[error("the lease engine was aborted, or its task is gone; open it again")]
    Aborted,
}

impl<R: Runtime, B: Backend, L: Log> Driver<R, B, L> {
    /// Loads the backend and creates a driver with its state. Nothing else happens before
    /// [`run`](Self::run).
    ///
    /// # Errors
    ///
    /// [`DriverError::Config`], [`DriverError::Backend`], [`DriverError::State`], [`DriverError::Digest`] or
    /// [`DriverError::Log`].
    pub async fn open(
        config: &Config,
        runtime: R,
        mut backend: B,
        mut log: L,
    ) -> Result<(Handle, Self), DriverError> {
        config.check()?;
        let load = move || (backend.load(), backend);
        let (stored, backend) = runtime.run_blocking(load).await;
        let stored = stored?;
        let (digest, id_salt) = (stored.digest, config.id_salt.unwrap_or(stored.id_salt));
        let stored = StateAt::from(stored);
        let config = config.clone().with_id_salt(id_salt);
        let member = Member::new(&config, &stored)?;
        let found = member.lessor().digest();
        if found != digest {
            return Err(DriverError::Digest { stored: digest, found });
        }
        info!(applied = stored.applied.0, leases = member.lessor().len(), "lease engine opened");
        log.start(stored.applied).map_err(DriverError::Log)?;
        let runtime = Arc::new(runtime);
        let clock = Clock::of(&runtime);
        let (handle, ends) = handle::handle(config.queue.get() as usize, clock);
        let mut driver = Self {
            runtime,
            config,
            backend: Some(backend),
            log,
            member,
            observer: None,
            now: None,
            calls: ends.calls,
            permits: ends.permits,
            free: 0,
            callers: BTreeMap::new(),
            expired: Vec::new(),
            working: None,
            commits: false,
            retry: DeletionRetry::default(),
            delete_again: false,
            snapshot: SnapshotRequest::default(),
            replies: BTreeMap::new(),
            gathers: false,
            undeleted: Vec::new(),
            stopping: false,
            aborted: ends.aborted,
            end: ends.end,
            #[cfg(feature = "metrics")]
            metrics: metrics::Metrics::new(),
        };
        driver.tell_undeleted();
        let undeleted = driver.undeleted.len();
        driver.retry.handle_committed(driver.runtime.now(), undeleted);
        Ok((handle, driver))
    }

    /// Shows every input and output of the member to `observer`.
    #[must_use]
    pub fn observe(mut self, mut observer: impl Observer + 'static) -> Self {
        observer.opened(self.runtime.now(), &self.config, &self.member);
        self.observer = Some(Box::new(observer));
        self
    }

    /// Runs until a handle stops or aborts it, until the last handle is dropped, or until the backend or the
    /// log fails.
    ///
    /// # Errors
    ///
    /// The reason for the failure. Open requests get the same error, and nothing is acknowledged
    /// that is not durable.
    pub async fn run(mut self) -> Result<(), Arc<DriverError>> {
        let outcome = self.run_until_ended().await.map_err(Arc::new);
        match &outcome {
            Ok(()) => info!(applied = self.member.applied().0, "lease engine stopped"),
            Err(error) => error!(%error, "lease engine failed"),
        }
        self.end.declare(outcome.clone());
        if outcome.as_ref().is_err_and(|error| matches!(**error, DriverError::Aborted)) {
            return outcome;
        }
        // Whoever opens the store next must find it closed, even if a commit outlived the log.
        if let Some(working) = self.working.take() {
            self.backend = Some(working.await.1);
        }
        if !self.close_log().await {
            return outcome;
        }
        // A flight recorder writes its last lines.
        drop(self.observer.take());
        let backend = self.backend.take();
        self.runtime.run_blocking(move || drop(backend)).await;
        outcome
    }

    /// Returns false if an abort cut it short: closing may wait for a handover. Calls fail meanwhile.
    async fn close_log(&mut self) -> bool {
        let aborted = async {
            while !self.aborted.load(Ordering::Acquire) {
                if self.calls.recv().await.is_none() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            biased;
            () = self.log.close() => true,
            () = aborted => false,
        }
    }

    async fn run_until_ended(&mut self) -> Result<(), DriverError> {
        let mut rounds = 0;
        loop {
            if self.aborted.load(Ordering::Acquire) {
                return Err(DriverError::Aborted);
            }
            self.do_outputs();
            let gathers = std::mem::take(&mut self.gathers) && self.is_worth_gathering();
            if gathers && rounds < ROUNDS_TO_GATHER {
                rounds += 1;
                self.gather().await?;
                continue;
            }
            // All else gets its turn, though somebody who is refused at once may ask again at once, for ever.
            rounds = 0;
            #[cfg(feature = "metrics")]
            self.show_levels();
            // The last handle may be gone.
            self.stopping |= self.calls.is_closed();
            self.commits = self.backend.is_some() && self.member.next_commit().is_some();
            let works = self.commits || self.working.is_some();
            if self.stopping && self.calls.is_empty() {
                if self.member.is_stopped() && !works {
                    return Ok(());
                }
                // Even while it commits: if leases expire all the time, there is always a commit.
                if !self.member.is_stopped() && self.member.is_idle() {
                    self.input(MemberInput::Stop)?;
                    continue;
                }
            }
            if let Some(observer) = &mut self.observer {
                observer.idle();
            }
            let wake = self.wait().await;
            self.now = None;
            match wake {
                Wake::Backend(mut backend, done) => {
                    self.replies = backend.take_replies().into_iter().collect();
                    self.backend = Some(backend);
                    self.working = None;
                    let done = done?;
                    self.tell_undeleted();
                    let now = self.now();
                    let undeleted = self.undeleted.len();
                    match done {
                        Done::Committed(applied) => {
                            #[cfg(feature = "metrics")]
                            self.metrics.commit_ends(now);
                            self.retry.handle_committed(now, undeleted);
                            self.log.applied(applied);
                            self.input(MemberInput::Persisted(applied))?;
                            self.gathers = true;
                        }
                        Done::Deleted => self.retry.handle_tried(now, undeleted),
                        Done::Read(Ok(state)) => {
                            self.snapshot.handle_success();
                            self.log.state(state);
                        }
                        Done::Read(Err(error)) => {
                            let retry_in = self.snapshot.handle_failure(now);
                            error!(%error, ?retry_in, "cannot take a snapshot for a lagging member");
                        }
                    }
                }
                Wake::Log(event) => match event.map_err(DriverError::Log)?.into_input() {
                    Some(input) => self.input(input)?,
                    None => self.snapshot.request(),
                },
                Wake::Timeout => {
                    // A renew that is here already may have come before its lease was due.
                    while let Ok(call) = self.calls.try_recv() {
                        self.take(call)?;
                    }
                    self.input(MemberInput::Timeout)?;
                    // More is due at once: other tasks of this thread run in between.
                    if self.member.poll_timeout().is_some_and(|at| at <= self.runtime.now()) {
                        self.let_others_run().await;
                    }
                }
                Wake::Retry => {
                    let now = self.runtime.now();
                    self.delete_again |= self.retry.handle_timeout(now);
                    self.snapshot.handle_timeout(now);
                }
                Wake::Subscribers => self.deliver()?,
                Wake::Calls(calls) => {
                    for call in calls {
                        self.take(call)?;
                    }
                    // However many calls come, what was begun comes to its end.
                    if self.member.is_applying() {
                        self.input(MemberInput::GoOn)?;
                    }
                }
                Wake::Commit => {}
                Wake::GoOn => {
                    self.input(MemberInput::GoOn)?;
                    self.let_others_run().await;
                }
            }
        }
    }

    /// Does what the member says, until there is nothing more that may be done now.
    fn do_outputs(&mut self) {
        if self.delete_again && self.backend.is_some() {
            self.delete_again = false;
            self.with_backend(|backend| backend.delete_again().map(|()| Done::Deleted));
        }
        if self.backend.is_some() && self.snapshot.poll_start() {
            self.with_backend(|backend| match backend.whole_state() {
                // A corrupt store must not serve. Any other failure harms only the member that needs the snapshot.
                Err(error @ BackendError::Damaged { .. }) => Err(error),
                read => Ok(Done::Read(read)),
            });
        }
        while (self.commits && self.backend.is_some()) || self.member.next_commit().is_none() {
            let Some(output) = self.member.poll_output() else { break };
            if let Some(observer) = &mut self.observer {
                observer.output(&output);
            }
            #[cfg(feature = "metrics")]
            self.metrics.output(&output);
            match output {
                Output::Propose(proposal) => self.log.propose(proposal),
                Output::Confirm(confirmation) => self.log.confirm(confirmation),
                Output::Campaign => self.log.campaign(),
                Output::Resign => self.log.resign(),
                Output::Commit(transaction) => self.commit(transaction),
                // A renew, which takes no room.
                Output::Waits(_) => {}
                Output::Answer { ticket, mut answer } => {
                    if let Ok(Response::Host { index, reply }) = &mut answer {
                        *reply = self.replies.remove(index).unwrap_or_default();
                    }
                    if let Some(caller) = self.callers.remove(&ticket) {
                        self.free += usize::from(caller.has_permit);
                        // Whoever asked may have gone.
                        let _ = caller.reply.send(answer);
                    }
                }
                Output::Expired(batch) => {
                    debug!(leases = batch.leases.len(), "leases expired");
                    #[cfg(feature = "metrics")]
                    self.metrics
                        .missed(self.expired.iter().filter(|queue| queue.is_behind()).count());
                    for queue in &mut self.expired {
                        queue.push(&batch);
                    }
                    self.deliver().expect("holding expired batches cannot fail");
                }
            }
        }
        self.permits.add_permits(std::mem::take(&mut self.free));
    }

    fn commit(&mut self, transaction: Transaction) {
        let applied = transaction.applied;
        debug!(applied = applied.0, changes = transaction.changes.len(), "committing");
        #[cfg(feature = "metrics")]
        self.metrics.commit_begins(&*self.runtime);
        self.with_backend(move |backend| {
            backend.commit(transaction).map(|()| Done::Committed(applied))
        });
    }

    /// Has the backend do this.
    fn with_backend(
        &mut self,
        work: impl FnOnce(&mut B) -> Result<Done, BackendError> + Send + 'static,
    ) {
        let mut backend = self.backend.take().expect("it is doing nothing else");
        let work = self.runtime.run_blocking(move || (work(&mut backend), backend));
        self.working = Some(Box::pin(work));
    }

    /// Reports the leases whose items could not be deleted, each once.
    fn tell_undeleted(&mut self) {
        let Some(backend) = &self.backend else { return };
        let undeleted = backend.undeleted();
        for Undeleted { lease, items, reason } in &undeleted {
            if self.undeleted.binary_search(lease).is_err() {
                error!(%lease, items, reason, "the items of a lease cannot be deleted yet");
            }
        }
        self.undeleted = undeleted.into_iter().map(|undeleted| undeleted.lease).collect();
    }

    /// The select is biased, so it draws no random numbers.
    async fn wait(&mut self) -> Wake<B> {
        let deadline = self.member.poll_timeout();
        let timeout = async {
            match deadline {
                Some(deadline) => self.runtime.sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let retry = async {
            match self.retry.poll_timeout().into_iter().chain(self.snapshot.poll_timeout()).min() {
                Some(deadline) => self.runtime.sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let worked = async {
            match &mut self.working {
                Some(working) => working.await,
                None => std::future::pending().await,
            }
        };
        let observed = poll_fn(|cx| {
            if let Some(observer) = &mut self.observer {
                observer.waits(cx.waker());
            }
            Poll::<Infallible>::Pending
        });
        let no_more = self.calls.is_closed() && self.calls.is_empty();
        let mut calls = Vec::new();
        tokio::select! {
            biased;
            (done, backend) = worked => Wake::Backend(backend, done),
            event = self.log.next() => Wake::Log(event),
            () = std::future::ready(()), if self.commits => Wake::Commit,
            () = timeout => Wake::Timeout,
            () = retry => Wake::Retry,
            () = room_for_expired(&self.expired) => Wake::Subscribers,
            _ = self.calls.recv_many(&mut calls, CALLS_AT_ONCE), if !no_more => Wake::Calls(calls),
            // Last, so that whatever has come is served between two pieces.
            () = std::future::ready(()), if self.member.is_applying() => Wake::GoOn,
            never = observed => match never {},
        }
    }

    fn take(&mut self, call: Call) -> Result<(), DriverError> {
        match call {
            Call::Request { caller, .. } if self.stopping => {
                self.free += usize::from(caller.has_permit);
                // Whoever asked may have gone.
                let _ = caller.reply.send(Err(RequestError::Stopped));
                Ok(())
            }
            Call::Request { asked, ticket, request, caller } => {
                self.callers.insert(ticket, caller);
                self.gathers |= request.is_change();
                self.input_at(asked, MemberInput::Request { ticket, request })
            }
            Call::Forget(ticket) => match self.callers.remove(&ticket) {
                Some(caller) => {
                    self.free += usize::from(caller.has_permit);
                    self.input(MemberInput::Forget(ticket))
                }
                None => Ok(()),
            },
            Call::Subscribe { subscriber, sender, reply } => {
                let backlog = VecDeque::new();
                self.expired.push(ExpiredQueue { subscriber, sender, backlog });
                // Whoever asked may have gone; then the queue is closed and goes too.
                let _ = reply.send(());
                Ok(())
            }
            Call::Unsubscribe { subscriber } => {
                let held = self.is_held_by_subscribers();
                self.expired.retain(|queue| queue.subscriber != subscriber);
                self.hold_expired(held)
            }
            Call::Stop => {
                self.stopping = true;
                Ok(())
            }
        }
    }

    /// Hands expired batches to those who watch, and holds further ones while somebody has no room.
    fn deliver(&mut self) -> Result<(), DriverError> {
        let held = self.is_held_by_subscribers();
        self.expired.retain_mut(ExpiredQueue::deliver);
        self.hold_expired(held)
    }

    fn is_held_by_subscribers(&self) -> bool {
        self.expired.iter().any(ExpiredQueue::is_behind)
    }

    /// Tells the member whether batches must wait, if they must or did before.
    fn hold_expired(&mut self, held: bool) -> Result<(), DriverError> {
        let hold = self.is_held_by_subscribers();
        if held || hold { self.input(MemberInput::HoldExpired(hold)) } else { Ok(()) }
    }

    fn input(&mut self, input: MemberInput) -> Result<(), DriverError> {
        let now = self.now();
        self.input_at(now, input)
    }

    /// Takes the requests that come at the same time. Whoever was answered together often asks again together, and
    /// a commit of many costs little more than one of a few.
    async fn gather(&mut self) -> Result<(), DriverError> {
        for _ in 0..TURNS_TO_GATHER {
            self.let_others_run().await;
            if self.aborted.load(Ordering::Acquire) {
                return Err(DriverError::Aborted);
            }
        }
        for _ in 0..CALLS_AT_ONCE {
            let Ok(call) = self.calls.try_recv() else { break };
            self.take(call)?;
        }
        Ok(())
    }

    /// While a commit is on its way, the next one gathers anyway. A large one costs most for its changes.
    fn is_worth_gathering(&mut self) -> bool {
        let is_small = |commit: &Transaction| commit.changes.len() < ENOUGH_CHANGES;
        self.backend.is_some() && self.member.next_commit().is_none_or(is_small)
    }

    async fn let_others_run(&mut self) {
        // Callers that wait for a permit are among the others.
        self.permits.add_permits(std::mem::take(&mut self.free));
        yield_now().await;
        self.now = None;
    }

    fn now(&mut self) -> Instant {
        *self.now.get_or_insert_with(|| self.runtime.now())
    }

    fn input_at(&mut self, now: Instant, input: MemberInput) -> Result<(), DriverError> {
        if let Some(observer) = &mut self.observer {
            observer.before(now, &input);
        }
        self.member.handle_input(now, input)?;
        #[cfg(feature = "metrics")]
        self.metrics.applied(&mut self.member);
        if let Some(observer) = &mut self.observer {
            observer.after(now, &self.member);
        }
        Ok(())
    }

    #[cfg(feature = "metrics")]
    fn show_levels(&mut self) {
        let held = self.expired.iter().flat_map(|queue| &queue.backlog);
        self.metrics.show(&metrics::Levels {
            leases: self.member.lessor().len(),
            undeleted: self.undeleted.len(),
            waiting: self.member.renews_waiting(),
            pending: self.callers.len() + self.calls.len(),
            held: held.filter(|batch| batch.is_ok()).count(),
            primary: self.member.is_primary(),
        });
    }
}

/// Why the driver woke up.
enum Wake<B> {
    Backend(B, Result<Done, BackendError>),
    Log(Result<LogEvent, LogError>),
    Timeout,
    Retry,
    Subscribers,
    Calls(Vec<Call>),
    Commit,
    GoOn,
}

/// What a backend has done.
enum Done {
    /// The store now stands here.
    Committed(LogIndex),
    /// It has tried again to delete what is undeleted.
    Deleted,
    /// The whole state, for a member that is far behind.
    Read(Result<StateAt, BackendError>),
}

/// A backend at work: it comes back with the result.
type Working<B> = Pin<Box<dyn Future<Output = (Result<Done, BackendError>, B)> + Send + 'static>>;

/// One who watches expired batches.
struct ExpiredQueue {
    subscriber: u64,
    sender: mpsc::Sender<Result<ExpiredBatch, Missed>>,
    /// What had no room when it came: a batch, and then perhaps what was missed.
    backlog: VecDeque<Result<ExpiredBatch, Missed>>,
}

impl ExpiredQueue {
    /// Takes a batch. One that comes though another waits was held up for long enough, and is missed.
    fn push(&mut self, batch: &ExpiredBatch) {
        match self.backlog.back_mut() {
            None => self.backlog.push_back(Ok(batch.clone())),
            Some(Ok(_)) => self.backlog.push_back(Err(Missed::default().and(batch))),
            Some(Err(missed)) => *missed = missed.and(batch),
        }
    }

    fn is_behind(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Hands over what there is room for; false if nobody watches any more.
    fn deliver(&mut self) -> bool {
        while let Some(batch) = self.backlog.pop_front() {
            match self.sender.try_send(batch) {
                Ok(()) => {}
                Err(mpsc::error::TrySendError::Full(batch)) => {
                    self.backlog.push_front(batch);
                    return true;
                }
                Err(mpsc::error::TrySendError::Closed(_)) => return false,
            }
        }
        !self.sender.is_closed()
    }
}

/// Returns when one of the queues that hold things up has room, or has nobody behind it any more.
async fn room_for_expired(queues: &[ExpiredQueue]) {
    let behind = queues.iter().filter(|queue| queue.is_behind());
    // The slot is given back at once; only this driver sends, so it stays free.
    let mut rooms: Vec<_> = behind.map(|queue| Box::pin(queue.sender.reserve())).collect();
    poll_fn(|cx| {
        let has_room = rooms.iter_mut().any(|room| room.as_mut().poll(cx).is_ready());
        if has_room { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// How many requests are taken before the member's outputs are done.
const CALLS_AT_ONCE: usize = 256;
/// How often all other tasks run before a commit, or a proposal to the log, begins that could hold more.
const TURNS_TO_GATHER: usize = 3;
/// How often that is done in a row, as long as more requests come.
const ROUNDS_TO_GATHER: usize = 10;
/// A commit of so many changes waits for no more.
const ENOUGH_CHANGES: usize = 100;
