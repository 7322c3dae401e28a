//! Raft's log, vote and last snapshot, in redb. To keep the example short, it fsyncs on the caller's task.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

use lessor::redb::{Database, ReadableDatabase as _, ReadableTable as _};
use lessor::redb::{TableDefinition, WriteTransaction};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, VoteOf};
use openraft::{LogState, RaftLogReader};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::glue::Snapshot;
use crate::{Error, Types};

const ENTRIES: TableDefinition<u64, &[u8]> = TableDefinition::new("entries");
const STATE: TableDefinition<&str, &[u8]> = TableDefinition::new("state");

#[derive(Clone)]
pub(crate) struct LogStore(Arc<Database>);

impl LogStore {
    pub(crate) fn open(database: Arc<Database>) -> io::Result<Self> {
        let store = Self(database);
        store.write(|write| {
            write.open_table(ENTRIES)?;
            write.open_table(STATE)?;
            Ok(())
        })?;
        Ok(store)
    }

    pub(crate) fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        Ok(self.get("snapshot")?.map(|(meta, snapshot)| Snapshot { meta, snapshot }))
    }

    /// Stores a snapshot, unless a later one is stored: the leader may have sent one while this one was being built.
    pub(crate) fn save_snapshot(&self, Snapshot { meta, snapshot }: &Snapshot) -> io::Result<()> {
        self.write(|write| {
            let stored: Option<SnapshotMetaOf<Types>> = self.get("snapshot")?;
            if stored.is_some_and(|stored| stored.last_log_id > meta.last_log_id) {
                return Ok(());
            }
            put(write, "snapshot", &(meta, snapshot))
        })
    }

    /// Reads a value from `STATE`. `T` may cover only its first fields, such as the metadata of a snapshot.
    fn get<T: DeserializeOwned>(&self, key: &str) -> io::Result<Option<T>> {
        let get = || -> Result<_, Error> {
            let value = self.0.begin_read()?.open_table(STATE)?.get(key)?;
            Ok(value.map(|it| postcard::from_bytes(it.value())).transpose()?)
        };
        get().map_err(io::Error::other)
    }

    fn write(&self, change: impl FnOnce(&WriteTransaction) -> Result<(), Error>) -> io::Result<()> {
        let write = self.0.begin_write().map_err(io::Error::other)?;
        change(&write).map_err(io::Error::other)?;
        write.commit().map_err(io::Error::other)
    }
}

fn put(write: &WriteTransaction, key: &str, value: &impl Serialize) -> Result<(), Error> {
    write.open_table(STATE)?.insert(key, &*postcard::to_stdvec(value)?)?;
    Ok(())
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let read = || -> Result<_, Error> {
            let entries = self.0.begin_read()?.open_table(ENTRIES)?;
            entries.range(range)?.map(|row| Ok(postcard::from_bytes(row?.1.value())?)).collect()
        };
        read().map_err(io::Error::other)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        self.get("vote")
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let last = || -> Result<Option<EntryOf<Types>>, Error> {
            let entries = self.0.begin_read()?.open_table(ENTRIES)?;
            Ok(entries.last()?.map(|(_, it)| postcard::from_bytes(it.value())).transpose()?)
        };
        let last = last().map_err(io::Error::other)?.map(|entry| entry.log_id);
        let last_purged_log_id = self.get("purged")?;
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.write(|write| put(write, "vote", vote))
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        self.write(|write| {
            let mut table = write.open_table(ENTRIES)?;
            for entry in entries {
                table.insert(entry.log_id.index, &*postcard::to_stdvec(&entry)?)?;
            }
            Ok(())
        })?;
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let first = last.map_or(0, |id| id.index + 1);
        self.write(|write| Ok(write.open_table(ENTRIES)?.retain_in(first.., |_, _| false)?))
    }

    async fn purge(&mut self, last: LogIdOf<Types>) -> io::Result<()> {
        self.write(|write| {
            write.open_table(ENTRIES)?.retain_in(..=last.index, |_, _| false)?;
            put(write, "purged", &last)
        })
    }
}
