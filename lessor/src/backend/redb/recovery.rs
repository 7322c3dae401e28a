//! The first start on a store that `lessor-raft` has recovered. None of this is a stable API.

use std::time::Duration;

use redb::{Database, ReadableDatabase as _, WriteTransaction};

use super::RedbBackend;
use super::error::redb_error;
use super::tables::META;
use crate::backend::{Backend as _, BackendError, Stored};
use crate::{Change, Config, LogIndex, Transaction, Write};

/// The key in `lessor.meta` of the applied index at the last recovery. Any later entry outdates it.
const RECOVERED_AT: &str = "recovered_at";

#[doc(hidden)]
impl RedbBackend {
    /// Notes that the state at `applied` may lack acknowledged writes.
    pub fn mark_recovered(write: &WriteTransaction, applied: LogIndex) -> Result<(), redb::Error> {
        write.open_table(META)?.insert(RECOVERED_AT, applied.0)?;
        Ok(())
    }

    /// Whether the state at `applied` was [marked](Self::mark_recovered).
    pub fn is_recovered(database: &Database, applied: LogIndex) -> Result<bool, redb::Error> {
        let marked = database.begin_read()?.open_table(META)?.get(RECOVERED_AT)?;
        Ok(marked.is_some_and(|index| index.value() == applied.0))
    }

    /// Retires the leases of a recovered store, and returns how long its engine must wait before it serves. Any other
    /// store is left as it is, and needs no wait.
    pub fn retire_if_recovered(&mut self, config: &Config) -> Result<Duration, BackendError> {
        let is_recovered = Self::is_recovered(&self.database, self.applied);
        if !is_recovered.map_err(|error| redb_error(&self.path, "read", error))? {
            return Ok(Duration::ZERO);
        }
        let mut stored = self.load()?;
        let mut changes = Vec::new();
        for lease in &mut stored.snapshot.leases {
            stored.digest.remove_lease(lease);
            *lease = lease.retired();
            stored.digest.add_lease(lease);
            changes.push(Change::Write(Write::PutLease(*lease)));
        }
        let wait = config.recovery_wait(&stored.snapshot.leases);
        self.rewrite(stored, changes).map(|()| wait)
    }

    /// Raises the applied index by at least one, and to at least `index`.
    #[cfg(feature = "tokio")]
    pub(crate) fn skip_to(&mut self, index: LogIndex) -> Result<(), BackendError> {
        let stored = self.load()?;
        self.rewrite(Stored { applied: index.max(stored.applied.next()), ..stored }, Vec::new())
    }

    /// Commits changes outside any log, and keeps their result for the next load.
    fn rewrite(&mut self, result: Stored, changes: Vec<Change>) -> Result<(), BackendError> {
        let Stored { applied, digest, .. } = result;
        self.commit(Transaction { after: self.applied, applied, digest, reset: false, changes })?;
        self.stored = Some(result);
        Ok(())
    }
}
