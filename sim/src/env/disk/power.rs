//! Power cuts: their triggers and their reports.

use crate::scenario::Unsynced;

/// Cuts the power at a future operation, possibly inside a commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fuse {
    /// When the fuse blows.
    pub at: FuseAt,
    /// What happens to the operations that are unsynced at that point.
    pub unsynced: Unsynced,
    /// The seed that decides how writes are torn.
    pub seed: u64,
}

/// When a [`Fuse`] blows, counted from when it is armed. Both 0 and 1 mean the next.
///
/// Operations are writes, length changes and fsyncs. Those out of range or on an invalid mount do
/// not count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FuseAt {
    /// At the n-th operation, before it takes effect.
    Operation(u64),
    /// At the n-th fsync, before it takes effect.
    Sync(u64),
    /// At the n-th fsync, after it takes effect. The caller still gets an error.
    AfterSync(u64),
}

/// The report of a power cut.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PowerCut {
    /// The number of unsynced operations: the sum of `kept`, `dropped` and `torn`.
    pub unsynced: u64,
    /// Operations that became durable.
    pub kept: u64,
    /// Operations that were lost.
    pub dropped: u64,
    /// Writes that became durable in part.
    pub torn: u64,
    /// Whether the durable data differs from what the process saw. If not, the fault was vacuous.
    pub lossy: bool,
}

/// The seed with which a `lessor_test::Directory` treats its unsynced writes in this way.
pub(crate) fn directory_seed(unsynced: Unsynced, seed: u64) -> u64 {
    match unsynced {
        Unsynced::Drop => 0,
        Unsynced::Keep => 1,
        Unsynced::Tear => seed.max(2),
    }
}
