//! The stored formats: a byte for the kind, a byte for the version, and a record in postcard.

use alloc::vec::Vec;
use core::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Item, LeaseId, Ttl};

const VERSION: u8 = 1;

/// Why bytes are not an entry or a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FormatError {
    /// A later release has written them, in this version of the format.
    Newer(u8),
    /// They are truncated, inconsistent, or something else.
    Corrupt,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Entry {
    Takeover { process: u64 },
    Batch(Batch),
}

/// Its parts apply in this order, so a checkpoint or an expiry cannot hit a lease that the batch grants anew.
#[derive(Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) epoch: u64,
    pub(super) number: u64,
    pub(super) checkpoints: Vec<(LeaseId, Option<Ttl>)>,
    pub(super) expired: Vec<LeaseId>,
    pub(super) writes: Vec<Write>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Write {
    Grant { id: Option<LeaseId>, ttl: Ttl },
    Revoke { id: LeaseId },
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) epoch: u64,
    pub(super) number: u64,
    pub(super) issued: u64,
    /// Each lease with its TTL and its checkpoint.
    pub(super) leases: Vec<(LeaseId, Ttl, Option<Ttl>)>,
    pub(super) items: Vec<(Item, LeaseId)>,
}

pub(super) trait Record: Serialize + DeserializeOwned {
    const KIND: u8;
}

impl Record for Entry {
    const KIND: u8 = b'E';
}

impl Record for Saved {
    const KIND: u8 = b'S';
}

pub(super) fn encode<R: Record>(record: &R) -> Vec<u8> {
    postcard::to_extend(record, [R::KIND, VERSION].into()).expect("a vector grows")
}

pub(super) fn decode<R: Record>(bytes: &[u8]) -> Result<R, FormatError> {
    match bytes.strip_prefix(&[R::KIND]) {
        Some([VERSION, body @ ..]) => match postcard::take_from_bytes(body) {
            Ok((record, [])) => Ok(record),
            _ => Err(FormatError::Corrupt),
        },
        Some([version, ..]) if *version > VERSION => Err(FormatError::Newer(*version)),
        _ => Err(FormatError::Corrupt),
    }
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newer(version) => write!(
                f,
                "the lease entry or snapshot has format {version}, but this release reads format {VERSION}; upgrade this member"
            ),
            Self::Corrupt => f.write_str(
                "the lease entry or snapshot is corrupt; check that only members propose such entries, and that the store keeps their bytes. If its peers run, rebuild this member from one",
            ),
        }
    }
}

impl core::error::Error for FormatError {}
