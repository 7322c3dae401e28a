//! What a standalone host stores beside its leases and items.

use alloc::vec::Vec;
use core::time::Duration;

use crate::rows::{bytes, numbers};
use crate::{Digest, LogIndex};

/// It differs from the first byte of an `EpochLessor`'s header.
const KIND: u64 = u64::from_be_bytes(*b"A\0\0\0\0\0\0\0");

#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Header {
    /// The last fencing token.
    pub(super) index: LogIndex,
    pub(super) digest: Digest,
    /// The milliseconds that the leases have waited since a restore, until that wait is over.
    pub(super) waited_ms: Option<u64>,
}

impl Header {
    pub(super) fn encode(self) -> Vec<u8> {
        let waited = self.waited_ms.unwrap_or(u64::MAX);
        bytes([KIND, self.index.0, self.digest.as_u64(), waited])
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let [KIND, index, digest, waited] = numbers(bytes)? else { return None };
        let waited_ms = (waited != u64::MAX).then_some(waited);
        Some(Self { index: LogIndex(index), digest: Digest::from_u64(digest), waited_ms })
    }

    pub(super) fn waited(self) -> Option<Duration> {
        self.waited_ms.map(Duration::from_millis)
    }
}
