//! The error of parsing an ID or a TTL.

use core::fmt;

/// Why a text or a number cannot be read as an ID or a TTL.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum ParseError {
    /// Invalid [`LeaseId`](crate::LeaseId).
    LeaseId,
    /// Invalid [`MemberId`](crate::MemberId).
    MemberId,
    /// Invalid [`Ttl`](crate::Ttl).
    Ttl,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::LeaseId => "a lease id is a whole number of 64 bits, such as 7 or -7, and not 0",
            Self::MemberId => "a member id is a whole number from 0 to 18446744073709551615",
            Self::Ttl => {
                "a ttl is a time of at least 1ms in whole milliseconds, such as 10s, 1.5s or 250ms"
            }
        })
    }
}

impl core::error::Error for ParseError {}
