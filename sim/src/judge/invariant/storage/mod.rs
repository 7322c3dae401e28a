//! Transactions, durability and recovery.

pub(super) mod atomicity;
pub(super) mod commit_order;
pub(super) mod deletion;
pub(super) mod host_keys;
