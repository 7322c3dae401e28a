//! Keeps a lease alive for as long as a guard lives, by the lessee's own clock.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::oneshot;

use super::executor::{Executor, Timer};
use super::platform::Milestone;
use super::{CallError, Handle, Runtime};
use crate::{Instant, LeaseId, RequestError, Ttl};

/// A guard that renews a lease until it is dropped. The lease then lasts for its remaining time.
///
/// The guard reads the clock itself, so it reports a loss even if the process was paused or the renewing task is
/// starved. A process can still pause between a check and its next action: protect shared resources with a
/// [fencing token](Handle::claim).
pub struct KeepAlive {
    pub(crate) probe: Probe,
    executor: Executor,
    /// Closes when the renewing task ends. Dropping it ends that task.
    task: oneshot::Receiver<()>,
}

impl KeepAlive {
    /// Returns when the lease is lost, with the reason. Later calls return the same reason immediately.
    ///
    /// - Immediately if the engine has ended ([`CallError::Failed`], [`RequestError::Stopped`]), or if the task that
    ///   renews the lease was dropped, for instance because its runtime shut down ([`CallError::Unattended`]).
    /// - Within a third of the TTL if the lease was revoked, because the next renew is rejected.
    /// - Otherwise at the [`deadline`](Self::deadline) ([`RequestError::Unknown`], or the error of the last renew).
    ///   A call that waits during a system suspend returns within a second of the resume.
    pub async fn lost(&mut self) -> CallError {
        loop {
            if let Some(reason) = self.probe.loss() {
                return reason;
            }
            let deadline = self.deadline();
            tokio::select! {
                biased;
                _ = &mut self.task => {}
                () = self.probe.clock.sleep(deadline) => {}
            }
        }
    }

    /// Whether the [`deadline`](Self::deadline) lies ahead and no loss is known. Once false, it stays false.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_valid = self.probe.loss().is_none();
        if is_valid {
            self.executor.report(Milestone::Checked);
        }
        is_valid
    }

    /// The earliest time at which the lease can expire: one TTL after the last successful renew was requested.
    ///
    /// The deadline is on the clock given to [`Handle::keep_alive_on`]. With [`Handle::keep_alive`], the clock starts
    /// at that call.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        lock(&self.probe.validity).deadline
    }

    /// Reads the deadline while another task awaits the guard. Only for `lessor-sim`; not a stable API.
    #[doc(hidden)]
    pub fn deadline_reader(&self) -> impl Fn() -> Instant + Send + use<> {
        let validity = self.probe.validity.clone();
        move || lock(&validity).deadline
    }

    /// The time until the [`deadline`](Self::deadline); zero if the lease is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        let remaining = self.deadline().saturating_since(self.probe.clock.read());
        if self.is_valid() { remaining } else { Duration::ZERO }
    }
}

/// Reads a guard's validity without keeping its lease alive.
#[derive(Clone)]
pub(crate) struct Probe {
    clock: Arc<dyn Clock>,
    validity: Arc<Mutex<Validity>>,
}

impl Probe {
    pub(crate) fn loss(&self) -> Option<CallError> {
        let now = self.clock.read();
        let mut validity = lock(&self.validity);
        if validity.loss.is_none() && now >= validity.deadline {
            validity.loss = Some(validity.last_error.clone());
        }
        validity.loss.clone()
    }
}

impl fmt::Debug for KeepAlive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeepAlive").field(&*lock(&self.probe.validity)).finish()
    }
}

impl Handle {
    /// Renews a lease now, and then every third of its TTL until the guard is dropped. If a renew fails but may succeed
    /// later, it tries again after a tenth of the TTL.
    ///
    /// Must be called within a tokio runtime or a simulation, which runs the renews. On Linux, Android and Apple systems
    /// the guard's clock counts system suspend; elsewhere it is the system's monotonic clock.
    ///
    /// # Errors
    ///
    /// The error of the first [`renew`](Handle::renew), if it fails.
    pub async fn keep_alive(&self, id: LeaseId) -> Result<KeepAlive, CallError> {
        let (guard, renewing) = self.keep_alive_on(Timer(self.fresh_executor()), id).await?;
        // The renewing task ends when the guard is dropped.
        self.executor().spawn(renewing);
        Ok(guard)
    }

    /// The same as [`keep_alive`](Self::keep_alive) on another runtime, whose clock the guard uses. The
    /// returned future renews the lease, so it must be run until it ends.
    ///
    /// # Errors
    ///
    /// The error of the first [`renew`](Handle::renew), if it fails.
    pub async fn keep_alive_on<R: Runtime>(
        &self,
        runtime: R,
        id: LeaseId,
    ) -> Result<(KeepAlive, impl Future<Output = ()> + Send + 'static + use<R>), CallError> {
        let asked = runtime.now();
        let ttl = self.renew(id).await?;
        let (sender, task) = oneshot::channel();
        let last_error = RequestError::Unknown.into();
        let validity = Validity { deadline: ttl.after(asked), last_error, loss: None };
        let runtime = Arc::new(runtime);
        let validity = Arc::new(Mutex::new(validity));
        let probe = Probe { clock: runtime.clone(), validity: validity.clone() };
        let guard = KeepAlive { probe, executor: self.executor().clone(), task };
        let mut link = GuardLink { validity: validity.clone(), sender };
        let lessee = Lessee { handle: self.clone(), runtime, id, validity };
        self.executor().report(Milestone::Relies(id, Some(guard.deadline())));
        let renewing = async move {
            let lost = tokio::select! {
                biased;
                () = link.sender.closed() => return lessee.report(None),
                lost = lessee.renew_until_lost(asked, ttl) => lost,
            };
            link.report(lost);
        };
        Ok((guard, renewing))
    }
}

/// Shared by a guard and its renewing task.
#[derive(Debug)]
struct Validity {
    deadline: Instant,
    /// The reason to report if the deadline passes.
    last_error: CallError,
    loss: Option<CallError>,
}

fn lock(validity: &Mutex<Validity>) -> MutexGuard<'_, Validity> {
    validity.lock().expect("no holder panics")
}

/// Records a loss before it wakes the guard, however the renewing task ends.
struct GuardLink {
    validity: Arc<Mutex<Validity>>,
    sender: oneshot::Sender<()>,
}

impl GuardLink {
    fn report(&self, reason: CallError) {
        lock(&self.validity).loss.get_or_insert(reason);
    }
}

impl Drop for GuardLink {
    fn drop(&mut self) {
        self.report(CallError::Unattended);
    }
}

/// The clock of a [`Runtime`], with its type erased.
trait Clock: Send + Sync {
    fn read(&self) -> Instant;
    fn sleep(&self, until: Instant) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

impl<R: Runtime> Clock for R {
    fn read(&self) -> Instant {
        self.now()
    }

    fn sleep(&self, until: Instant) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(self.sleep_until(until))
    }
}

/// Renews on behalf of a guard.
struct Lessee<R> {
    handle: Handle,
    runtime: Arc<R>,
    id: LeaseId,
    validity: Arc<Mutex<Validity>>,
}

impl<R: Runtime> Lessee<R> {
    async fn renew_until_lost(&self, asked: Instant, ttl: Ttl) -> CallError {
        let mut end = ttl.after(asked);
        let mut next = asked.saturating_add(ttl.as_duration() / 3);
        let mut failure = CallError::Request(RequestError::Unknown);
        loop {
            tokio::select! {
                biased;
                error = self.handle.ended() => return error,
                () = self.sleep_until(next.min(end)) => {}
            }
            let asked = self.runtime.now();
            // Report the loss now, or the holder would rely on a lease that may have expired.
            if asked >= end {
                return failure;
            }
            let renewed = tokio::select! {
                biased;
                renewed = self.handle.renew(self.id) => renewed,
                () = self.sleep_until(end) => return CallError::Request(RequestError::Unknown),
            };
            let pause = match renewed {
                Ok(ttl) => {
                    end = ttl.after(asked);
                    ttl.as_duration() / 3
                }
                Err(error) if may_succeed_later(&error) => {
                    failure = error;
                    ttl.as_duration() / 10
                }
                Err(error) => return error,
            };
            next = asked.saturating_add(pause.max(SHORTEST_PAUSE));
            let mut validity = lock(&self.validity);
            // The guard may have seen the old deadline pass, and its owner has then abandoned the lease.
            if let Some(reason) = &validity.loss {
                return reason.clone();
            }
            validity.deadline = end;
            validity.last_error = failure.clone();
            self.report(Some(end));
        }
    }

    fn report(&self, deadline: Option<Instant>) {
        self.handle.executor().report(Milestone::Relies(self.id, deadline));
    }

    /// Sleeps until `deadline`. It loops because a runtime may wake early.
    async fn sleep_until(&self, deadline: Instant) {
        while self.runtime.now() < deadline {
            self.runtime.sleep_until(deadline).await;
        }
    }
}

pub(crate) fn may_succeed_later(error: &CallError) -> bool {
    matches!(error, CallError::Request(RequestError::Unknown | RequestError::NotPrimary { .. }))
        || matches!(error, CallError::Rejected(why) if why.is_of_connection())
}

/// The minimum interval between renews.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
