//! The replicated state, which is the same at every member that has applied the same entries.

use alloc::vec::Vec;

use super::format::{Batch, FormatError, Saved, Write};
use crate::{
    Checkpoint, Command, Config, Error, Instant, LeaseId, LeaseRecord, Lessor, LogIndex, Response,
    Snapshot,
};

/// Issued IDs are far from those that clients choose, and exact as JSON numbers.
const FIRST_ID: u64 = 1 << 52;

#[derive(Debug)]
pub(super) struct State {
    pub(super) lessor: Lessor,
    /// The index of the last takeover.
    epoch: Option<u64>,
    /// The number of the epoch's last batch.
    number: u64,
    /// How many IDs were issued or passed over.
    issued: u64,
}

impl State {
    pub(super) fn new(config: &Config) -> Self {
        Self { lessor: Lessor::new(config), epoch: None, number: 0, issued: 0 }
    }

    /// Applies a takeover. Returns false if the host has delivered that index before.
    pub(super) fn begin_epoch(&mut self, index: u64) -> bool {
        let is_new = Some(index) > self.epoch;
        if is_new {
            self.epoch = Some(index);
            self.number = 0;
        }
        is_new
    }

    /// Returns the result of each write, or `None` if the batch is skipped.
    pub(super) fn apply(
        &mut self,
        now: Instant,
        index: u64,
        batch: Batch,
    ) -> Option<Vec<Result<Response, Error>>> {
        if Some(batch.epoch) != self.epoch || batch.number <= self.number {
            return None;
        }
        self.number = batch.number;
        let checkpoints = batch
            .checkpoints
            .into_iter()
            .map(|(id, remaining)| Checkpoint { id, remaining })
            .collect();
        let revokes = batch.expired.into_iter().map(|id| Command::Revoke { id });
        for command in [Command::Checkpoint { checkpoints }].into_iter().chain(revokes) {
            // No caller waits for these results.
            let _ = self.lessor.apply(now, command);
        }
        Some(batch.writes.into_iter().map(|it| self.write(now, LogIndex(index), it)).collect())
    }

    pub(super) fn snapshot(&self) -> Option<Saved> {
        let epoch = self.epoch?;
        let Snapshot { leases, items } = self.lessor.snapshot();
        let leases = leases.into_iter().map(|it| (it.id, it.ttl, it.remaining)).collect();
        Some(Saved { epoch, number: self.number, issued: self.issued, leases, items })
    }

    pub(super) fn restore(
        &mut self,
        now: Instant,
        saved: Option<Saved>,
    ) -> Result<(), FormatError> {
        let epoch = saved.as_ref().map(|saved| saved.epoch);
        let Saved { number, issued, leases, items, .. } = saved.unwrap_or_default();
        let leases = leases
            .into_iter()
            .map(|(id, ttl, remaining)| LeaseRecord { id, ttl, remaining })
            .collect();
        self.lessor.recover(now, &Snapshot { leases, items }).map_err(|_| FormatError::Corrupt)?;
        self.epoch = epoch;
        self.number = number;
        self.issued = issued;
        Ok(())
    }

    fn write(&mut self, now: Instant, index: LogIndex, write: Write) -> Result<Response, Error> {
        match write {
            Write::Grant { id, ttl } => {
                let id = id.unwrap_or_else(|| self.issue_id());
                self.lessor.apply(now, Command::Grant { id, ttl })?;
                Ok(Response::Granted { id, ttl, index })
            }
            Write::Revoke { id } => {
                self.lessor.apply(now, Command::Revoke { id })?;
                Ok(Response::Applied { index })
            }
        }
    }

    fn issue_id(&mut self) -> LeaseId {
        loop {
            let id = LeaseId::new(FIRST_ID.wrapping_add(self.issued).cast_signed());
            self.issued = self.issued.wrapping_add(1);
            if let Some(id) = id.filter(|id| self.lessor.lookup(*id).is_none()) {
                return id;
            }
        }
    }
}
