//! A host of lessor's `Replica`, on raft-rs.
//!
//! [`Node`] is one member, and has no clock, socket or thread. So the same code runs on real threads (`main.rs`), under
//! the suites (`tests/suites.rs`) and under the simulator (`simulation`).

mod consensus;
mod journal;
mod node;
mod raft_storage;
mod store;

pub use self::consensus::{Consensus, Task};
pub use self::journal::{Disk, Journal};
pub use self::node::{Action, Event, Job, Node};
pub use self::raft_storage::Record;
pub use self::store::Store;

/// Why a member must end.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
