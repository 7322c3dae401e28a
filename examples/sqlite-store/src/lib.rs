//! A store of leases on SQLite, with an application's values in the same database.
//!
//! A host command sets each of its items to its payload. A value ends with its lease.

use std::fs::{File, TryLockError};
use std::path::Path;

use lessor::backend::{Backend, BackendError, Stored};
use lessor::{
    Change, Digest, HostCommand, LeaseId, LeaseRecord, LogIndex, Snapshot, Transaction, Ttl, Write,
};
use rusqlite::{Connection, OptionalExtension as _, Row, TransactionBehavior, params};

type Error = Box<dyn std::error::Error + Send + Sync>;

// SQLite's integers are signed, so indexes, digests and salts are stored by their bits.
const SCHEMA: &str = "
    PRAGMA busy_timeout = 60000;
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    PRAGMA fullfsync = ON;
    BEGIN IMMEDIATE;
    CREATE TABLE IF NOT EXISTS leases (id INTEGER PRIMARY KEY, ttl_ms INTEGER NOT NULL, remaining_ms INTEGER) STRICT;
    CREATE TABLE IF NOT EXISTS items (key BLOB PRIMARY KEY, lease INTEGER NOT NULL) STRICT;
    CREATE TABLE IF NOT EXISTS app_values (key BLOB PRIMARY KEY, value BLOB NOT NULL) STRICT;
    CREATE TABLE IF NOT EXISTS meta (applied INTEGER NOT NULL, digest INTEGER NOT NULL, salt INTEGER NOT NULL) STRICT;
    INSERT INTO meta SELECT 0, 0, random() WHERE NOT EXISTS (SELECT * FROM meta);
    COMMIT;
";

pub struct SqliteStore {
    connection: Connection,
    replies: Vec<(LogIndex, Vec<u8>)>,
    /// The lock file. It is the last field, so that the lock is released after the connection has closed.
    _lock: File,
}

impl SqliteStore {
    /// Opens the database, and creates it if it is missing. It fails if another engine has it open.
    pub fn open(path: &Path) -> Result<Self, BackendError> {
        let connection = Connection::open(path).map_err(BackendError::other)?;
        let lock = lock(path)?;
        connection.execute_batch(SCHEMA).map_err(BackendError::other)?;
        Ok(Self { connection, replies: Vec::new(), _lock: lock })
    }

    /// Reads a value. While an engine has the store, call [`get`] on a connection of your own.
    pub fn get(&self, key: &[u8]) -> rusqlite::Result<Option<Vec<u8>>> {
        get(&self.connection, key)
    }

    fn read(&mut self) -> Result<Stored, Error> {
        let read = self.connection.transaction()?;
        let (applied, digest, salt): (i64, i64, i64) =
            read.query_row("SELECT applied, digest, salt FROM meta", [], |row| row.try_into())?;
        let leases = read
            .prepare("SELECT id, ttl_ms, remaining_ms FROM leases")?
            .query_and_then([], read_lease)?
            .collect::<Result<_, _>>()?;
        let items = read
            .prepare("SELECT key, lease FROM items")?
            .query_and_then([], |row| {
                Ok((row.get::<_, Vec<u8>>(0)?.into(), lease_id(row.get(1)?)?))
            })?
            .collect::<Result<_, Error>>()?;
        Ok(Stored {
            applied: LogIndex(applied.cast_unsigned()),
            digest: Digest::from_u64(digest.cast_unsigned()),
            id_salt: salt.cast_unsigned(),
            snapshot: Snapshot { leases, items },
        })
    }

    /// Commits a transaction. The inner error reports a transaction that is out of order.
    fn write(&mut self, transaction: Transaction) -> Result<Result<(), BackendError>, Error> {
        let Transaction { after, applied, digest, reset, changes } = transaction;
        // A deferred transaction would fail if another connection wrote between its read and its first write.
        let write = self.connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        let stored: i64 = write.query_row("SELECT applied FROM meta", [], |row| row.get(0))?;
        let stored = LogIndex(stored.cast_unsigned());
        if stored != after {
            return Ok(Err(BackendError::OutOfOrder { after, stored }));
        }
        if reset {
            write
                .execute_batch("DELETE FROM leases; DELETE FROM items; DELETE FROM app_values;")?;
        }
        let mut replies = Vec::new();
        for change in changes {
            match change {
                Change::Write(row) => write_row(&write, row)?,
                Change::RangeDelete(ended) => {
                    for item in ended.items {
                        write.execute("DELETE FROM items WHERE key = ?", [item.key()])?;
                        write.execute("DELETE FROM app_values WHERE key = ?", [item.key()])?;
                    }
                }
                Change::Host(index, command) => replies.push((index, apply(&write, &command)?)),
                Change::HostState(state) => restore(&write, &state)?,
            }
        }
        let meta = [applied.0.cast_signed(), digest.as_u64().cast_signed()];
        write.execute("UPDATE meta SET applied = ?, digest = ?", meta)?;
        write.commit()?;
        self.replies = replies;
        Ok(Ok(()))
    }

    /// Encodes the application's values for a snapshot. Each key and each value is prefixed with its length.
    fn save(&self) -> Result<Vec<u8>, Error> {
        let mut select =
            self.connection.prepare("SELECT key, value FROM app_values ORDER BY key")?;
        let mut rows = select.query([])?;
        let mut state = Vec::new();
        while let Some(row) = rows.next()? {
            for field in [row.get::<_, Vec<u8>>(0)?, row.get(1)?] {
                state.extend(u32::try_from(field.len())?.to_le_bytes());
                state.extend(field);
            }
        }
        Ok(state)
    }
}

impl Backend for SqliteStore {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.read().map_err(BackendError::other)
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.write(transaction).map_err(BackendError::other)?
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        std::mem::take(&mut self.replies)
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        self.save().map_err(BackendError::other)
    }
}

/// Reads a value.
pub fn get(connection: &Connection, key: &[u8]) -> rusqlite::Result<Option<Vec<u8>>> {
    connection
        .query_row("SELECT value FROM app_values WHERE key = ?", [key], |row| row.get(0))
        .optional()
}

/// Takes an exclusive lock, since SQLite's own locks last only for a transaction. The lock file is beside the
/// database's canonical path, so that a symbolic link leads to the same lock.
fn lock(path: &Path) -> Result<File, BackendError> {
    let failed = |error| BackendError::Io { path: path.to_owned(), doing: "lock", error };
    let file = File::create(path.canonicalize().map_err(failed)?.with_added_extension("lock"))
        .map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(BackendError::Locked { path: path.to_owned() }),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

fn write_row(write: &Connection, row: Write) -> rusqlite::Result<()> {
    let millis = |ttl: Ttl| ttl.as_millis().cast_signed();
    match row {
        Write::PutLease(LeaseRecord { id, ttl, remaining }) => write.execute(
            "REPLACE INTO leases VALUES (?, ?, ?)",
            params![id.get(), millis(ttl), remaining.map(millis)],
        ),
        Write::DeleteLease(id) => write.execute("DELETE FROM leases WHERE id = ?", [id.get()]),
        Write::PutItem(item, id) => {
            write.execute("REPLACE INTO items VALUES (?, ?)", params![item.key(), id.get()])
        }
        // The item is only detached, so its value stays.
        Write::DeleteItem(item) => write.execute("DELETE FROM items WHERE key = ?", [item.key()]),
    }
    .map(drop)
}

/// Applies a host command. The reply is the previous value of its last item.
fn apply(write: &Connection, command: &HostCommand) -> rusqlite::Result<Vec<u8>> {
    let mut replaced = None;
    for item in &command.items {
        replaced = get(write, item.key())?;
        write.execute("REPLACE INTO app_values VALUES (?, ?)", [item.key(), &command.payload])?;
    }
    Ok(replaced.unwrap_or_default())
}

fn restore(write: &Connection, mut state: &[u8]) -> Result<(), Error> {
    while !state.is_empty() {
        let row = take_field(&mut state).zip(take_field(&mut state));
        write.execute(
            "INSERT INTO app_values VALUES (?, ?)",
            row.ok_or("the snapshot is cut off")?,
        )?;
    }
    Ok(())
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
    bytes.split_off(..usize::try_from(length).ok()?)
}

fn read_lease(row: &Row<'_>) -> Result<LeaseRecord, Error> {
    let (id, ttl, remaining): (i64, i64, Option<i64>) = row.try_into()?;
    let from_millis = |millis: i64| Ttl::from_millis(millis.cast_unsigned());
    Ok(LeaseRecord {
        id: lease_id(id)?,
        ttl: from_millis(ttl),
        remaining: remaining.map(from_millis),
    })
}

fn lease_id(id: i64) -> Result<LeaseId, Error> {
    Ok(LeaseId::new(id).ok_or("the store has a lease with the ID 0")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No test on Linux can observe `fullfsync`, and one of the timeout would have to wait for it.
    #[test]
    fn connection_has_the_settings_of_the_guide() {
        let directory = tempfile::tempdir().unwrap();
        let store = SqliteStore::open(&directory.path().join("leases.sqlite")).unwrap();
        for (name, value) in [("busy_timeout", 60_000), ("synchronous", 2), ("fullfsync", 1)] {
            assert_eq!(
                store.connection.pragma_query_value(None, name, |row| row.get(0)),
                Ok(value)
            );
        }
    }
}
