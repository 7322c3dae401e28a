//! The idempotency key of a grant.

use core::fmt;

use crate::LeaseId;
use crate::types::digest::mix;

/// The idempotency key of a grant, which makes the grant safe to retry. The caller chooses a unique number, ideally 64
/// random bits, and keeps it until the response is known. The lease's ID is derived from that number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(transparent))]
pub struct RequestId(pub u64);

impl RequestId {
    /// Returns the ID of this request's lease: positive, and the same on every member and in every version. The
    /// probability that two of a million random request IDs share a lease ID is below one in ten million.
    /// That takes 63 bits, so pass such an ID through JSON as a string.
    #[must_use]
    pub const fn lease(self) -> LeaseId {
        let mut number = mix(APART, self.0);
        loop {
            match LeaseId::new((number >> 1).cast_signed()) {
                Some(id) => return id,
                None => number = mix(APART, number),
            }
        }
    }
}

impl From<u64> for RequestId {
    fn from(id: u64) -> Self {
        Self(id)
    }
}

/// Formats the request ID as a decimal number.
impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// Separates the lease IDs of requests from the IDs that members pick, which derive from a salt that is often 0.
const APART: u64 = 0x7265_7175_6573_7473;

#[cfg(test)]
mod tests {
    use super::*;

    /// A caller may retry after an upgrade of the engine: these IDs must never change.
    #[test]
    fn request_id_is_stable() {
        let ids = [0, 1, 1 << 32, u64::MAX].map(|id| RequestId(id).lease().get());
        assert_eq!(
            ids,
            [
                1_884_693_804_170_558_186,
                7_414_412_178_259_369_960,
                1_454_861_468_996_403_123,
                7_065_702_740_059_790_762,
            ]
        );
        assert!(ids.iter().all(|id| *id > 0));
    }
}
