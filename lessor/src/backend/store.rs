//! The storage interface.

use super::error::BackendError;
use super::lock_check::LockCheck;
use crate::{Digest, LeaseId, LogIndex, Snapshot, StateAt, Transaction};

/// A durable store of one member's leases.
///
/// Its destructor and its methods may block, except [`defer`](Self::defer). The [driver](crate::driver) calls them one at
/// a time, outside of the async threads.
///
/// **Only one engine at a time may open a store.** Renews commit nothing, so two engines would not notice each other,
/// and could each grant the same lock. [`BackendSuite`](crate::testing::BackendSuite) checks this and the other rules.
///
/// A store that keeps all transactions, and reads the state back from them:
///
/// ```
/// use std::collections::BTreeMap;
///
/// use lessor::backend::{Backend, BackendError, Stored};
/// use lessor::{Change, LogIndex, Snapshot, Transaction, Write};
///
/// #[derive(Default)]
/// struct Journal(Vec<Transaction>);
///
/// impl Backend for Journal {
///     fn load(&mut self) -> Result<Stored, BackendError> {
///         let Some(last) = self.0.last() else { return Ok(Stored::default()) };
///         let mut leases = BTreeMap::new();
///         let mut items = BTreeMap::new();
///         for transaction in &self.0 {
///             if transaction.reset {
///                 leases.clear();
///                 items.clear();
///             }
///             for change in &transaction.changes {
///                 match change {
///                     Change::Write(Write::PutLease(record)) => {
///                         leases.insert(record.id, *record);
///                     }
///                     Change::Write(Write::DeleteLease(id)) => {
///                         leases.remove(id);
///                     }
///                     Change::Write(Write::PutItem(item, id)) => {
///                         items.insert(item.clone(), *id);
///                     }
///                     Change::Write(Write::DeleteItem(item)) => {
///                         items.remove(item);
///                     }
///                     Change::RangeDelete(delete) => {
///                         items.retain(|item, _| !delete.items.contains(item));
///                     }
///                     // This host has no commands of its own.
///                     Change::Host(..) | Change::HostState(_) => {}
///                 }
///             }
///         }
///         let snapshot = Snapshot {
///             leases: leases.into_values().collect(),
///             items: items.into_iter().collect(),
///         };
///         Ok(Stored { applied: last.applied, digest: last.digest, id_salt: 0, snapshot })
///     }
///
///     fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
///         let stored = self.0.last().map_or(LogIndex(0), |last| last.applied);
///         if transaction.after != stored {
///             return Err(BackendError::OutOfOrder { after: transaction.after, stored });
///         }
///         self.0.push(transaction); // A durable one writes and fsyncs here.
///         Ok(())
///     }
/// }
///
/// let mut journal = Journal::default();
/// assert_eq!(journal.load()?, Stored::default());
/// # Ok::<(), BackendError>(())
/// ```
pub trait Backend: Send + 'static {
    /// Reads the whole store.
    ///
    /// No commit of an earlier engine may take effect after this call. On a database server one can: a `COMMIT` whose
    /// connection broke may still be running. So wait for such a commit, or make it fail.
    ///
    /// # Errors
    ///
    /// Any fault that prevents reading all of it. Nothing stored was changed.
    fn load(&mut self) -> Result<Stored, BackendError>;

    /// Stores the transaction atomically, and returns once it is durable.
    ///
    /// # Errors
    ///
    /// [`BackendError::OutOfOrder`] if the applied index is not [`Transaction::after`]. After any
    /// error the outcome is unknown, and the caller must not commit again.
    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError>;

    /// Returns a check that the store still has its lock, if it can lose that lock while it is open, as on a database
    /// server. The default returns none, which is right for a file.
    ///
    /// The driver calls this once, after `load`. It then answers a renew or a read only after a check that began after
    /// the request arrived, and ends if a check fails. Concurrent requests share a check. A store that wraps another
    /// must forward this call.
    fn lock_check(&mut self) -> Option<LockCheck> {
        None
    }

    /// The leases that hold or await a lock in the host's own tables, as loaded. The wait after a
    /// recovery covers their whole TTL. Not a stable API.
    #[doc(hidden)]
    fn lock_holders(&self) -> Vec<LeaseId> {
        Vec::new()
    }

    /// Applies the transaction in memory, in place of a [`commit`](Self::commit), and returns whether it did. The
    /// default never does.
    ///
    /// The driver calls this on its own task, followed by [`take_replies`](Self::take_replies) if it returns true. So
    /// those two calls must neither block nor take long. Defer only with a log that is durable, and that delivers its
    /// entries again after a crash. Every later call must see the transaction, and the next `commit` or
    /// [`flush`](Self::flush) must store it.
    fn defer(&mut self, transaction: &Transaction) -> bool {
        let _ = transaction;
        false
    }

    /// Commits the [deferred](Self::defer) transactions. The driver calls this 100 ms after the first of them, and
    /// before it stops.
    ///
    /// # Errors
    ///
    /// The same errors as a [commit](Self::commit), with the same consequences.
    fn flush(&mut self) -> Result<(), BackendError> {
        Ok(())
    }

    /// Takes the replies to the [host commands](crate::HostCommand) of the last commit, by log
    /// index. The default returns none.
    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        Vec::new()
    }

    /// Serializes the state that [host commands](crate::HostCommand) maintain. The default is
    /// empty.
    ///
    /// # Errors
    ///
    /// The same errors as [`load`](Self::load).
    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        Ok(Vec::new())
    }

    /// Reads a snapshot for a lagging member: the results of [`load`](Self::load) and
    /// [`host_state`](Self::host_state).
    ///
    /// # Errors
    ///
    /// The same errors as [`load`](Self::load).
    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        let stored = self.load()?;
        Ok(StateAt { host: self.host_state()?, ..stored.into() })
    }

    /// The ended leases whose keys could not be deleted from the host's tables, in the order of their ids.
    /// The default is an empty list.
    fn undeleted(&self) -> Vec<Undeleted> {
        Vec::new()
    }

    /// Retries the deletion of some [undeleted](Self::undeleted) keys, and returns once that is
    /// durable. A key that still cannot be deleted is not an error.
    ///
    /// # Errors
    ///
    /// The same errors as a [commit](Self::commit), with the same consequences.
    fn delete_again(&mut self) -> Result<(), BackendError> {
        Ok(())
    }
}

/// Allows the choice of a backend at run time.
impl<B: Backend + ?Sized> Backend for Box<B> {
    fn load(&mut self) -> Result<Stored, BackendError> {
        (**self).load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        (**self).commit(transaction)
    }

    fn lock_check(&mut self) -> Option<LockCheck> {
        (**self).lock_check()
    }

    fn lock_holders(&self) -> Vec<LeaseId> {
        (**self).lock_holders()
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        (**self).defer(transaction)
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        (**self).flush()
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        (**self).take_replies()
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        (**self).host_state()
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        (**self).whole_state()
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        (**self).undeleted()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        (**self).delete_again()
    }
}

/// The items of an ended lease whose keys are still in the host's tables.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Undeleted {
    /// The ended lease. A new lease may have the same id by now.
    pub lease: LeaseId,
    /// The number of items.
    pub items: usize,
    /// Why the last attempt to delete them failed.
    pub reason: String,
}

/// The content of a [`Backend`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stored {
    /// The applied index: the last log entry that it includes.
    pub applied: LogIndex,
    /// The digest that was stored with the state. The reader must compare it with its own.
    pub digest: Digest,
    /// The salt for generated lease IDs, unless [`Config::id_salt`](crate::Config::id_salt) is set.
    /// Zero if the store keeps none.
    pub id_salt: u64,
    /// All leases and items.
    pub snapshot: Snapshot,
}

/// A member's initial state.
impl From<Stored> for StateAt {
    fn from(Stored { applied, snapshot, .. }: Stored) -> Self {
        Self { applied, snapshot, host: Vec::new() }
    }
}
