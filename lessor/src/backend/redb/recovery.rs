//! The announcement of a recovery, which this store keeps in `lessor.meta`, and loads as a row.

use std::time::Duration;

use redb::{ReadTransaction, WriteTransaction};

use super::RedbBackend;
use super::tables::{META, MetaTable};
use crate::backend::Stored;
use crate::{Change, LogIndex, Transaction, Write};

/// The applied index at the last announcement. Any later entry outdates it.
const RECOVERED_AT: &str = "recovered_at";
/// The milliseconds that engines have waited since then.
const WAITED: &str = "recovery_waited";

impl RedbBackend {
    /// Announces a recovery of the state at `applied`, in a transaction of `lessor-raft`. Not a stable API.
    #[doc(hidden)]
    pub fn mark_recovered(write: &WriteTransaction, applied: LogIndex) -> Result<(), redb::Error> {
        let mut meta = write.open_table(META)?;
        meta.insert(RECOVERED_AT, applied.0)?;
        meta.remove(WAITED)?;
        Ok(())
    }
}

pub(super) fn load_announcement(
    read: &ReadTransaction,
    stored: &mut Stored,
) -> Result<(), redb::Error> {
    let meta = read.open_table(META)?;
    if meta.get(RECOVERED_AT)?.is_some_and(|index| index.value() == stored.applied.0) {
        let waited = meta.get(WAITED)?.map_or(0, |millis| millis.value());
        stored.snapshot.announce(Duration::from_millis(waited));
    }
    Ok(())
}

/// Only the wait after a recovery writes rows without a log entry, so any deletion is that of its announcement.
pub(super) fn save_announcement(
    meta: &mut MetaTable<'_>,
    transaction: &Transaction,
) -> Result<(), redb::StorageError> {
    if transaction.after != transaction.applied {
        return Ok(());
    }
    for change in &transaction.changes {
        if let Change::Write(Write::PutLease(row)) = change
            && row.is_announcement()
        {
            meta.insert(RECOVERED_AT, transaction.applied.0)?;
            meta.insert(WAITED, row.waited_ms())?;
        } else if let Change::Write(Write::DeleteLease(_)) = change {
            meta.remove(RECOVERED_AT)?;
            meta.remove(WAITED)?;
        }
    }
    Ok(())
}
