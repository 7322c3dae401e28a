//! A member's simulated environment: its disk, the log, active faults and clients.

pub mod active_faults;
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
pub mod creation;
pub mod disk;
pub mod journal;
#[doc(hidden)]
pub mod lessee;
pub mod packet;
pub(crate) mod probe;
#[doc(hidden)]
pub mod raft;
pub(crate) mod store_edit;
