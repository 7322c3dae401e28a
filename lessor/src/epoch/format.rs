//! The stored formats: a byte for the kind, a byte for the version, and a record in postcard.

use alloc::vec::Vec;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::FormatError;
use crate::{Item, LeaseId, Ttl};

const VERSION: u8 = 1;
/// Format 2 of a snapshot or a header may have retired leases, and ends with whether it is a converted backup. Only a
/// recovered cluster writes it, so the members of any other can upgrade one at a time.
const RECOVERED: u8 = 2;
/// Format 3 is the same, but its retired leases take keys after the first takeover. A log that continues format 2 must
/// go on refusing those, as its members of 0.2.1 have.
const ATTACHING: u8 = 3;

/// Generated IDs are far from those that clients choose, and exact as JSON numbers.
pub(super) const FIRST_ID: u64 = 1 << 52;

/// Where a sequence of generated IDs begins. 51 random bits leave room below 2^53.
pub(super) fn first_id(random: u64) -> u64 {
    FIRST_ID + (random >> 13)
}

/// The most bytes of an [`Output::Propose`](super::Output::Propose). As a JSON array of numbers, that is less than 1 MiB.
// Each of a batch's three lists has at most 4,096 elements, of at most 18, 10 and 22 bytes.
pub const MAX_ENTRY_BYTES: usize = 205_000;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Entry {
    Takeover { process: u64 },
    Batch(Batch),
}

/// Its parts apply in this order, so a checkpoint or an expiry cannot hit a lease that the batch grants anew.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Batch {
    pub(super) epoch: u64,
    pub(super) number: u64,
    pub(super) checkpoints: Vec<(LeaseId, Option<Ttl>)>,
    pub(super) expired: Vec<LeaseId>,
    pub(super) writes: Vec<Write>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Write {
    // Only entries of 0.1.8 lack the ID.
    Grant { id: Option<LeaseId>, ttl: Ttl },
    Revoke { id: LeaseId },
}

#[derive(Serialize, Deserialize)]
pub(super) struct Saved {
    pub(super) epoch: u64,
    pub(super) number: u64,
    pub(super) issued: u64,
    /// Each lease with its TTL and its checkpoint.
    pub(super) leases: Vec<(LeaseId, Ttl, Option<Ttl>)>,
    pub(super) items: Vec<(Item, LeaseId)>,
}

/// What a durable store saves beside its rows.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) epoch: Option<u64>,
    pub(super) number: u64,
    pub(super) issued: u64,
    pub(super) digest: u64,
}

/// What a state knows of the conversion of its backup.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Conversion {
    pub(super) awaits_takeover: bool,
    pub(super) lets_retired_attach: bool,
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

impl Record for Header {
    const KIND: u8 = b'H';
}

pub(super) fn encode<R: Record>(record: &R) -> Vec<u8> {
    postcard::to_extend(record, [R::KIND, VERSION].into()).expect("a vector grows")
}

/// Encodes a snapshot or a header, in the oldest format that can hold it.
pub(super) fn encode_state<R: Record>(
    record: &R,
    conversion: Conversion,
    has_retired: bool,
) -> Vec<u8> {
    let version = if conversion.lets_retired_attach {
        ATTACHING
    } else if conversion.awaits_takeover || has_retired {
        RECOVERED
    } else {
        return encode(record);
    };
    let start = [R::KIND, version].into();
    postcard::to_extend(&(record, conversion.awaits_takeover), start).expect("a vector grows")
}

pub(super) fn decode<R: Record>(bytes: &[u8]) -> Result<R, FormatError> {
    match bytes.strip_prefix(&[R::KIND]) {
        Some([VERSION, body @ ..]) => decode_body(body),
        Some([version, ..]) if *version > VERSION => Err(FormatError::Newer(*version)),
        _ => Err(FormatError::Corrupt),
    }
}

/// Decodes a snapshot or a header.
pub(super) fn decode_state<R: Record>(bytes: &[u8]) -> Result<(R, Conversion), FormatError> {
    let Some([version @ (RECOVERED | ATTACHING), body @ ..]) = bytes.strip_prefix(&[R::KIND])
    else {
        return Ok((decode(bytes)?, Conversion::default()));
    };
    let (record, awaits_takeover) = decode_body(body)?;
    Ok((record, Conversion { awaits_takeover, lets_retired_attach: *version == ATTACHING }))
}

fn decode_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, FormatError> {
    match postcard::take_from_bytes(body) {
        Ok((record, [])) => Ok(record),
        _ => Err(FormatError::Corrupt),
    }
}
