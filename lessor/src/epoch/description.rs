//! Entries in words, for logs and traces.

use alloc::vec::Vec;
use core::fmt::{self, Display};

use super::FormatError;
use super::format::{self, Batch, Entry, Write};
use crate::types::display::list;
use crate::{Checkpoint, LeaseId, Request};

/// An entry that can be read. It displays as one line, such as `batch 2 of epoch 1: revoke lease 7`, whose wording may
/// change.
#[derive(Debug)]
pub struct Description(Entry);

/// Decodes an [entry](super::Output::Propose) for a log message or a tool.
///
/// # Errors
///
/// If the bytes are no entry that this version knows.
pub fn describe(entry: &[u8]) -> Result<Description, FormatError> {
    format::decode(entry).map(Description)
}

impl Description {
    /// The leases that the entry checkpoints, expires, grants or revokes.
    #[must_use]
    pub fn leases(&self) -> Vec<LeaseId> {
        let Entry::Batch(batch) = &self.0 else { return Vec::new() };
        let written = batch.writes.iter().filter_map(|write| match *write {
            Write::Grant { id, .. } => id,
            Write::Revoke { id } => Some(id),
        });
        let checkpointed = batch.checkpoints.iter().map(|(id, _)| *id);
        checkpointed.chain(batch.expired.iter().copied()).chain(written).collect()
    }
}

impl Display for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Entry::Takeover { process } => write!(f, "takeover by process {process:016x}"),
            Entry::Batch(batch) => Display::fmt(batch, f),
        }
    }
}

impl Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { epoch, number, checkpoints, expired, writes } = self;
        write!(f, "batch {number} of epoch {epoch}")?;
        let mut separator = ":";
        if !checkpoints.is_empty() {
            let all = checkpoints.iter().map(|&(id, remaining)| Checkpoint { id, remaining });
            write!(f, "{separator} checkpoint {}", list(&Vec::from_iter(all), ""))?;
            separator = ";";
        }
        if !expired.is_empty() {
            write!(f, "{separator} expire lease {}", list(expired, ""))?;
            separator = ";";
        }
        if !writes.is_empty() {
            write!(f, "{separator} {}", list(writes, ""))?;
        }
        Ok(())
    }
}

impl Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Grant { id, ttl } => Request::Grant { id, ttl }.fmt(f),
            Self::Revoke { id } => Request::Revoke { id }.fmt(f),
        }
    }
}
