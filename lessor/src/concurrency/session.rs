//! A lease that is kept alive.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::Error;
use super::latch::{Latch, SetOnDrop};
use crate::driver::{CallError, Executor, Handle, Milestone, Probe, may_succeed_later};
use crate::{Item, LeaseId, LogIndex, RequestError, Ttl};

/// A lease that is renewed in the background. Its locks and leaderships end with it.
///
/// Clones share the lease. It is revoked in the background once it is lost, or once all clones, mutexes, elections and
/// guards are dropped. [`close`](Self::close) waits for that.
///
/// The renews and all background work of its locks and elections run on the tokio runtime that opened the session. Any
/// other runtime may use the session, and may shut down at any time.
#[derive(Clone)]
pub struct Session {
    pub(super) lease: Arc<SessionLease>,
    _owner: Arc<SetOnDrop>,
}

/// What background tasks share, without keeping the session open.
pub(super) struct SessionLease {
    pub(super) handle: Handle,
    /// Spawns on the runtime that renews the lease, so a cleanup task cannot be dropped while its items stay alive.
    pub(super) executor: Executor,
    pub(super) id: LeaseId,
    pub(super) ended: Latch,
    /// The outcome of the revoke: [`Error::SessionClosed`] if it succeeded.
    revoked: Latch,
    probe: Probe,
    attempts: AtomicU64,
}

impl Session {
    /// Grants a lease and keeps it alive. The TTL is how long a dead holder blocks its locks. A session survives an
    /// outage of about half the TTL.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] after 30 s without a leader, or [`Error::Call`].
    pub async fn new(handle: &Handle, ttl: impl Into<Ttl>) -> Result<Self, Error> {
        let ttl = ttl.into();
        // A grant whose response is lost leaves an empty lease, which expires.
        let open = || async {
            let id = handle.grant(None, ttl).await?.id;
            match handle.keep_alive(id).await {
                Ok(alive) if alive.probe.loss().is_none() => Ok((id, alive)),
                Err(error) if !is_gone(&error) => Err(error),
                _ => Err(RequestError::Unknown.into()),
            }
        };
        let (id, mut alive) = retry_with_timeout(handle, open).await?;
        let lease = Arc::new(SessionLease {
            handle: handle.clone(),
            executor: handle.executor().pinned(),
            id,
            ended: Latch::default(),
            revoked: Latch::default(),
            probe: alive.probe.clone(),
            attempts: AtomicU64::new(0),
        });
        let unattended = [&lease.ended, &lease.revoked]
            .map(|latch| SetOnDrop(latch.clone(), Error::SessionLost(CallError::Unattended)));
        let owner = SetOnDrop(lease.ended.clone(), Error::SessionClosed);
        let session = Self { lease: lease.clone(), _owner: Arc::new(owner) };
        handle.executor().spawn(async move {
            let _unattended = unattended;
            if let Ok(error) = lease.ended.or(async { Ok(alive.lost().await) }).await {
                lease.ended.set(Error::SessionLost(error));
            }
            drop(alive);
            lease.revoked.set(
                match retry_with_timeout(&lease.handle, || lease.handle.revoke(id)).await {
                    Ok(_) => Error::SessionClosed,
                    Err(Error::Call(error)) if is_gone(&error) => Error::SessionClosed,
                    Err(error) => error,
                },
            );
        });
        Ok(session)
    }

    /// Returns the session's lease, to which you may attach items of your own.
    #[must_use]
    pub fn lease(&self) -> LeaseId {
        self.lease.id
    }

    /// Whether the lease cannot have expired yet and no loss is known. It reads the clock, so it is right even after a
    /// process pause. Once false, it stays false.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.lease
            .check()
            .inspect(|()| self.lease.handle.executor().report(Milestone::Checked))
            .is_ok()
    }

    /// Returns when the session is lost or closed, as promptly as [`KeepAlive::lost`](crate::driver::KeepAlive::lost).
    pub async fn lost(&self) -> Error {
        match self.lease.check() {
            Ok(()) => self.lease.ended.wait().await,
            Err(reason) => reason,
        }
    }

    /// Invalidates all guards of the session, then revokes the lease. Idempotent.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`] after 30 s without a leader, or [`Error::Call`]. The lease then expires.
    pub async fn close(&self) -> Result<(), Error> {
        self.lease.ended.set(Error::SessionClosed);
        let outcome = self.lease.revoked.wait().await;
        if outcome == Error::SessionClosed { Ok(()) } else { Err(outcome) }
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("lease", &self.lease.id).finish_non_exhaustive()
    }
}

impl SessionLease {
    pub(super) fn check(&self) -> Result<(), Error> {
        match self.probe.loss() {
            Some(error) => Err(self.ended.set(Error::SessionLost(error))),
            None => self.ended.check(),
        }
    }

    /// Returns an ID for a new attempt, which is unique in the cluster.
    pub(super) fn attempt_id(&self) -> String {
        format!("{}.{}", self.id, self.attempts.fetch_add(1, Ordering::Relaxed))
    }

    /// Claims an item. Returns the result, and whether a copy of the request may still be applied later.
    pub(super) async fn claim(&self, item: &Item) -> (Result<LogIndex, Error>, bool) {
        let mut is_in_doubt = false;
        let on_error = |error| is_in_doubt |= error == CallError::Request(RequestError::Unknown);
        let result = self.write(|| self.handle.claim(self.id, [item.clone()]), on_error).await;
        (result, is_in_doubt)
    }

    pub(super) async fn detach(&self, items: &[Item]) -> Result<LogIndex, Error> {
        self.write(|| self.handle.detach(self.id, items.to_vec()), drop).await
    }

    /// Ends the session because its lease is gone.
    pub(super) fn handle_revoked(&self) -> Error {
        self.handle.executor().report(Milestone::Gone(self.id));
        self.ended.set(Error::SessionLost(RequestError::from(crate::Error::LeaseNotFound).into()))
    }

    async fn write<F: Future<Output = Result<LogIndex, CallError>>>(
        &self,
        call: impl Fn() -> F,
        on_error: impl FnMut(CallError),
    ) -> Result<LogIndex, Error> {
        match self.ended.or(retry(&self.handle, call, on_error)).await {
            Err(Error::Call(error)) if is_gone(&error) => Err(self.handle_revoked()),
            result => result,
        }
    }
}

fn is_gone(error: &CallError) -> bool {
    error.refusal() == Some(crate::Error::LeaseNotFound)
}

async fn retry<T, F: Future<Output = Result<T, CallError>>>(
    handle: &Handle,
    call: impl Fn() -> F,
    mut on_error: impl FnMut(CallError),
) -> Result<T, Error> {
    let mut backoff = MIN_BACKOFF;
    loop {
        match call().await {
            Err(error) if may_succeed_later(&error) => on_error(error),
            result => return Ok(result?),
        }
        handle.executor().sleep(backoff).await;
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

async fn retry_with_timeout<T, F: Future<Output = Result<T, CallError>>>(
    handle: &Handle,
    call: impl Fn() -> F,
) -> Result<T, Error> {
    let mut last = RequestError::Unknown.into();
    let result =
        handle.executor().timeout(TIMEOUT, retry(handle, call, |error| last = error)).await;
    result.unwrap_or(Err(Error::Unavailable(last)))
}

const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// The timeout for opening and for closing a session.
const TIMEOUT: Duration = Duration::from_secs(30);
