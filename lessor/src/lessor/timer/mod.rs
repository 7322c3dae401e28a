//! Deadlines of leases.

pub(super) mod due;
mod front;
pub(super) mod wheel;
