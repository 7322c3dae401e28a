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

    /// Waits for the lock, in the order in which the requests reached the log. Dropping the future leaves the queue.
    ///
    /// # Errors
    ///
    /// If the session or the engine ends, or [`Error::Call`] if a [quota or limit](crate::driver::Handle::on_rejection)
    /// refuses it. No refusal takes away a lock that was granted.
    pub async fn lock(&self) -> Result<MutexGuard, Error> {
        MutexGuard::acquire(&self.session, &self.queue, Mode::Lock).await
    }

    /// Takes the lock unless another caller holds it or came first. Of simultaneous callers one wins, unless another
    /// stalls for a second during its call.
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
