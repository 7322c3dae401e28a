//! A fair distributed lock.

use super::attempt::Mode;
use super::queue::Queue;
use super::{Error, MutexGuard, Session};

/// A lock by name. It is not reentrant: callers exclude each other even if they share a session.
#[derive(Clone, Debug)]
pub struct Mutex {
    session: Session,
    queue: Queue,
}

impl Mutex {
    /// Names a lock, with 1 to 1,024 arbitrary bytes. Locks, elections and items do not share their names.
    ///
    /// # Errors
    ///
    /// [`Error::EmptyName`] or [`Error::NameTooLong`].
    pub fn new(session: &Session, name: impl AsRef<[u8]>) -> Result<Self, Error> {
        Ok(Self { queue: Queue::new("lock", name.as_ref())?, session: session.clone() })
    }

    /// Waits for the lock. Callers get it in the order in which their requests reached the log. Dropping the future
    /// removes the caller from the queue.
    ///
    /// # Errors
    ///
    /// Fails if the session or the engine ends, or with [`Error::Call`] if a
    /// [quota or limit](crate::driver::Handle::on_rejection) rejects a request. A rejection never takes away a lock
    /// that was granted.
    pub async fn lock(&self) -> Result<MutexGuard, Error> {
        MutexGuard::acquire(&self.session, &self.queue, Mode::Lock).await
    }

    /// Takes the lock, or returns `None` if another caller holds it or came first. One of several simultaneous callers
    /// wins, unless another of them stalls for a second during its call.
    ///
    /// # Errors
    ///
    /// As [`lock`](Self::lock).
    pub async fn try_lock(&self) -> Result<Option<MutexGuard>, Error> {
        match MutexGuard::acquire(&self.session, &self.queue, Mode::TryLock).await {
            Err(Error::LockLost) => Ok(None),
            result => result.map(Some),
        }
    }
}
