//! A lock while it is held.

use std::future::poll_fn;
use std::pin::pin;

use tokio::sync::oneshot;

use super::attempt::{Attempt, Mode, Started};
use super::latch::SetOnDrop;
use super::queue::Queue;
use super::{Error, Session};
use crate::driver::{CallError, Executor, Milestone};
use crate::{Item, LogIndex};

/// Holds a lock, and keeps its session open. Dropping it releases the lock in the background.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct MutexGuard {
    token: LogIndex,
    ended: SetOnDrop,
    released: oneshot::Receiver<Result<(), Error>>,
    session: Session,
    _contender: Contender,
}

impl MutexGuard {
    pub(super) async fn acquire(
        session: &Session,
        queue: &Queue,
        mode: Mode,
    ) -> Result<Self, Error> {
        session.lease.check()?;
        let mut contender = Contender::new(session.lease.handle.executor(), &queue.name);
        let Started { token, ended, released } = Attempt::start(&session.lease, queue, mode);
        let token = token.await;
        session.lease.check()?;
        ended.0.check()?;
        let token = token.map_err(|_| CallError::Unattended)?;
        contender.acquire(queue.is_election, token);
        Ok(Self { token, ended, released, session: session.clone(), _contender: contender })
    }

    /// The fencing token: every later holder has a larger one. A process can pause between any check and its next
    /// write, so send the token with each write, and have the resource reject those below the largest it has seen.
    #[must_use]
    pub fn token(&self) -> LogIndex {
        self.token
    }

    /// Whether the [session is valid](Session::is_valid) and the lock is not known to be lost.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.ended.0.check().is_ok() && self.session.is_valid()
    }

    /// Returns when the lock is lost.
    pub async fn lost(&self) -> Error {
        tokio::select! {
            biased;
            reason = self.session.lost() => reason,
            reason = self.ended.0.wait() => reason,
        }
    }

    /// Runs a future while the lock is valid. It checks before each poll, so the future does not continue from an
    /// `await` after a long pause.
    ///
    /// # Errors
    ///
    /// Why the lock was lost. The future is dropped; requests that it has sent may still arrive.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, Error> {
        let mut work = pin!(work);
        let mut lost = pin!(self.lost());
        poll_fn(|cx| {
            let is_valid = self.is_valid();
            let lost = lost.as_mut().poll(cx);
            if is_valid && lost.is_pending() {
                work.as_mut().poll(cx).map(Ok)
            } else {
                lost.map(Err)
            }
        })
        .await
    }

    /// Releases the lock, and waits until that is committed.
    ///
    /// # Errors
    ///
    /// If the session ended first. The lock then ends with its lease.
    pub async fn unlock(self) -> Result<(), Error> {
        let Self { ended, released, session: _session, _contender: contender, .. } = self;
        drop((ended, contender));
        released.await.map_err(|_| CallError::Unattended)?
    }
}

/// Tells the simulator who waits for a lock and who holds it, however the wait or the hold ends.
#[derive(Debug)]
struct Contender {
    executor: Executor,
    name: Item,
    token: Option<LogIndex>,
}

impl Contender {
    fn new(executor: &Executor, name: &Item) -> Self {
        executor.report(Milestone::Waiting(name));
        Self { executor: executor.clone(), name: name.clone(), token: None }
    }

    fn acquire(&mut self, is_election: bool, token: LogIndex) {
        self.token = Some(token);
        self.executor.report(Milestone::Acquired { name: &self.name, is_election, token });
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        self.executor.report(Milestone::Left(&self.name, self.token));
    }
}
