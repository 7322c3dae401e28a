//! Disk events for traces. Operations are numbered from 1, so that an outcome can refer to its
//! write.

use std::fmt;

/// A disk event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Noted {
    /// A write.
    Write {
        /// The operation's number.
        number: u64,
        /// The offset in bytes.
        offset: usize,
        /// The length in bytes.
        len: usize,
    },
    /// A length change.
    Length {
        /// The operation's number.
        number: u64,
        /// The new length in bytes.
        len: usize,
    },
    /// An fsync, with the number of operations that it made durable.
    Sync(usize),
    /// An operation was rejected because the disk is full.
    NoRoom,
    /// A failed fsync, with the number of operations in doubt.
    FailedSync(usize),
    /// The outcome of an unsynced operation after a power cut or a failed fsync.
    Fate {
        /// The operation's number.
        number: u64,
        /// The offset of the write in bytes; `None` for a length change.
        offset: Option<usize>,
        /// How much of it is durable.
        on_platter: OnPlatter,
    },
}

/// How much of an unsynced operation became durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnPlatter {
    /// The entire operation.
    Kept,
    /// None of it.
    Dropped,
    /// Some of its sectors.
    Torn {
        /// Durable sectors.
        kept: usize,
        /// The total number of sectors in the write.
        of: usize,
    },
}

impl fmt::Display for Noted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write { offset, len, .. } => write!(f, "writes {len} bytes at {offset}"),
            Self::Length { len, .. } => write!(f, "sets the file length to {len} bytes"),
            Self::Sync(count) => write!(f, "fsync, operations synced: {count}"),
            Self::NoRoom => f.write_str("no space left"),
            Self::FailedSync(count) => write!(f, "fsync fails, unsynced operations: {count}"),
            Self::Fate { offset, on_platter, .. } => {
                match offset {
                    Some(offset) => write!(f, "the write at {offset}")?,
                    None => f.write_str("the length change")?,
                }
                match on_platter {
                    OnPlatter::Kept => f.write_str(" is kept"),
                    OnPlatter::Dropped => f.write_str(" is lost"),
                    OnPlatter::Torn { kept, of } => {
                        write!(f, " is torn, sectors kept: {kept} of {of}")
                    }
                }
            }
        }
    }
}
