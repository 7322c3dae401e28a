//! The check that a store still has its lock.

use std::fmt;

use super::error::BackendError;

/// Confirms that a store still has its lock; see [`Backend::lock_check`](super::Backend::lock_check).
///
/// It is separate from the store, so that a renew does not wait for a commit in flight. So give it a connection of its
/// own, usually the one that holds the lock.
///
/// ```
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicBool, Ordering};
///
/// use lessor::backend::{BackendError, LockCheck};
///
/// let is_connected = Arc::new(AtomicBool::new(true));
/// let session = is_connected.clone();
/// let mut check = LockCheck::new(move || match session.load(Ordering::SeqCst) {
///     true => Ok(()),
///     false => Err(BackendError::other("the session that held the lock has ended")),
/// });
/// assert!(check.run().is_ok());
/// is_connected.store(false, Ordering::SeqCst);
/// assert!(check.run().is_err());
/// ```
pub struct LockCheck(Box<dyn FnMut() -> Result<(), BackendError> + Send>);

impl LockCheck {
    /// Wraps a function that succeeds only if no other engine had opened the store when the call began. The function may
    /// block, and must not rely on the result of an earlier call.
    pub fn new(check: impl FnMut() -> Result<(), BackendError> + Send + 'static) -> Self {
        Self(Box::new(check))
    }

    /// Runs the check. A host that drives a [`Member`](crate::Member) itself calls this for each
    /// [`Output::Confirm`](crate::Output::Confirm), before it starts the ReadIndex round.
    ///
    /// # Errors
    ///
    /// The lock is lost, or may be. The engine must end.
    pub fn run(&mut self) -> Result<(), BackendError> {
        (self.0)()
    }
}

impl fmt::Debug for LockCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LockCheck")
    }
}
