//! Guarantees that clients can observe.

pub(super) mod denied_write;
pub(super) mod keep_alive;
pub(super) mod linearizability;
mod revokes;
pub(super) mod ttl_guarantee;
pub(super) mod unique_id;
