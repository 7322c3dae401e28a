//! The client side of a driver: cheap to clone, safe to share, async.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};

use super::call::{Call, Caller};
use super::error::{CallError, DriverError};
use super::executor::Executor;
use super::exit::{self, ExitReceiver, ExitSender};
use super::expired::Expired;
use super::forward::{Forward, Forwarder};
use super::rejection::{Rejection, RejectionHandler, RejectionKind};
use super::runtime::Runtime;
use crate::limits::{self, RequestTooLarge};
use crate::types::request::refusal;
use crate::{
    Error, Granted, HostCommand, Instant, Item, Lease, LeaseId, LeaseOrder, LeaseStatus, LogIndex,
    Request, RequestError, RequestId, Response, Ticket, Ttl,
};

/// A handle to a running lease engine.
///
/// While [`Config::queue`](crate::Config::queue) requests are in the engine, further ones wait, except renews. If the
/// future of a request is dropped, the request may still be executed, but no longer counts towards the limit. When the
/// last handle is dropped, the engine stops as by [`stop`](Self::stop).
#[derive(Clone, Debug)]
#[doc(alias = "Lessor")]
pub struct Handle {
    pub(super) calls: mpsc::UnboundedSender<Call>,
    engine: Arc<Engine>,
    forwarder: Option<Forwarder>,
}

/// A [`Handle`] that does not keep the engine running.
#[derive(Clone, Debug)]
pub struct WeakHandle {
    calls: mpsc::WeakUnboundedSender<Call>,
    engine: Arc<Engine>,
    forwarder: Option<Forwarder>,
}

/// The engine state that handles share. One `Arc`, because callers clone a handle for each request.
#[derive(Clone, Debug)]
struct Engine {
    permits: Arc<Semaphore>,
    /// The counter for tickets and subscriber IDs.
    numbers: Arc<AtomicU64>,
    clock: Clock,
    executor: Executor,
    is_simulated: bool,
    /// Whether a [`Proxy`](super::proxy::Proxy) takes the calls.
    is_remote: bool,
    aborted: Arc<AtomicBool>,
    ended: ExitReceiver,
    max_request_bytes: usize,
    on_rejection: Option<RejectionHandler>,
}

impl WeakHandle {
    /// Returns a handle, unless all strong handles were dropped.
    #[must_use]
    pub fn upgrade(&self) -> Option<Handle> {
        let Self { calls, engine, forwarder } = self.clone();
        Some(Handle { calls: calls.upgrade()?, engine, forwarder })
    }
}

/// A host command that was executed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Replied {
    /// The log index of the command. Indexes rise, and no two changes share one, so it can be the revision of what the
    /// command has written.
    pub index: LogIndex,
    /// What the host replied. Empty if the store executes no commands.
    pub reply: Vec<u8>,
}

impl Handle {
    /// Creates a lease. Without an ID the engine picks one. If the response is then [`RequestError::Unknown`], there
    /// may be a lease with an unknown ID until it expires. [`grant_once`](Self::grant_once) avoids that.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseExists`], [`Error::TtlTooLarge`], or an error that any call can return ([`CallError`]).
    #[doc(alias = "Grant")]
    pub async fn grant(
        &self,
        id: Option<LeaseId>,
        ttl: impl Into<Ttl>,
    ) -> Result<Granted, CallError> {
        self.granted(Request::Grant { id, ttl: ttl.into() }).await
    }

    /// Creates a lease for a request ID, or finds the one that an earlier call with the same request ID has created. So
    /// it is safe to call it again after [`RequestError::Unknown`] or after a restart. A lease that is found keeps its
    /// TTL and its deadline. Renew it to know how long it lasts; it may have expired already and wait for its revoke.
    ///
    /// The index in the response is at least that of every change that was acknowledged before the call. Finding a lease
    /// writes nothing, so a host can use a permanent one to get a read index for its own tables.
    ///
    /// If the lease has ended meanwhile, a new one with the same ID is granted. So do not reuse a request ID after you
    /// have revoked its lease, and let all calls with it end before you revoke the lease.
    ///
    /// # Errors
    ///
    /// [`Error::TtlTooLarge`], or an error that any call can return.
    pub async fn grant_once(
        &self,
        request: impl Into<RequestId>,
        ttl: impl Into<Ttl>,
    ) -> Result<Granted, CallError> {
        let request = request.into();
        let ttl = ttl.into();
        self.granted(Request::GrantOnce { request, ttl }).await
    }

    /// Removes a lease and deletes all its items. Returns the log index of the revoke.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], or an error that any call can return.
    #[doc(alias = "Revoke")]
    pub async fn revoke(&self, id: LeaseId) -> Result<LogIndex, CallError> {
        self.applied(Request::Revoke { id }).await
    }

    /// Extends a lease. The returned TTL counts from this call. If the lease has expired, the call waits for the revoke
    /// of that lease.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], or an error that any call can return.
    #[doc(alias = "Renew")]
    pub async fn renew(&self, id: LeaseId) -> Result<Ttl, CallError> {
        let Response::Renewed { ttl } = self.request(Request::Renew { id }).await? else {
            unreachable!("unexpected response to Renew")
        };
        Ok(ttl)
    }

    /// Attaches items to a lease. An item that another lease holds moves. Returns the log index of the
    /// attach. [`claim`](Self::claim) takes only items that no other lease holds.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], [`Error::EmptyItem`], or an error that any call can return.
    #[doc(alias = "Attach")]
    pub async fn attach(
        &self,
        id: LeaseId,
        items: impl IntoIterator<Item = impl Into<Item>>,
    ) -> Result<LogIndex, CallError> {
        let items = items.into_iter().map(Into::into).collect();
        self.applied(Request::Attach { id, items }).await
    }

    /// Attaches items to a lease if no other lease holds any of them, and returns the log index of the claim. Otherwise
    /// nothing changes, and the rejection names the lease that holds the first such item. Items that the lease holds
    /// already stay with it, so retrying is safe.
    ///
    /// The index is a **fencing token**. Send it with everything that you do under the lock, and let the resource
    /// reject every token below the largest one that it has seen. Indexes only rise, so a later holder of an item has a
    /// larger token, and an earlier holder that has not noticed its loss is rejected. That requires that
    /// - every holder claims the item, and no client [attaches](Self::attach) it to another lease;
    /// - the store is not restored from an older copy, because then indexes repeat.
    ///
    /// A holder that claims again gets a larger token and must use that one. Once the resource has seen the larger
    /// token, it rejects the smaller one, even in requests that the same holder sent earlier.
    ///
    /// # Errors
    ///
    /// [`Error::ItemHeld`], [`Error::LeaseNotFound`], [`Error::EmptyItem`], or an error that any call can return.
    pub async fn claim(
        &self,
        id: LeaseId,
        items: impl IntoIterator<Item = impl Into<Item>>,
    ) -> Result<LogIndex, CallError> {
        let items = items.into_iter().map(Into::into).collect();
        self.applied(Request::Claim { id, items }).await
    }

    /// Detaches items from a lease. Items that it does not hold are ignored. Returns the log index of the
    /// detach.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], or an error that any call can return.
    #[doc(alias = "Detach")]
    pub async fn detach(
        &self,
        id: LeaseId,
        items: impl IntoIterator<Item = impl Into<Item>>,
    ) -> Result<LogIndex, CallError> {
        let items = items.into_iter().map(Into::into).collect();
        self.applied(Request::Detach { id, items }).await
    }

    /// Executes a host command, which atomically changes the host's state and which lease holds the items. The store
    /// must be able to execute the command, for instance through
    /// [`RedbBackend::host_tables`](crate::backend::RedbBackend::host_tables).
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], [`Error::EmptyItem`], or an error that any call can return. After
    /// [`RequestError::Unknown`] the command may have been executed, so it should be idempotent.
    pub async fn host(&self, command: HostCommand) -> Result<Replied, CallError> {
        let Response::Host { index, reply } = self.request(Request::Host(command)).await? else {
            unreachable!("unexpected response to Host")
        };
        Ok(Replied { index, reply })
    }

    /// Returns a lease with all its items, or `None` if no lease has this ID. The engine does nothing else while it
    /// copies the items. So for a lease with very many items, use [`time_to_live`](Self::time_to_live) and
    /// [`items`](Self::items).
    ///
    /// # Errors
    ///
    /// Only the errors that any call can return; see `CallError`.
    #[doc(alias = "Lookup")]
    pub async fn lookup(&self, id: LeaseId) -> Result<Option<LeaseStatus>, CallError> {
        let Response::Lookup(status) = self.request(Request::Lookup { id }).await? else {
            unreachable!("unexpected response to Lookup")
        };
        Ok(status)
    }

    /// Returns the time until a lease expires, zero if it has expired.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], or an error that any call can return.
    pub async fn time_to_live(&self, id: LeaseId) -> Result<Duration, CallError> {
        let Response::TimeToLive(found) = self.request(Request::TimeToLive { id }).await? else {
            unreachable!("unexpected response to TimeToLive")
        };
        found
            .map(|found| found.remaining)
            .ok_or(CallError::Request(RequestError::Refused(Error::LeaseNotFound)))
    }

    /// Returns up to `limit` items of a lease in the order of their keys, starting after the item `after`,
    /// the last one of the previous page. `None` if there is no such lease.
    ///
    /// # Errors
    ///
    /// Only the errors that any call can return; see `CallError`.
    pub async fn items(
        &self,
        id: LeaseId,
        after: Option<Item>,
        limit: usize,
    ) -> Result<Option<Vec<Item>>, CallError> {
        let Response::Items(items) = self.request(Request::Items { id, after, limit }).await?
        else {
            unreachable!("unexpected response to Items")
        };
        Ok(items)
    }

    /// Returns up to `limit` leases in `order`, starting after the lease `after`, the last one of the
    /// previous page.
    ///
    /// # Errors
    ///
    /// Only the errors that any call can return; see `CallError`.
    #[doc(alias = "Leases")]
    pub async fn leases(
        &self,
        order: LeaseOrder,
        after: Option<Lease>,
        limit: usize,
    ) -> Result<Vec<Lease>, CallError> {
        let Response::Leases(leases) =
            self.request(Request::Leases { order, after, limit }).await?
        else {
            unreachable!("unexpected response to Leases")
        };
        Ok(leases)
    }

    /// Returns the lease that holds an item.
    ///
    /// # Errors
    ///
    /// Only the errors that any call can return; see `CallError`.
    #[doc(alias = "GetLease")]
    pub async fn lease_of(&self, item: impl Into<Item>) -> Result<Option<LeaseId>, CallError> {
        let Response::LeaseOf(holder) =
            self.request(Request::LeaseOf { item: item.into() }).await?
        else {
            unreachable!("unexpected response to LeaseOf")
        };
        Ok(holder)
    }

    /// Makes this member the primary. If it is the primary already, it extends all leases.
    ///
    /// # Errors
    ///
    /// An error that any call can return, such as [`RequestError::Unknown`] if the member is not promoted in time.
    #[doc(alias = "Promote")]
    pub async fn promote(&self) -> Result<(), CallError> {
        self.done(Request::Promote).await
    }

    /// Demotes this member. Leases stay, and none expires until a promotion.
    ///
    /// # Errors
    ///
    /// An error that any call can return, such as [`RequestError::Unknown`] if the member is not demoted in time.
    #[doc(alias = "Demote")]
    pub async fn demote(&self) -> Result<(), CallError> {
        self.done(Request::Demote).await
    }

    /// Subscribes to the batches of leases that expire from now on.
    ///
    /// # Errors
    ///
    /// Fails if the engine has ended. A remote client cannot subscribe, and gets [`CallError::Rejected`].
    #[doc(alias = "ExpiredLeasesC")]
    pub async fn expired(&self) -> Result<Expired, CallError> {
        // A subscriber can hold back revokes.
        if self.engine.is_remote {
            let why = "only a member's own process can call `expired`; use `watch_prefix`";
            return Err(self.reject(RejectionKind::Forbidden, why));
        }
        let (sender, batches) = mpsc::channel(crate::knobs::EXPIRED_BATCHES.get());
        let (reply, ready) = oneshot::channel();
        let subscriber = self.number();
        // Created first, so that cancelling this call also unsubscribes.
        let expired = Expired { batches, subscriber, calls: self.calls.downgrade() };
        self.send(Call::Subscribe { subscriber, sender, reply })?;
        ready.await.map_err(|_| self.engine.ended.error())??;
        Ok(expired)
    }

    /// Stops the engine. Earlier requests are served first, and renews that still wait are rejected with
    /// [`RequestError::NotPrimary`]. When this returns, everything is durable and the store is closed. Idempotent.
    ///
    /// It waits for the disk, however long that takes. If you cannot wait, set a time limit and then
    /// [abort](Self::abort).
    ///
    /// # Errors
    ///
    /// The error with which the engine ended earlier, if it did.
    #[doc(alias = "Stop")]
    pub async fn stop(&self) -> Result<(), Arc<DriverError>> {
        // A stop needs no permit. The send fails if the engine has already exited.
        let _ = self.calls.send(Call::Stop);
        self.engine.ended.wait().await
    }

    /// Ends the engine immediately. Requests without a response may or may not be executed, and calls fail with
    /// [`DriverError::Aborted`]. It does not wait for a commit in flight, which may still reach the store. Until then
    /// the store stays locked. Otherwise [`stop`](Self::stop) returns once the store is closed.
    pub fn abort(&self) {
        self.engine.aborted.store(true, Ordering::Release);
        // Wakes the engine.
        let _ = self.calls.send(Call::Stop);
    }

    /// Forwards requests to the leader if this member is a follower. Promotions, demotions and the stream of
    /// [expired](Self::expired) batches stay local.
    #[must_use]
    pub fn forwarding(self, forward: impl Forward) -> Self {
        Self { forwarder: Some(Forwarder(Arc::new(forward))), ..self }
    }

    /// Limits the size of requests through this handle and its clones. By default there is no limit.
    ///
    /// A larger request never reaches the engine. It is logged with its size, and fails with
    /// [`CallError::Rejected`] of the kind [`TooLarge`](RejectionKind::TooLarge).
    #[must_use]
    pub fn with_max_request_bytes(mut self, limit: usize) -> Self {
        Arc::make_mut(&mut self.engine).max_request_bytes = limit;
        self
    }

    /// Checks a request against the [limit](Self::with_max_request_bytes). Its size is that of its payload and its
    /// keys, plus one byte per key.
    ///
    /// # Errors
    ///
    /// The request's size and the limit, if the request is too large.
    pub fn check_size(&self, request: &Request) -> Result<(), RequestTooLarge> {
        limits::check_size(request, self.engine.max_request_bytes)
    }

    /// Sets a handler that gets each [`Rejection`] of a call through this handle or its later clones. That includes the
    /// calls that sessions, locks and watches retry, and at a remote client the cause of each timeout. A second handler
    /// replaces the first.
    ///
    /// The handler runs in the calling task, before the call returns, and must not block.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let leases = lessor::open(directory.path().join("leases"), lessor::Config::default()).await?;
    /// let (sender, causes) = std::sync::mpsc::channel();
    /// let leases = leases.with_max_request_bytes(4).on_rejection(move |cause| drop(sender.send(cause)));
    /// assert!(leases.lease_of("too long").await.is_err());
    /// let cause = causes.try_recv()?;
    /// assert_eq!((cause.kind(), cause.is_retryable()), (lessor::driver::RejectionKind::TooLarge, false));
    /// # Ok(()) }
    /// ```
    #[must_use]
    pub fn on_rejection(mut self, handler: impl Fn(Rejection) + Send + Sync + 'static) -> Self {
        Arc::make_mut(&mut self.engine).on_rejection = Some(RejectionHandler(Arc::new(handler)));
        self
    }

    pub(super) fn report(&self, rejection: &Rejection) {
        if let Some(RejectionHandler(handler)) = &self.engine.on_rejection {
            handler(rejection.clone());
        }
    }

    fn reject(&self, kind: RejectionKind, why: impl Into<String>) -> CallError {
        let rejection = Rejection::new(kind, why);
        tracing::warn!("{rejection}");
        self.report(&rejection);
        rejection.into()
    }

    pub(super) fn remote(mut self) -> Self {
        Arc::make_mut(&mut self.engine).is_remote = true;
        self
    }

    /// Returns the caller's clock, tasks and random numbers. Code that uses only these also runs under the simulator.
    #[must_use]
    pub fn executor(&self) -> &Executor {
        &self.engine.executor
    }

    /// Returns an executor like `executor`, except that on tokio its clock starts now.
    pub(super) fn fresh_executor(&self) -> Executor {
        if self.engine.is_simulated { self.executor().clone() } else { Executor::tokio() }
    }

    /// A handle that does not keep the engine running.
    #[must_use]
    pub fn downgrade(&self) -> WeakHandle {
        let Self { calls, engine, forwarder } = self.clone();
        WeakHandle { calls: calls.downgrade(), engine, forwarder }
    }

    /// Makes any request, given as data. The methods above use it, and so can a network server.
    ///
    /// # Errors
    ///
    /// Any `CallError`. Which errors are possible depends on the request.
    pub async fn request(&self, request: Request) -> Result<Response, CallError> {
        if let Err(error) = self.check_size(&request) {
            return Err(self.reject(RejectionKind::TooLarge, error.to_string()));
        }
        let may_leave_process = self.engine.is_remote || self.forwarder.is_some();
        let is_valid_elsewhere = may_leave_process && refusal(&request).is_none();
        match self.request_or_forward(request).await {
            // No item is empty, so this stands for the size limit of the other process.
            Err(CallError::Request(RequestError::Refused(Error::EmptyItem)))
                if is_valid_elsewhere =>
            {
                let why = "the request exceeds the limit of the member that serves it; split it, or raise \
                    `max_request_bytes` there";
                Err(self.reject(RejectionKind::TooLarge, why))
            }
            answer => answer,
        }
    }

    async fn request_or_forward(&self, request: Request) -> Result<Response, CallError> {
        let own = matches!(request, Request::Promote | Request::Demote);
        let Some(Forwarder(forwarder)) = self.forwarder.as_ref().filter(|_| !own) else {
            return self.request_here(request).await;
        };
        match self.request_here(request.clone()).await {
            Err(CallError::Request(RequestError::NotPrimary { leader: Some(leader) })) => {
                // The response may never arrive, so also watch for the local engine's exit.
                tokio::select! {
                    biased;
                    answer = forwarder.forward(leader, request) => match answer {
                        // It is the leader that has stopped, not this member: the caller can retry.
                        Err(RequestError::Stopped) => Err(RequestError::NotPrimary { leader: None }.into()),
                        answer => Ok(answer?),
                    },
                    _ = self.ended() => Err(RequestError::Unknown.into()),
                }
            }
            answer => answer,
        }
    }

    /// Sends a request to the local member.
    async fn request_here(&self, request: Request) -> Result<Response, CallError> {
        // A lease must not expire because changes blocked on the disk hold all permits.
        let has_permit = !matches!(request, Request::Renew { .. });
        if has_permit {
            // The driver releases the permit when the request ends.
            self.acquire_permit().await?.forget();
        }
        let ticket = Ticket(self.number());
        let (reply, answer) = oneshot::channel();
        let (cause, rejection) = self.engine.is_remote.then(oneshot::channel).unzip();
        let caller = Caller { reply, cause, has_permit };
        self.send(Call::Request { received: self.engine.clock.now(), ticket, request, caller })?;
        let mut cancel = CancelOnDrop { calls: &self.calls, ticket, ended: false };
        let answer = answer.await;
        cancel.ended = true;
        if let Some(rejection) = rejection.and_then(|mut it| it.try_recv().ok()) {
            self.report(&rejection);
            if answer.is_err() {
                return Err(rejection.into());
            }
        }
        Ok(answer.map_err(|_| self.engine.ended.torn_down())??)
    }

    /// Waits for capacity in the engine.
    async fn acquire_permit(&self) -> Result<SemaphorePermit<'_>, CallError> {
        if let Ok(permit) = self.engine.permits.try_acquire() {
            return Ok(permit);
        }
        tokio::select! {
            biased;
            permit = self.engine.permits.acquire() => Ok(permit.expect("the semaphore is never closed")),
            () = self.engine.ended.closed() => Err(self.engine.ended.error()),
        }
    }

    /// Waits for the engine to exit and returns the reason.
    pub(super) async fn ended(&self) -> CallError {
        self.engine.ended.closed().await;
        self.engine.ended.torn_down()
    }

    /// A unique number for a ticket or a subscriber.
    pub(super) fn number(&self) -> u64 {
        self.engine.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    async fn granted(&self, request: Request) -> Result<Granted, CallError> {
        let Response::Granted { id, ttl, index } = self.request(request).await? else {
            unreachable!("unexpected response to a grant")
        };
        Ok(Granted { id, ttl, index })
    }

    async fn applied(&self, request: Request) -> Result<LogIndex, CallError> {
        let Response::Applied { index } = self.request(request).await? else {
            unreachable!("unexpected response to a change")
        };
        Ok(index)
    }

    async fn done(&self, request: Request) -> Result<(), CallError> {
        let Response::Done = self.request(request).await? else {
            unreachable!("unexpected response to a role change")
        };
        Ok(())
    }

    pub(super) fn send(&self, call: Call) -> Result<(), CallError> {
        self.calls.send(call).map_err(|_| self.engine.ended.error())
    }
}

/// Cancels the request if dropped before the response arrives.
struct CancelOnDrop<'a> {
    calls: &'a mpsc::UnboundedSender<Call>,
    ticket: Ticket,
    ended: bool,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if !self.ended {
            // The engine may have ended.
            let _ = self.calls.send(Call::Forget(self.ticket));
        }
    }
}

/// The clock of an engine, as its handles read it.
#[derive(Clone)]
struct Clock(Arc<dyn Fn() -> Instant + Send + Sync>);

impl Clock {
    fn of(runtime: &Arc<impl Runtime>) -> Self {
        let runtime = runtime.clone();
        Self(Arc::new(move || runtime.now()))
    }

    fn now(&self) -> Instant {
        (self.0)()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Clock").field(&self.now()).finish()
    }
}

/// The driver's side of a handle's channels.
pub(super) struct DriverSide {
    pub(super) calls: mpsc::UnboundedReceiver<Call>,
    pub(super) permits: Arc<Semaphore>,
    pub(super) aborted: Arc<AtomicBool>,
    pub(super) end: ExitSender,
}

/// Creates a handle and its driver side.
pub(super) fn handle(queue: usize, runtime: &Arc<impl Runtime>) -> (Handle, DriverSide) {
    let platform = runtime.simulated_platform();
    let (sender, calls) = mpsc::unbounded_channel();
    let (end, ended) = exit::channel();
    let permits = Arc::new(Semaphore::new(queue.min(Semaphore::MAX_PERMITS)));
    let aborted = Arc::new(AtomicBool::default());
    let engine = Engine {
        permits: permits.clone(),
        numbers: Arc::default(),
        clock: Clock::of(runtime),
        is_simulated: platform.is_some(),
        is_remote: false,
        executor: platform.map_or_else(Executor::tokio, Executor),
        aborted: aborted.clone(),
        ended,
        max_request_bytes: usize::MAX,
        on_rejection: None,
    };
    let handle = Handle { calls: sender, engine: Arc::new(engine), forwarder: None };
    (handle, DriverSide { calls, permits, aborted, end })
}
