//! Why stored rows cannot be opened.

use core::fmt;

use crate::{Item, LogIndex};

/// Why a host cannot start from its stored rows. It must not serve, because it would lack leases.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum OpenError {
    /// The row with this key is not one of lessor's.
    Foreign(Item),
    /// The row with this key is malformed, or comes twice.
    Corrupt(Item),
    /// The row with this key is missing, although the store has others.
    Missing(Item),
    /// The leases and items are not those that were committed with the header.
    Mismatch,
    /// The rows are those of an `EpochLessor` and not of a `Standalone`, or the reverse.
    OtherOwner,
    /// A later release has written the rows, in this version of their format.
    Newer(u8),
    /// The store is said to be restored, but has no rows.
    Unused,
    /// The store is restored, but its fencing tokens are over a minute ahead of the clock.
    #[non_exhaustive]
    AheadOfClock {
        /// The store's last fencing token.
        stored: LogIndex,
        /// The microseconds since 1970 that were given.
        unix_micros: u64,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const REMEDY: &str = "check that each transaction has all of `Changes::rows`, and that you pass each stored row once. If the store is damaged, restore a backup";
        match self {
            Self::Foreign(key) => write!(
                f,
                "the row `{key}` is not one of lessor's; pass only the rows whose keys begin with `Changes::PREFIX`"
            ),
            Self::Corrupt(key) => write!(f, "the row `{key}` is malformed or repeated; {REMEDY}"),
            Self::Missing(key) => write!(f, "the row `{key}` is missing; {REMEDY}"),
            Self::Mismatch => write!(f, "the stored leases do not match their header; {REMEDY}"),
            Self::OtherOwner => f.write_str(
                "`Standalone` and `EpochLessor` cannot open each other's rows; use the type that has written them",
            ),
            Self::Newer(format) => write!(
                f,
                "the stored leases have format {format}, which this release cannot read; upgrade lessor"
            ),
            Self::Unused => {
                f.write_str("the store has no rows, so it is no copy that was put back; check its path")
            }
            Self::AheadOfClock { stored, unix_micros } => write!(
                f,
                "fencing tokens would repeat, because the store's last one, {}, is ahead of the clock's {unix_micros} microseconds; correct the clock, or give `Start::new` a number that no token has reached",
                stored.0
            ),
        }
    }
}

impl core::error::Error for OpenError {}
