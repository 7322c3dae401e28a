//! The log of a running member. Entries go to the journal. Everything else is a checkpoint: one durable transaction,
//! which also stores the journal's entries and the leases' unsynced commits, and starts the journal over.
//!
//! The store has the journal's label from a member's first batch until it stops. While it has none, it is complete and
//! the journal's file means nothing.

use std::io;
use std::sync::{Arc, Mutex};

use lessor::MemberId;
use redb::Database;
use tracing::warn;

use super::disk::{self, Batch, Saved};
use super::journal::{Journal, Label};
use super::journal_file::JournalFile;
use crate::bar::Bar;
use crate::{RaftError, lock};

/// What a checkpoint may write: the journal's entries, and the unsynced pages in a cache of the default size.
const CHECKPOINT_BYTES: u64 = 32 << 20;

/// The log's storage: the redb file and the journal. Its methods block.
pub(crate) struct Store {
    database: Arc<Database>,
    member: MemberId,
    file: Option<Box<dyn JournalFile>>,
    state: Mutex<State>,
}

enum State {
    /// No batch has been saved yet. After a crash, `journalled` has the entries of the last journal.
    Opened {
        journal_id: u64,
        journalled: Option<Batch>,
    },
    Journalling {
        journal: Journal,
        journalled: Batch,
    },
    WithoutJournal,
    /// The log is closed, or a write has failed. A failed write is never retried: a second fsync may succeed without
    /// the data.
    Closed,
}

impl Store {
    /// Reads the log and writes nothing. The log is `None` if the store is not in a group.
    pub(crate) fn open(
        database: Arc<Database>,
        member: MemberId,
        file: Option<Box<dyn JournalFile>>,
        journal_id: u64,
    ) -> Result<(Self, Option<Saved>), RaftError> {
        let mut saved = match disk::load(&database, file.as_deref())? {
            Some(Saved { member: stored, .. }) if stored != member => {
                return Err(RaftError::WrongMember { stored, configured: member });
            }
            Some(Saved { refused: Some(bar), .. }) => return Err(RaftError::Barred(bar)),
            saved => saved,
        };
        let journalled = saved.as_mut().and_then(|saved| saved.journalled.take());
        let state = Mutex::new(State::Opened { journal_id, journalled });
        Ok((Self { database, member, file, state }, saved))
    }

    /// Bars the store from its group. Otherwise a restart would serve whenever the objecting peer is unreachable, and an
    /// old copy that is reopened often enough would pass for a newer one.
    pub(crate) fn bar(&self, bar: &Bar) -> Result<(), RaftError> {
        disk::bar(&self.database, bar)
    }

    /// Returns when the batch is durable.
    pub(crate) fn save(&self, batch: Batch) -> Result<(), RaftError> {
        // An optional batch is skipped on a full disk: a failed write would end the member, which can still serve reads
        // and renews.
        if batch.is_optional
            && self.file.as_ref().is_some_and(|file| !file.has_room(CHECKPOINT_BYTES))
        {
            return Ok(());
        }
        // This check precedes the write, which would hide that the journal was overwritten.
        self.drop_journal_if("overwritten", |journal, _| journal.is_overwritten())?;
        self.write(batch)?;
        // This check follows the write, so that no batch is acknowledged from an unlinked file.
        self.drop_journal_if("removed or replaced", |_, file| file.is_unlinked())
    }

    /// Checkpoints and continues without the journal, if a restart would not find it as it was written.
    fn drop_journal_if(
        &self,
        what: &str,
        is_lost: fn(&Journal, &dyn JournalFile) -> bool,
    ) -> Result<(), RaftError> {
        let mut state = lock(&self.state);
        if let (State::Journalling { journal, .. }, Some(file)) = (&*state, self.file.as_deref())
            && is_lost(journal, file)
            && let State::Journalling { journalled, .. } =
                std::mem::replace(&mut *state, State::Closed)
        {
            self.checkpoint(&journalled, None)?;
            *state = State::WithoutJournal;
            warn!(
                "{file} was {what}; the store has its entries now, and writes are slower until a restart"
            );
        }
        Ok(())
    }

    fn write(&self, batch: Batch) -> Result<(), RaftError> {
        let mut state = lock(&self.state);
        let (mut journal, journalled) = match std::mem::replace(&mut *state, State::Closed) {
            State::Opened { journal_id, journalled } => {
                // The old journal is about to be overwritten.
                journalled.map_or(Ok(()), |journalled| self.checkpoint(&journalled, None))?;
                (self.create_journal(journal_id)?, Batch::default())
            }
            State::Journalling { mut journal, journalled } => {
                if let Some(record) = batch.record()
                    && journal.append(&record).map_err(|error| self.failed(&error))?
                {
                    *state = State::Journalling { journal, journalled: batch.after(journalled) };
                    return Ok(());
                }
                (Some(journal), journalled)
            }
            State::WithoutJournal => (None, Batch::default()),
            State::Closed => return Err(disk::failed(io::Error::other("the log is closed"))),
        };
        self.checkpoint(&batch.after(journalled), journal.as_mut().map(Journal::restart))?;
        *state = match journal {
            Some(journal) => State::Journalling { journal, journalled: Batch::default() },
            None => State::WithoutJournal,
        };
        Ok(())
    }

    /// Makes the store complete, and deletes the journal.
    pub(crate) fn close(&self) -> Result<(), RaftError> {
        let (State::Opened { journalled: Some(journalled), .. }
        | State::Journalling { journalled, .. }) =
            std::mem::replace(&mut *lock(&self.state), State::Closed)
        else {
            return Ok(());
        };
        self.checkpoint(&journalled, None)?;
        self.file.as_ref().map_or(Ok(()), |file| file.remove()).map_err(|error| self.failed(&error))
    }

    fn checkpoint(&self, batch: &Batch, journal: Option<Label>) -> Result<(), RaftError> {
        disk::save(&self.database, self.member, batch, journal)
    }

    fn create_journal(&self, id: u64) -> Result<Option<Journal>, RaftError> {
        let Some(file) = &self.file else { return Ok(None) };
        let create = || file.create()?.map(|storage| Journal::create(storage, id)).transpose();
        create().map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> RaftError {
        disk::journal_failed(self.file.as_deref().expect("there is a journal"), error)
    }
}
