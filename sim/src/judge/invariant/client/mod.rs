//! Guarantees that clients can observe.

pub(super) mod denied_write;
pub(super) mod keep_alive;
pub(super) mod linearizability;
pub(super) mod requested_write;
mod revokes;
pub(super) mod ttl_guarantee;
pub(super) mod unique_id;
