//! The driver's event loop.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use tokio::sync::{Semaphore, mpsc};
use tokio::task::yield_now;
use tracing::{debug, error, info};

use super::call::{Call, Caller};
use super::error::DriverError;
use super::exit::ExitSender;
use super::flush::FlushTimer;
use super::handle::{self, Handle};
use super::lock_gate::LockGate;
use super::log::{Log, LogError};
#[cfg(feature = "metrics")]
use super::metrics;
use super::off_thread::OffThread;
use super::runtime::Runtime;
use super::snapshot::SnapshotRequest;
use super::startup::Startup;
use super::subscribers::Subscribers;
use super::watchers::Watchers;
use crate::backend::{Backend, BackendError, DeletionRetry, LockCheck, Undeleted};
use crate::knobs;
use crate::{
    Config, Confirmation, Instant, LeaseId, LogEvent, LogIndex, MemberInput, Observer, Output,
    Replica, RequestError, Response, StateAt, Ticket, Transaction,
};

/// Runs one [`Replica`] on a runtime, a backend and a log.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use lessor::Config;
/// use lessor::backend::MemoryBackend;
/// use lessor::driver::{Driver, LocalLog, TokioRuntime};
///
/// let backend = MemoryBackend::new();
/// let log = LocalLog::new();
/// let (handle, driver) =
///     Driver::open(&Config::default(), TokioRuntime::new(), backend, log).await?;
/// tokio::spawn(driver.run());
/// let lease = handle.grant(None, lessor::Ttl::from_secs(10)).await?;
/// assert_eq!(handle.renew(lease.id).await?, lease.ttl);
/// # Ok(()) }
/// ```
pub struct Driver<R, B, L> {
    runtime: Arc<R>,
    /// `None` while a blocking job owns it.
    backend: Option<OffThread<B>>,
    /// `None` if the store cannot lose its lock.
    lock: Option<LockGate>,
    log: L,
    replica: Replica,
    /// The cached time of this loop iteration.
    now: Option<Instant>,
    calls: mpsc::UnboundedReceiver<Call>,
    permits: Arc<Semaphore>,
    /// Permits to release in one batch.
    freed_permits: usize,
    callers: BTreeMap<Ticket, Caller>,
    subscribers: Subscribers,
    watchers: Watchers,
    job: Option<BackendJob<B>>,
    /// Whether to commit the batched changes in this iteration.
    commits: bool,
    flush: FlushTimer,
    retry: DeletionRetry,
    /// Whether a retry of failed deletions is due.
    delete_again: bool,
    snapshot: SnapshotRequest,
    /// Replies to the host commands that just became durable.
    replies: BTreeMap<LogIndex, Vec<u8>>,
    /// Changes were requested or committed in this iteration, so more may follow.
    gathers: bool,
    /// The leases whose failed deletions are already logged.
    undeleted: Vec<LeaseId>,
    /// A stop was requested: new requests are rejected.
    stopping: bool,
    /// Set by `Handle::abort` to make the driver exit immediately.
    aborted: Arc<AtomicBool>,
    end: ExitSender,
    #[cfg(feature = "metrics")]
    metrics: metrics::Metrics,
}

impl<R: Runtime, B: Backend, L: Log> Driver<R, B, L> {
    /// Loads the backend and creates a driver with its state. Nothing else happens before
    /// [`run`](Self::run). If the store [announces a recovery](crate::backend::announce_recovery), this first waits for
    /// the holders of lost locks, and retires the leases.
    ///
    /// # Errors
    ///
    /// [`DriverError::Config`], [`DriverError::Backend`], [`DriverError::State`], [`DriverError::Digest`] or
    /// [`DriverError::Log`].
    // `Send` is declared here and at `run`, because rustc cannot infer it for a `Box<dyn Backend>` in a caller's task.
    pub fn open(
        config: &Config,
        runtime: R,
        backend: B,
        log: L,
    ) -> impl Future<Output = Result<(Handle, Self), DriverError>> + Send {
        let backend = OffThread::new(&runtime, backend);
        Self::load(config, runtime, backend, log)
    }

    async fn load(
        config: &Config,
        runtime: R,
        backend: OffThread<B>,
        mut log: L,
    ) -> Result<(Handle, Self), DriverError> {
        let mut startup = Startup::new(backend);
        let started = startup.run(config, &runtime, &mut log).await;
        let Startup { backend, check, undeleted } = startup;
        let replica = match started {
            Ok(replica) => replica,
            Err(error) => {
                close_store(&runtime, backend, check).await;
                return Err(error);
            }
        };
        let runtime = Arc::new(runtime);
        let (handle, ends) = handle::handle(config.queue.get() as usize, &runtime);
        let mut driver = Self {
            runtime,
            backend,
            lock: check.map(LockGate::new),
            log,
            watchers: Watchers::new(replica.member()),
            replica,
            now: None,
            calls: ends.calls,
            permits: ends.permits,
            freed_permits: 0,
            callers: BTreeMap::new(),
            subscribers: Subscribers::default(),
            job: None,
            commits: false,
            flush: FlushTimer::default(),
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
        driver.log_undeleted(undeleted);
        let undeleted = driver.undeleted.len();
        driver.retry.handle_committed(driver.runtime.now(), undeleted);
        Ok((handle, driver))
    }

    /// Shows every input and output of the member to `observer`.
    #[must_use]
    pub fn observe(mut self, observer: impl Observer + 'static) -> Self {
        self.replica.observe(self.runtime.now(), observer);
        self
    }

    /// Runs until a handle stops or aborts it, until the last handle is dropped, or until the backend or the
    /// log fails.
    ///
    /// # Errors
    ///
    /// The reason for the failure. Open requests get the same error, and nothing is acknowledged
    /// that is not durable.
    pub fn run(self) -> impl Future<Output = Result<(), Arc<DriverError>>> + Send {
        self.run_and_close()
    }

    async fn run_and_close(mut self) -> Result<(), Arc<DriverError>> {
        let outcome = self.run_until_ended().await.map_err(Arc::new);
        match &outcome {
            Ok(()) => {
                info!(target: TARGET, applied = self.replica.member().applied().0, "lease engine stopped");
            }
            Err(error) => error!(target: TARGET, %error, "lease engine failed"),
        }
        self.end.declare(outcome.clone());
        if !outcome.as_ref().is_err_and(|error| matches!(**error, DriverError::Aborted)) {
            self.close().await;
        }
        // An abort leaves the store open. Handles learn of the exit only once it is closed, so that they can reopen it.
        let check = self.lock.as_mut().and_then(LockGate::take_idle);
        let backend = self.backend.take();
        let runtime = self.runtime.clone();
        let _end = self.into_exit();
        close_store(&*runtime, backend, check).await;
        outcome
    }

    /// Drops the log and fails all calls.
    fn into_exit(self) -> ExitSender {
        self.end
    }

    /// Closes the log and the store. That waits for the disk and for a leadership transfer, so an abort cuts it short.
    /// Calls fail in the meantime.
    async fn close(&mut self) {
        let Self { runtime, backend, lock, log, replica, job, calls, aborted, .. } = self;
        let closed = async {
            // The store must be closed before it can be reopened, even if a commit outlived the log.
            if let Some(job) = job.take() {
                *backend = Some(job.await.backend);
            }
            log.close().await;
            // Flushes a flight recorder.
            drop(replica.observer().take());
            let check = match lock.take() {
                Some(lock) => lock.finish().await,
                None => None,
            };
            let backend = backend.take();
            let close = move || {
                backend.into_iter().for_each(OffThread::drop_here);
                check.into_iter().for_each(OffThread::drop_here);
            };
            runtime.run_blocking(close).await;
        };
        let aborted = async {
            while !aborted.load(Ordering::Acquire) {
                if calls.recv().await.is_none() {
                    std::future::pending::<()>().await;
                }
            }
        };
        tokio::select! {
            biased;
            () = closed => {}
            () = aborted => {}
        }
    }

    async fn run_until_ended(&mut self) -> Result<(), DriverError> {
        let mut rounds = 0;
        loop {
            if self.aborted.load(Ordering::Acquire) {
                return Err(DriverError::Aborted);
            }
            self.do_outputs();
            self.watchers.start_ready(self.replica.member());
            let gathers = std::mem::take(&mut self.gathers) && self.is_worth_gathering();
            if gathers && rounds < knobs::ROUNDS_TO_GATHER.get() {
                rounds += 1;
                self.gather().await?;
                continue;
            }
            // Rounds are bounded, or a rejected client that retries in a loop would starve all else.
            rounds = 0;
            #[cfg(feature = "metrics")]
            self.update_gauges();
            // The last handle may be gone.
            self.stopping |= self.calls.is_closed();
            self.commits = self.backend.is_some() && self.replica.next_commit().is_some();
            let works = self.commits || self.job.is_some();
            if self.stopping && self.calls.is_empty() {
                if self.replica.member().is_stopped() && !works {
                    return Ok(());
                }
                // Stop even if a commit is pending: if leases expire all the time, there is always one.
                if !self.replica.member().is_stopped() && self.replica.member().is_idle() {
                    self.input(MemberInput::Stop)?;
                    continue;
                }
            }
            if let Some(observer) = self.replica.observer() {
                observer.idle();
            }
            let wake = self.wait().await;
            self.now = None;
            match wake {
                Wake::Backend(finished) => self.handle_job(finished)?,
                Wake::LockChecked(confirmation) => self.log.confirm(confirmation?),
                Wake::Log(event) => match event.map_err(DriverError::Log)?.into_input() {
                    Some(input) => self.handle_log_input(input)?,
                    None => self.snapshot.request(),
                },
                Wake::Timeout => {
                    // A queued renew may have arrived before its lease was due.
                    while let Ok(call) = self.calls.try_recv() {
                        self.take(call)?;
                    }
                    let now = self.now();
                    self.replica.handle_deadline(now);
                    self.log_warnings();
                    // More work is already due: let this thread's other tasks run first.
                    if self.replica.deadline().is_some_and(|at| at <= self.runtime.now()) {
                        self.yield_to_callers().await;
                    }
                }
                Wake::Retry => {
                    let now = self.runtime.now();
                    self.delete_again |= self.retry.handle_timeout(now);
                    self.snapshot.handle_timeout(now);
                    self.flush.handle_timeout(now);
                }
                Wake::Subscribers => self.deliver()?,
                Wake::Calls(calls) => {
                    for call in calls {
                        self.take(call)?;
                    }
                    // A steady stream of calls must not starve the apply.
                    if self.replica.member().is_applying() {
                        self.input(MemberInput::GoOn)?;
                    }
                }
                Wake::Commit => {}
                Wake::Apply => {
                    self.input(MemberInput::GoOn)?;
                    self.yield_to_callers().await;
                }
            }
        }
    }

    fn handle_log_input(&mut self, input: MemberInput) -> Result<(), DriverError> {
        self.input(input)?;
        self.log_warnings();
        Ok(())
    }

    fn log_warnings(&mut self) {
        while let Some(error) = self.replica.poll_warning() {
            error!(target: TARGET, %error, "the log has broken its contract; this member goes on");
        }
    }

    fn handle_job(&mut self, finished: Finished<B>) -> Result<(), DriverError> {
        let Finished { backend, done, replies, undeleted } = finished;
        self.replies = replies.into_iter().collect();
        self.backend = Some(backend);
        self.job = None;
        let done = done?;
        if let Some(undeleted) = undeleted {
            self.log_undeleted(undeleted);
        }
        let now = self.now();
        let undeleted = self.undeleted.len();
        match done {
            Done::Committed(applied) => {
                self.handle_stored(now, applied);
                self.handle_applied(now, applied)?;
                self.gathers = true;
            }
            Done::Deferred(applied) => {
                self.flush.handle_deferred(now, applied);
                self.log.deferred(applied);
                self.handle_applied(now, applied)?;
            }
            Done::Flushed(applied) => {
                #[cfg(feature = "metrics")]
                self.metrics.flush_ends(now);
                self.handle_stored(now, applied);
            }
            Done::Deleted => self.retry.handle_tried(now, undeleted),
            Done::Read(Ok(state)) => {
                self.snapshot.handle_success();
                self.log.state(state);
            }
            Done::Read(Err(error)) => {
                let retry_in = self.snapshot.handle_failure(now);
                error!(target: TARGET, %error, ?retry_in, "cannot take a snapshot for a lagging member");
            }
        }
        Ok(())
    }

    fn handle_stored(&mut self, now: Instant, applied: LogIndex) {
        self.retry.handle_committed(now, self.undeleted.len());
        self.flush.handle_stored();
        self.log.applied(applied);
    }

    /// Releases the events and responses that waited for a commit.
    fn handle_applied(&mut self, now: Instant, applied: LogIndex) -> Result<(), DriverError> {
        #[cfg(feature = "metrics")]
        self.metrics.commit_ends(now);
        self.watchers.handle_persisted();
        self.input_at(now, MemberInput::Persisted(applied))
    }

    /// Executes the member's outputs until none is ready.
    fn do_outputs(&mut self) {
        if self.backend.is_some()
            && let Some(applied) = self.flush.due(self.replica.member().is_stopped())
        {
            #[cfg(feature = "metrics")]
            self.metrics.commit_begins(&*self.runtime);
            self.with_backend(move |backend| backend.flush().map(|()| Done::Flushed(applied)));
        }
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
        while (self.commits && self.backend.is_some()) || self.replica.next_commit().is_none() {
            let Some(output) = self.replica.take_output() else { break };
            #[cfg(feature = "metrics")]
            self.metrics.output(&output);
            match output {
                Output::Propose(proposal) => self.log.propose(proposal),
                Output::Confirm(confirmation) => match &mut self.lock {
                    Some(lock) => lock.push(&*self.runtime, confirmation),
                    None => self.log.confirm(confirmation),
                },
                Output::Campaign => self.log.campaign(),
                Output::Resign => self.log.resign(),
                Output::Commit(transaction) => self.commit(transaction),
                // Renews hold no permit.
                Output::Waits(_) => {}
                Output::Answer { ticket, mut answer } => {
                    if let Ok(Response::Host { index, reply }) = &mut answer {
                        *reply = self.replies.remove(index).unwrap_or_default();
                    }
                    if let Some(caller) = self.callers.remove(&ticket) {
                        self.freed_permits += usize::from(caller.has_permit);
                        // The caller may have cancelled.
                        let _ = caller.reply.send(answer);
                    }
                }
                Output::Expired(batch) => {
                    let ids = &batch.leases[..batch.leases.len().min(LOGGED_IDS)];
                    debug!(target: TARGET, leases = batch.leases.len(), ?ids, "leases expired");
                    #[cfg(feature = "metrics")]
                    self.metrics.missed(self.subscribers.lagging());
                    self.subscribers.publish(&batch);
                    self.deliver().expect("holding expired batches cannot fail");
                }
            }
        }
        self.permits.add_permits(std::mem::take(&mut self.freed_permits));
    }

    fn commit(&mut self, transaction: Transaction) {
        let applied = transaction.applied;
        self.watchers.handle_commit(&transaction);
        debug!(target: TARGET, applied = applied.0, changes = transaction.changes.len(), "committing");
        #[cfg(feature = "metrics")]
        self.metrics.commit_begins(&*self.runtime);
        if let Some(mut backend) = self.backend.take_if(|backend| backend.defer(&transaction)) {
            let replies = backend.take_replies();
            let done = Ok(Done::Deferred(applied));
            let finished = Finished { backend, done, replies, undeleted: None };
            self.job = Some(Box::pin(std::future::ready(finished)));
            return;
        }
        self.with_backend(move |backend| {
            backend.commit(transaction).map(|()| Done::Committed(applied))
        });
    }

    /// Runs a blocking job on the backend.
    fn with_backend(
        &mut self,
        work: impl FnOnce(&mut B) -> Result<Done, BackendError> + Send + 'static,
    ) {
        let mut backend = self.backend.take().expect("no backend job is in flight");
        let work = self.runtime.run_blocking(move || {
            let done = work(&mut backend);
            let replies = backend.take_replies();
            let undeleted = done.is_ok().then(|| backend.undeleted());
            Finished { backend, done, replies, undeleted }
        });
        self.job = Some(Box::pin(work));
    }

    /// Reports the leases whose items could not be deleted, each once.
    fn log_undeleted(&mut self, undeleted: Vec<Undeleted>) {
        for Undeleted { lease, items, reason } in &undeleted {
            if self.undeleted.binary_search(lease).is_err() {
                error!(target: TARGET, %lease, items, reason, "cannot delete a lease's items; will retry");
            }
        }
        self.undeleted = undeleted.into_iter().map(|undeleted| undeleted.lease).collect();
    }

    /// Waits for the next event. The select is biased, so it uses no random numbers.
    async fn wait(&mut self) -> Wake<B> {
        let deadline = self.replica.deadline();
        let timeout = async {
            match deadline {
                Some(deadline) => self.runtime.sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let retry = async {
            let deadlines = [
                self.retry.poll_timeout(),
                self.snapshot.poll_timeout(),
                self.flush.poll_timeout(),
            ];
            match deadlines.into_iter().flatten().min() {
                Some(deadline) => self.runtime.sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let worked = async {
            match &mut self.job {
                Some(job) => job.await,
                None => std::future::pending().await,
            }
        };
        let has_lock = self.lock.is_some();
        let checked = async {
            match &mut self.lock {
                Some(lock) => lock.passed(&*self.runtime).await,
                None => std::future::pending().await,
            }
        };
        let is_applying = self.replica.member().is_applying();
        let observed = poll_fn(|cx| {
            if let Some(observer) = self.replica.observer() {
                observer.waits(cx.waker());
            }
            Poll::<Infallible>::Pending
        });
        let no_more = self.calls.is_closed() && self.calls.is_empty();
        let mut calls = Vec::new();
        tokio::select! {
            biased;
            finished = worked => Wake::Backend(finished),
            event = self.log.next() => Wake::Log(event),
            confirmation = checked, if has_lock => Wake::LockChecked(confirmation),
            () = std::future::ready(()), if self.commits => Wake::Commit,
            () = timeout => Wake::Timeout,
            () = retry => Wake::Retry,
            () = self.subscribers.ready() => Wake::Subscribers,
            _ = self.calls.recv_many(&mut calls, knobs::CALL_BATCH.get()), if !no_more => Wake::Calls(calls),
            // Last, so that pending inputs are served between chunks.
            () = std::future::ready(()), if is_applying => Wake::Apply,
            never = observed => match never {},
        }
    }

    fn take(&mut self, call: Call) -> Result<(), DriverError> {
        match call {
            Call::Request { caller, .. } if self.stopping => {
                self.freed_permits += usize::from(caller.has_permit);
                // The caller may have cancelled.
                let _ = caller.reply.send(Err(RequestError::Stopped));
                Ok(())
            }
            Call::Request { received, ticket, request, caller } => {
                self.callers.insert(ticket, caller);
                self.gathers |= request.is_change();
                self.input_at(received, MemberInput::Request { ticket, request })
            }
            Call::Forget(ticket) => match self.callers.remove(&ticket) {
                Some(caller) => {
                    self.freed_permits += usize::from(caller.has_permit);
                    self.input(MemberInput::Forget(ticket))
                }
                None => Ok(()),
            },
            Call::Subscribe { subscriber, sender, reply } => {
                self.subscribers.add(subscriber, sender);
                // If the caller cancelled, its queue is closed and will be removed.
                let _ = reply.send(Ok(()));
                Ok(())
            }
            Call::Unsubscribe { subscriber } => {
                let held = self.subscribers.lagging() > 0;
                self.subscribers.remove(subscriber);
                self.hold_expired(held)
            }
            Call::Watch(id, watcher) => {
                self.watchers.add(id, watcher);
                Ok(())
            }
            Call::Unwatch(id) => {
                self.watchers.remove(id);
                Ok(())
            }
            Call::Stop => {
                self.stopping = true;
                Ok(())
            }
        }
    }

    /// Delivers expired batches, and applies backpressure while a subscriber lags.
    fn deliver(&mut self) -> Result<(), DriverError> {
        let held = self.subscribers.lagging() > 0;
        self.subscribers.flush();
        self.hold_expired(held)
    }

    /// Updates the member's backpressure if it is or was active.
    fn hold_expired(&mut self, held: bool) -> Result<(), DriverError> {
        let hold = self.subscribers.lagging() > 0;
        if held || hold { self.input(MemberInput::HoldExpired(hold)) } else { Ok(()) }
    }

    fn input(&mut self, input: MemberInput) -> Result<(), DriverError> {
        let now = self.now();
        self.input_at(now, input)
    }

    /// Batches concurrent requests (group commit). Callers answered together often send their next requests together,
    /// and a large commit costs little more than a small one.
    async fn gather(&mut self) -> Result<(), DriverError> {
        for _ in 0..knobs::TURNS_TO_GATHER.get() {
            self.yield_to_callers().await;
            if self.aborted.load(Ordering::Acquire) {
                return Err(DriverError::Aborted);
            }
        }
        for _ in 0..knobs::CALL_BATCH.get() {
            let Ok(call) = self.calls.try_recv() else { break };
            self.take(call)?;
        }
        Ok(())
    }

    /// Whether to wait for more requests before committing. Changes are batched anyway while a commit is in flight, and
    /// a large commit gains little from more.
    fn is_worth_gathering(&mut self) -> bool {
        let is_small = |commit: &Transaction| commit.changes.len() < knobs::ENOUGH_CHANGES.get();
        self.backend.is_some() && self.replica.next_commit().is_none_or(is_small)
    }

    async fn yield_to_callers(&mut self) {
        // Callers blocked on a permit must run too.
        self.permits.add_permits(std::mem::take(&mut self.freed_permits));
        yield_now().await;
        self.now = None;
    }

    fn now(&mut self) -> Instant {
        *self.now.get_or_insert_with(|| self.runtime.now())
    }

    fn input_at(&mut self, now: Instant, input: MemberInput) -> Result<(), DriverError> {
        self.replica.handle_input(now, input).map_err(DriverError::of_replica)?;
        #[cfg(feature = "metrics")]
        self.metrics.applied(self.replica.stats());
        Ok(())
    }

    #[cfg(feature = "metrics")]
    fn update_gauges(&mut self) {
        self.metrics.show(&metrics::Levels {
            leases: self.replica.member().lessor().len(),
            undeleted: self.undeleted.len(),
            waiting: self.replica.member().renews_waiting(),
            pending: self.callers.len() + self.calls.len(),
            held: self.subscribers.held_batches(),
            primary: self.replica.member().is_primary(),
        });
    }
}

/// Closes the store first, because the check may hold its lock.
async fn close_store<B: Backend>(
    runtime: &impl Runtime,
    backend: Option<OffThread<B>>,
    check: Option<OffThread<LockCheck>>,
) {
    if let Some(backend) = backend {
        backend.close(runtime).await;
    }
    if let Some(check) = check {
        check.close(runtime).await;
    }
}

/// Why the driver woke up.
enum Wake<B> {
    Backend(Finished<B>),
    LockChecked(Result<Confirmation, BackendError>),
    Log(Result<LogEvent, LogError>),
    Timeout,
    Retry,
    Subscribers,
    Calls(Vec<Call>),
    Commit,
    Apply,
}

/// A backend job that has ended, with what the store reported after it.
struct Finished<B> {
    backend: OffThread<B>,
    done: Result<Done, BackendError>,
    replies: Vec<(LogIndex, Vec<u8>)>,
    /// `None` if the store was not asked.
    undeleted: Option<Vec<Undeleted>>,
}

/// The result of a backend job.
enum Done {
    /// The store's new applied index.
    Committed(LogIndex),
    /// The new applied index, which is not stored yet.
    Deferred(LogIndex),
    /// The deferred commits up to this index are stored.
    Flushed(LogIndex),
    /// Failed deletions were retried.
    Deleted,
    /// A snapshot for a lagging member.
    Read(Result<StateAt, BackendError>),
}

/// A blocking job, which returns the backend with its result.
type BackendJob<B> = Pin<Box<dyn Future<Output = Finished<B>> + Send + 'static>>;

/// The `tracing` target. Log filters name the public module, not this private one.
pub(super) const TARGET: &str = "lessor::driver";
/// The most lease IDs in one log line. A batch of expiries can have hundreds.
const LOGGED_IDS: usize = 100;
