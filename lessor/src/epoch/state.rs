//! The replicated state, which is the same at every member that has applied the same entries.

use alloc::vec::Vec;

use super::FormatError;
use super::format::{Batch, FIRST_ID, Header, Saved, Write};
use crate::{
    Checkpoint, Command, Config, Error, Instant, LeaseId, LeaseRecord, Lessor, LogIndex, Response,
    Snapshot,
};

type Results = Vec<Result<Response, Error>>;

#[derive(Debug)]
pub(super) struct State {
    pub(super) lessor: Lessor,
    /// The index of the last takeover.
    epoch: Option<u64>,
    /// The number of the epoch's last batch.
    number: u64,
    /// How many IDs were issued or passed over for grants without one.
    issued: u64,
}

impl State {
    pub(super) fn new(config: &Config) -> Self {
        Self { lessor: Lessor::new(config), epoch: None, number: 0, issued: 0 }
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        self.epoch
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
    ) -> Result<Option<Results>, FormatError> {
        // A primary proposes only after its takeover, so that precedes the batch in the log.
        if Some(batch.epoch) > self.epoch {
            return Err(FormatError::MissedTakeover { epoch: batch.epoch });
        }
        if Some(batch.epoch) != self.epoch || batch.number <= self.number {
            return Ok(None);
        }
        self.number = batch.number;
        let checkpoints = batch.checkpoints.into_iter();
        let checkpoints =
            Vec::from_iter(checkpoints.map(|(id, remaining)| Checkpoint { id, remaining }));
        // The backlog drops the checkpoints that a later one replaces, and the core still counts those.
        self.lessor.clear_in_flight(&checkpoints);
        let revokes = batch.expired.into_iter().map(|id| Command::Revoke { id });
        for command in [Command::Checkpoint { checkpoints }].into_iter().chain(revokes) {
            // No caller waits for these results.
            let _ = self.lessor.apply(now, command);
        }
        Ok(Some(batch.writes.into_iter().map(|it| self.write(now, LogIndex(index), it)).collect()))
    }

    pub(super) fn snapshot(&self) -> Option<Saved> {
        let epoch = self.epoch?;
        let Snapshot { leases, items } = self.lessor.snapshot();
        let leases = leases.into_iter().map(|it| (it.id, it.ttl, it.remaining)).collect();
        Some(Saved { epoch, number: self.number, issued: self.issued, leases, items })
    }

    pub(super) fn header(&self) -> Header {
        let digest = self.lessor.digest().as_u64();
        Header { epoch: self.epoch, number: self.number, issued: self.issued, digest }
    }

    pub(super) fn from_snapshot(config: &Config, saved: Saved) -> Result<Self, FormatError> {
        let Saved { epoch, number, issued, leases, items } = saved;
        let leases = leases
            .into_iter()
            .map(|(id, ttl, remaining)| LeaseRecord { id, ttl, remaining })
            .collect();
        let lessor = recover(config, &Snapshot { leases, items }).ok_or(FormatError::Corrupt)?;
        Ok(Self { lessor, epoch: Some(epoch), number, issued })
    }

    pub(super) fn from_rows(
        config: &Config,
        header: &Header,
        rows: &Snapshot,
    ) -> Result<Self, FormatError> {
        let &Header { epoch, number, issued, digest } = header;
        let lessor = recover(config, rows).filter(|lessor| lessor.digest().as_u64() == digest);
        Ok(Self { lessor: lessor.ok_or(FormatError::RowsDiffer)?, epoch, number, issued })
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

fn recover(config: &Config, snapshot: &Snapshot) -> Option<Lessor> {
    let mut lessor = Lessor::new(config);
    lessor.recover(Instant::ZERO, snapshot).ok().map(|()| lessor)
}
