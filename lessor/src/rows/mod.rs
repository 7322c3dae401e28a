//! The format of the rows in which a host stores its leases. Numbers have 64 bits, big-endian.
//!
//! | key | value |
//! |---|---|
//! | `lessor/format` | the format's number, in one byte |
//! | `lessor/header` | the owner's header, and its checksum |
//! | `lessor/lease/` and the ID | the TTL, and the checkpoint or 0, in milliseconds |
//! | `lessor/item/` and the item | its lease's ID |
//!
//! The header has the digest of the leases and items. The row of the format tells a store that has
//! lost its header from a new one.

use alloc::vec::Vec;

pub use self::changes::{Changes, Ended};
pub use self::error::OpenError;
use crate::types::digest::mix;
use crate::{Item, LeaseId, LeaseRecord, Snapshot, Ttl, Write};

mod changes;
mod error;

const FORMAT: u8 = 1;
const FORMAT_KEY: &[u8] = b"lessor/format";
const HEADER_KEY: &[u8] = b"lessor/header";
const LEASES: &[u8] = b"lessor/lease/";
const ITEMS: &[u8] = b"lessor/item/";

/// What the rows of a store hold. Its owner must still compare the digest.
#[derive(Default)]
pub(crate) struct Decoded {
    /// `None` in a new store.
    pub(crate) header: Option<Vec<u8>>,
    pub(crate) snapshot: Snapshot,
    format: Option<u8>,
}

impl Decoded {
    /// Decodes the rows, which may come in any order.
    pub(crate) fn new(
        rows: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Result<Self, OpenError> {
        let mut decoded = Self::default();
        let mut error = None;
        for (key, value) in rows {
            let key = key.as_ref();
            if !key.starts_with(Changes::PREFIX) {
                return Err(OpenError::Foreign(Item::new(key)));
            }
            if decoded.add(key, value.as_ref()).is_none() {
                // A later row may show that the format is newer.
                error.get_or_insert_with(|| OpenError::Corrupt(Item::new(key)));
            }
        }
        match (decoded.format, &decoded.header, error) {
            (Some(format), ..) if format > FORMAT => Err(OpenError::Newer(format)),
            (.., Some(error)) => Err(error),
            (Some(_), Some(_), _) => Ok(decoded),
            (None, None, _) if decoded.snapshot == Snapshot::default() => Ok(decoded),
            (_, None, _) => Err(OpenError::Missing(HEADER_KEY.into())),
            (None, ..) => Err(OpenError::Missing(FORMAT_KEY.into())),
        }
    }

    /// Returns `None` if the row is malformed or repeated.
    fn add(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        if let Some(id) = key.strip_prefix(LEASES) {
            let [ttl, remaining] = numbers(value)?;
            let [ttl, remaining] =
                [ttl, remaining].map(|it| (it > 0).then(|| Ttl::from_millis(it)));
            let record = LeaseRecord { id: lease_id(id)?, ttl: ttl?, remaining };
            // The digest would not cover such a row.
            (!record.is_announcement()).then(|| self.snapshot.leases.push(record))
        } else if let Some(item) = key.strip_prefix(ITEMS) {
            lease_id(value).map(|id| self.snapshot.items.push((Item::new(item), id)))
        } else if let (FORMAT_KEY, &[format @ 1..=u8::MAX]) = (key, value) {
            self.format.replace(format).is_none().then_some(())
        } else {
            let (header, _) = value.split_last_chunk::<8>()?;
            let is_intact = key == HEADER_KEY && seal(header) == value;
            (is_intact && self.header.replace(header.into()).is_none()).then_some(())
        }
    }
}

fn encode(write: &Write) -> (Vec<u8>, Option<Vec<u8>>) {
    let lease_key = |id: &LeaseId| join(LEASES, &id.get().to_be_bytes());
    let item_key = |item: &Item| join(ITEMS, item.key());
    match write {
        Write::PutLease(LeaseRecord { id, ttl, remaining }) => {
            (lease_key(id), Some(bytes([ttl.as_millis(), remaining.map_or(0, Ttl::as_millis)])))
        }
        Write::DeleteLease(id) => (lease_key(id), None),
        Write::PutItem(item, id) => (item_key(item), Some(id.get().to_be_bytes().into())),
        Write::DeleteItem(item) => (item_key(item), None),
    }
}

/// Appends a checksum to a header.
fn seal(header: &[u8]) -> Vec<u8> {
    let (words, rest) = header.as_chunks();
    let words = words.iter().copied().map(u64::from_be_bytes);
    let checksum = words.chain(rest.iter().copied().map(u64::from)).fold(header.len() as u64, mix);
    join(header, &checksum.to_be_bytes())
}

/// It takes half the time of `concat`, whose copies have no known length.
#[inline(always)]
fn join(first: &[u8], second: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(first.len() + second.len());
    bytes.extend_from_slice(first);
    bytes.extend_from_slice(second);
    bytes
}

pub(crate) fn bytes<const N: usize>(numbers: [u64; N]) -> Vec<u8> {
    numbers.map(u64::to_be_bytes).as_flattened().into()
}

pub(crate) fn numbers<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (words, []) = bytes.as_chunks() else { return None };
    Some(<[[u8; 8]; N]>::try_from(words).ok()?.map(u64::from_be_bytes))
}

fn lease_id(bytes: &[u8]) -> Option<LeaseId> {
    LeaseId::new(i64::from_be_bytes(bytes.try_into().ok()?))
}
