//! The log on disk and in memory, and snapshots in transit.

pub(crate) mod backend;
pub(crate) mod backup;
mod bar;
pub(crate) mod cache;
pub(crate) mod disk;
pub(crate) mod files;
pub(crate) mod group_name;
mod journal;
pub(crate) mod journal_file;
mod lineage;
#[cfg(test)]
pub(crate) mod model;
pub(crate) mod origin;
pub(crate) mod ranks;
mod row;
pub(crate) mod snapshot;
pub(crate) mod spool;
pub(crate) mod store;
#[cfg(test)]
mod tests;
pub(crate) mod waited;
