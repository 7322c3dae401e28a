//! The classes of calls, each of which has its own limits.

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Class {
    Request,
    /// Frees keys or leases.
    Release,
    KeepAlive,
    /// Lasts as long as the client wants.
    Waiting,
    /// Works while the engine is stopped for a defragmentation, or may take long.
    Admin,
}

pub(crate) const CLASSES: usize = Class::Admin as usize + 1;
