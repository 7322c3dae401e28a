//! How the simulator injects its faults into a directory. Not a stable API.

/// A disk operation that is about to happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskOperation {
    /// A write beyond the end of its file.
    Append,
    /// Any other write, or a change of a length or a name.
    Change,
    /// An fsync.
    Sync,
}

/// What happens in place of a disk operation. Each makes the call fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Injected {
    /// The process is dead.
    Refusal,
    /// The disk is full.
    NoSpace,
    /// The file keeps what a power cut with this seed would leave of it, and no later fsync saves the rest.
    FailedSync(u64),
    /// The power fails, with this seed.
    PowerCut(u64),
}

pub(super) type Injector = Box<dyn Fn(DiskOperation) -> Option<Injected> + Send>;
