//! The host's replicated tables, updated in the same transactions as the leases.

use std::io::{BufRead, Write};
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use redb::{ReadTransaction, WriteTransaction};

use super::error::{panic_message, redb_error};
use crate::backend::error::BackendError;
use crate::{Change, HostCommand, LeaseId, LogIndex};

/// The host's state machine: its own tables, changed by [commands](crate::HostCommand) in the lease
/// log.
///
/// Every member applies the same commands in the same order, so they must be deterministic: no
/// clock, no randomness, no state outside these tables. An error fails the commit and stops the
/// engine. To reject a command, return a reply that says so.
///
/// This example is a counter that each command increments and returns:
///
/// ```
/// use lessor::backend::{Backend, HostTables, RedbBackend};
/// use lessor::{HostCommand, LogIndex};
/// use lessor::redb::{self, ReadTransaction, ReadableTable, TableDefinition, TableError, WriteTransaction};
///
/// const COUNTER: TableDefinition<(), u64> = TableDefinition::new("counter");
///
/// struct Counter;
///
/// impl HostTables for Counter {
///     fn apply(
///         &mut self,
///         write: &WriteTransaction,
///         _: LogIndex,
///         _: &HostCommand,
///     ) -> Result<Vec<u8>, redb::Error> {
///         let mut counter = write.open_table(COUNTER)?;
///         let next = counter.get(())?.map_or(0, |count| count.value()) + 1;
///         counter.insert((), next)?;
///         Ok(next.to_le_bytes().into())
///     }
///
///     fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
///         let count = match read.open_table(COUNTER) {
///             // Only the first command creates the table.
///             Err(TableError::TableDoesNotExist(_)) => 0,
///             counter => counter?.get(())?.map_or(0, |count| count.value()),
///         };
///         Ok(count.to_le_bytes().into())
///     }
///
///     fn restore(&mut self, write: &WriteTransaction, saved: &[u8]) -> Result<(), redb::Error> {
///         let count = saved.try_into().map_or(0, u64::from_le_bytes);
///         write.open_table(COUNTER)?.insert((), count)?;
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path().join("leases.redb");
/// let mut store = RedbBackend::open(path)?.host_tables(Counter);
/// assert_eq!(store.host_state()?, 0_u64.to_le_bytes());
///
/// let leases = lessor::open_store(store, lessor::Config::default()).await?;
/// assert_eq!(leases.host(HostCommand::default()).await?.reply, 1_u64.to_le_bytes());
/// # Ok(()) }
/// ```
pub trait HostTables: Send + 'static {
    /// Applies a command, and returns the reply for its client.
    ///
    /// The transaction may be rolled back and retried, so keep no state outside it. It may use
    /// every table except `lessor.*`.
    ///
    /// # Errors
    ///
    /// A storage error.
    fn apply(
        &mut self,
        write: &WriteTransaction,
        index: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error>;

    /// Deletes the values of a lease that has ended, in the transaction of its revoke. Unlike the range deleter, it is
    /// also called for a lease without items, so tables that know each value's lease need no items. The default does
    /// nothing.
    ///
    /// # Errors
    ///
    /// A storage error.
    fn delete_values_of(
        &mut self,
        write: &WriteTransaction,
        lease: LeaseId,
    ) -> Result<(), redb::Error> {
        let _ = (write, lease);
        Ok(())
    }

    /// Serializes these tables into a snapshot for a lagging member. It may be called before any
    /// command has created a table.
    ///
    /// # Errors
    ///
    /// A storage error. After an error or a panic this member keeps serving, logs the reason and
    /// retries.
    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error>;

    /// Replaces these tables by another member's [snapshot](Self::save). `saved` is empty if that
    /// member had no state.
    ///
    /// # Errors
    ///
    /// A storage error.
    fn restore(&mut self, write: &WriteTransaction, saved: &[u8]) -> Result<(), redb::Error>;

    /// Writes the same bytes as [`save`](Self::save) to a buffered stream. The default calls `save`. Implement this
    /// and [`restore_from`](Self::restore_from) if the tables should not be held in memory as a whole.
    ///
    /// # Errors
    ///
    /// A storage or stream error.
    fn save_to(&mut self, read: &ReadTransaction, out: &mut dyn Write) -> Result<(), redb::Error> {
        Ok(out.write_all(&self.save(read)?)?)
    }

    /// [Restores](Self::restore) from a buffered stream. The default reads it to its end and calls `restore`.
    ///
    /// # Errors
    ///
    /// A storage or stream error.
    fn restore_from(
        &mut self,
        write: &WriteTransaction,
        saved: &mut dyn BufRead,
    ) -> Result<(), redb::Error> {
        let mut bytes = Vec::new();
        saved.read_to_end(&mut bytes)?;
        self.restore(write, &bytes)
    }
}

/// The host commands of one transaction.
pub(super) struct Commands<'a> {
    path: &'a Path,
    tables: Option<&'a mut dyn HostTables>,
    pub(super) replies: Vec<(LogIndex, Vec<u8>)>,
}

impl<'a> Commands<'a> {
    pub(super) fn new(path: &'a Path, tables: Option<&'a mut dyn HostTables>) -> Self {
        Self { path, tables, replies: Vec::new() }
    }

    pub(super) fn apply(
        &mut self,
        write: &WriteTransaction,
        index: LogIndex,
        command: &HostCommand,
    ) -> Result<(), BackendError> {
        let reply = self.tables()?.apply(write, index, command);
        self.replies.push((index, reply.map_err(|error| host_error(self.path, "apply", error))?));
        Ok(())
    }

    pub(super) fn delete_lease(
        &mut self,
        write: &WriteTransaction,
        lease: LeaseId,
    ) -> Result<(), BackendError> {
        let Some(tables) = &mut self.tables else { return Ok(()) };
        tables
            .delete_values_of(write, lease)
            .map_err(|error| host_error(self.path, "delete_values_of", error))
    }

    /// Replaces the host's tables by a snapshot.
    pub(super) fn restore(
        &mut self,
        write: &WriteTransaction,
        changes: &[Change],
        stream: Option<Box<dyn BufRead + Send>>,
    ) -> Result<(), BackendError> {
        if let Some(mut stream) = stream {
            let restored = self.tables()?.restore_from(write, &mut stream);
            return restored.map_err(|error| host_error(self.path, "restore_from", error));
        }
        let saved = changes.iter().find_map(|change| match change {
            Change::HostState(saved) => Some(&**saved),
            Change::Write(_) | Change::RangeDelete(_) | Change::Host(..) => None,
        });
        if saved.is_none() && self.tables.is_none() {
            return Ok(());
        }
        let restored = self.tables()?.restore(write, saved.unwrap_or_default());
        restored.map_err(|error| host_error(self.path, "restore", error))
    }

    /// The error for a failed deletion, if it cannot be deferred.
    pub(super) fn must_delete(&self, reason: &str) -> Option<BackendError> {
        self.tables.is_some().then(|| {
            let path = self.path.display();
            BackendError::other(format!("{path}: the keys of a lease cannot be deleted: {reason}"))
        })
    }

    fn tables(&mut self) -> Result<&mut dyn HostTables, BackendError> {
        match &mut self.tables {
            Some(tables) => Ok(&mut **tables),
            None => Err(BackendError::other(format!(
                "{}: the log has a host command, but no host tables are set; open the store with \
                 `RedbBackend::host_tables`, as on the member that proposed it",
                self.path.display()
            ))),
        }
    }
}

/// Runs a read-only host method. Catching its panic is safe, since the store is unchanged.
pub(super) fn read_host<T>(
    path: &Path,
    method: &str,
    read: impl FnOnce() -> Result<T, redb::Error>,
) -> Result<T, BackendError> {
    match panic::catch_unwind(AssertUnwindSafe(read)) {
        Ok(result) => result.map_err(|error| blame_host(path, method, &error.to_string())),
        Err(panic) => Err(blame_host(path, method, panic_message(&*panic))),
    }
}

/// A missing or mistyped table of the host is a bug in the host, not corruption.
fn host_error(path: &Path, method: &str, error: redb::Error) -> BackendError {
    if matches!(error, redb::Error::Io(_) | redb::Error::PreviousIo | redb::Error::Corrupted(_)) {
        return redb_error(path, "write", error);
    }
    blame_host(path, method, &error.to_string())
}

fn blame_host(path: &Path, method: &str, reason: &str) -> BackendError {
    let path = path.display();
    BackendError::other(format!(
        "{path}: `HostTables::{method}` failed: {reason}; check its implementation"
    ))
}
