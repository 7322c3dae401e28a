//! The stores, and what survives in them.

mod backend_suite;
mod creation;
mod failed_deletion;
pub(crate) mod host_commands;
mod kill;
pub(crate) mod redb_backend;
mod released;
