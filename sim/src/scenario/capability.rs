//! What a run must have for a fault to have an effect, a property to be checked, or a mark to be reached.

use super::{PartName, Script};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    /// More than one member.
    Peers,
    /// A log that can refill a store. A standalone member's store is the only copy of its data.
    Replication,
    ModelledLog,
    Raft,
    /// The transport and RPC of `lessor-raft`.
    Streams,
    /// Messages that can be lost or duplicated.
    Datagrams,
    LogInStore,
    BuiltInHost,
    /// A built-in redb store.
    Redb,
    /// A log that survives the loss of the store's disk.
    LogDisk,
    /// A host that deletes keys of its own through a range deleter.
    HostKeys,
    /// Data of the host's own: the keys of `HostKeys`, or those of host commands.
    HostData,
    HostCommands,
    /// The built-in clients of locks, elections and watches.
    Recipes,
    /// The driver's handle. Only the run shows whether a custom host has one.
    Handle,
    /// Many seeds, because fewer than about one seed in ten reaches the fault, property or mark.
    ManySeeds,
}

impl Script {
    /// Whether a run of this scenario can meet all of these needs.
    pub(crate) fn offers(&self, needs: &[Need]) -> bool {
        needs.iter().all(|need| match need {
            Need::Peers => self.members > 1,
            Need::Replication => self.log_name != PartName::LOCAL,
            Need::ModelledLog => self.log_name == PartName::MODELLED,
            Need::Raft => self.log_name == PartName::RAFT,
            Need::Streams => {
                self.runs_raft_host()
                    && !self.deployment.datagrams
                    && self.deployment.legacy.is_none()
            }
            Need::Datagrams => !self.offers(&[Need::Streams]),
            Need::LogInStore => self.log_is_in_store(),
            Need::BuiltInHost => self.host == PartName::DRIVER,
            Need::Redb => [PartName::REDB, PartName::REDB_KEYS].contains(&self.store),
            Need::LogDisk => !self.log_name.is_beside_the_leases(),
            Need::HostKeys => self.store == PartName::REDB_KEYS,
            Need::HostData => self.store == PartName::REDB_KEYS || self.has_host_commands(),
            Need::HostCommands => self.carries_out_commands(),
            Need::Recipes => self.has_recipes(),
            Need::Handle | Need::ManySeeds => true,
        })
    }
}
