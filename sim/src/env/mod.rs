//! A member's simulated environment: its disk, the log, active faults and clients.

pub mod active_faults;
pub(crate) mod consensus;
pub(crate) mod creation;
pub mod disk;
pub(crate) mod etcd_client;
pub mod journal;
pub(crate) mod lessee;
pub mod packet;
pub(crate) mod probe;
pub(crate) mod raft;
pub(crate) mod rotation;
mod store_edit;
