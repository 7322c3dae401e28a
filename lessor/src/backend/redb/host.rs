//! Tables of the host that change by its commands, in the transactions of the leases.

use std::io::{BufRead, Write};
use std::panic::{self, AssertUnwindSafe};
use std::path::Path;

use redb::{ReadTransaction, WriteTransaction};

use super::error::{redb_error, text_of};
use crate::backend::BackendError;
use crate::{Change, HostCommand, LogIndex};

/// What a host keeps beside its leases, in tables of its own, and changes by
/// [commands](crate::HostCommand) in their log.
///
/// Every member carries out the same commands in the same order, so they must come to the same on each: nothing
/// in them may depend on a clock, on chance, or on what is not in these tables. An error fails the commit and
/// ends the engine. What the host refuses is a reply.
///
/// A number that each command raises, and that is its reply. `docs/EMBEDDING.md` has values that go with their lease.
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
/// # let folder = tempfile::tempdir()?;
/// # let path = folder.path().join("leases.redb");
/// let mut store = RedbBackend::open(path)?.host_tables(Counter);
/// assert_eq!(store.host_state()?, 0_u64.to_le_bytes());
///
/// let leases = lessor::open_store(store, lessor::Config::default()).await?;
/// assert_eq!(leases.host(HostCommand::default()).await?.reply, 1_u64.to_le_bytes());
/// # Ok(()) }
/// ```
pub trait HostTables: Send + 'static {
    /// Carries out a command, and returns the reply to whoever has made it.
    ///
    /// The transaction may be undone and begun again, so keep nothing outside of it. It may use every table
    /// except `lessor.*`.
    ///
    /// # Errors
    ///
    /// That of the store.
    fn apply(
        &mut self,
        write: &WriteTransaction,
        index: LogIndex,
        command: &HostCommand,
    ) -> Result<Vec<u8>, redb::Error>;

    /// Returns everything in these tables, for a member that is too far behind to carry out each command.
    /// It may be called before any command has created a table.
    ///
    /// # Errors
    ///
    /// That of the store. After an error or a panic this member keeps serving, logs the reason and retries.
    fn save(&mut self, read: &ReadTransaction) -> Result<Vec<u8>, redb::Error>;

    /// Puts what another member has [saved](Self::save) in place of everything in these tables. It is empty if that
    /// member had nothing.
    ///
    /// # Errors
    ///
    /// That of the store.
    fn restore(&mut self, write: &WriteTransaction, saved: &[u8]) -> Result<(), redb::Error>;

    /// Writes the same bytes as [`save`](Self::save) to a buffered stream. The default calls `save`. Implement this
    /// and [`restore_from`](Self::restore_from) if the tables should not be held in memory as a whole.
    ///
    /// # Errors
    ///
    /// That of the store or the stream.
    fn save_to(&mut self, read: &ReadTransaction, out: &mut dyn Write) -> Result<(), redb::Error> {
        Ok(out.write_all(&self.save(read)?)?)
    }

    /// [Restores](Self::restore) from a buffered stream. The default reads it to its end and calls `restore`.
    ///
    /// # Errors
    ///
    /// That of the store or the stream.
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

/// The commands of the host in one transaction.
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

    /// Puts the state of another member in place of everything.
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

    /// Why a deletion that has failed for this reason cannot wait, if it cannot.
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
                "{}: the log has a command of the host, and nobody to carry it out; open the store with \
                 `RedbBackend::host_tables`, as on the member that has taken the command",
                self.path.display()
            ))),
        }
    }
}

/// Runs a method of the host that only reads, so that a panic in it leaves the store intact.
pub(super) fn read_host<T>(
    path: &Path,
    method: &str,
    read: impl FnOnce() -> Result<T, redb::Error>,
) -> Result<T, BackendError> {
    match panic::catch_unwind(AssertUnwindSafe(read)) {
        Ok(result) => result.map_err(|error| blame_host(path, method, &error.to_string())),
        Err(panic) => Err(blame_host(path, method, text_of(&*panic))),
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
