//! A member's simulated environment: its disk, the log, active faults and clients.

pub mod active_faults;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod consensus;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod creation;
pub mod disk;
pub(crate) mod etcd_client;
pub mod journal;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod lessee;
pub mod packet;
pub(crate) mod probe;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod raft;
pub(crate) mod rotation;
mod store_edit;
