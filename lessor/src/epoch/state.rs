//! The replicated state, which is the same at every member that has applied the same entries.

use alloc::vec::Vec;

use super::FormatError;
use super::format::{self, Batch, Conversion, FIRST_ID, Header, Saved, Write};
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
    conversion: Conversion,
}

impl State {
    pub(super) fn new(config: &Config) -> Self {
        let conversion = Conversion::default();
        Self { lessor: Lessor::new(config), epoch: None, number: 0, issued: 0, conversion }
    }

    pub(super) fn epoch(&self) -> Option<u64> {
        self.epoch
    }

    pub(super) fn is_converted(&self) -> bool {
        self.conversion.awaits_takeover
    }

    /// The host's writes need no takeover, so a retired lease could take a lost lock during the wait.
    pub(super) fn takes_keys(&self, id: LeaseId) -> bool {
        let Conversion { awaits_takeover, lets_retired_attach } = self.conversion;
        !self.lessor.is_retired(id) || lets_retired_attach && !awaits_takeover
    }

    /// The state for a new log. Its epoch is 0, which any log passes with its second entry.
    pub(super) fn converted(mut self) -> Self {
        let mut rows = self.lessor.snapshot();
        rows.leases.iter_mut().for_each(|lease| *lease = lease.retired());
        self.lessor.recover(Instant::ZERO, &rows).expect("a lessor's own rows are consistent");
        let conversion = Conversion { awaits_takeover: true, lets_retired_attach: true };
        Self { epoch: Some(0), number: 0, conversion, ..self }
    }

    /// Applies a takeover. Returns false if the host has delivered that index before.
    pub(super) fn begin_epoch(&mut self, index: u64) -> bool {
        let is_new = Some(index) > self.epoch;
        if is_new {
            self.epoch = Some(index);
            self.number = 0;
            self.conversion.awaits_takeover = false;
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

    pub(super) fn snapshot(&self) -> Option<Vec<u8>> {
        let epoch = self.epoch?;
        let Snapshot { leases, items } = self.lessor.snapshot();
        let has_retired = leases.iter().any(LeaseRecord::is_retired);
        let leases = leases.into_iter().map(|it| (it.id, it.ttl, it.remaining)).collect();
        let saved = Saved { epoch, number: self.number, issued: self.issued, leases, items };
        Some(format::encode_state(&saved, self.conversion, has_retired))
    }

    pub(super) fn header(&self) -> Vec<u8> {
        let digest = self.lessor.digest().as_u64();
        let header = Header { epoch: self.epoch, number: self.number, issued: self.issued, digest };
        format::encode_state(&header, self.conversion, false)
    }

    pub(super) fn from_snapshot(
        config: &Config,
        bytes: Option<&[u8]>,
    ) -> Result<Self, FormatError> {
        let Some(bytes) = bytes else { return Ok(Self::new(config)) };
        let (saved, conversion) = format::decode_state(bytes)?;
        let Saved { epoch, number, issued, leases, items } = saved;
        let leases = leases
            .into_iter()
            .map(|(id, ttl, remaining)| LeaseRecord { id, ttl, remaining })
            .collect();
        let lessor = recover(config, &Snapshot { leases, items }).ok_or(FormatError::Corrupt)?;
        Ok(Self { lessor, epoch: Some(epoch), number, issued, conversion })
    }

    pub(super) fn from_rows(
        config: &Config,
        header: Option<&[u8]>,
        rows: &Snapshot,
    ) -> Result<Self, FormatError> {
        let (header, conversion) =
            header.map(format::decode_state).transpose()?.unwrap_or_default();
        let Header { epoch, number, issued, digest } = header;
        let lessor = recover(config, rows).filter(|lessor| lessor.digest().as_u64() == digest);
        let lessor = lessor.ok_or(FormatError::RowsDiffer)?;
        Ok(Self { lessor, epoch, number, issued, conversion })
    }

    fn write(&mut self, now: Instant, index: LogIndex, write: Write) -> Result<Response, Error> {
        match write {
            Write::Grant { id, ttl } => {
                let id = id.unwrap_or_else(|| self.issue_id());
                self.lessor.apply_logged_grant(now, id, ttl)?;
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
