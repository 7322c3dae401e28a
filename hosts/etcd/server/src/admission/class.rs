//! The classes of calls, each of which has its own limits.

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Class {
    Request,
    /// A call that frees keys or leases.
    Release,
    KeepAlive,
    /// A call that lasts as long as the client wants, such as a watch or a lock.
    Waiting,
    /// A call that works while the engine is stopped for a defragmentation, or that may take long.
    Admin,
}

pub(crate) const CLASSES: usize = Class::Admin as usize + 1;
