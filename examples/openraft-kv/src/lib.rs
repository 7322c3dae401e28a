//! A key-value service on openraft, with leased keys, expiry and locks. `docs/use/own-log.md` follows this code.
//!
//! `log_store` and `network` are what any program on openraft has. `glue` joins openraft to the lease engine, and `values`
//! is the service's state machine.

use std::collections::BTreeMap;

use openraft::impls::leader_id_std::LeaderId;

pub mod glue;
mod log_store;
mod network;
pub mod values;

openraft::declare_raft_types!(
    Types: D = glue::Data, R = (), Node = openraft::EmptyNode, LeaderId = LeaderId<u64, u64>
);

type Raft = openraft::Raft<Types, glue::StateMachine>;

/// Why a member has ended.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// One member's view of the group. Its addresses never change.
pub struct Group {
    /// This member.
    pub id: u64,
    /// Each member's `host:port` for Raft. This member listens at its own.
    pub addresses: BTreeMap<u64, String>,
}
