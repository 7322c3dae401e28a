//! What a run must have for a fault to have an effect, a property to be checked, or a mark to be reached.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::span::SpanOrOff;
use super::{DELAYS, Fault, Instruction, PartName, Script, Span};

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
    /// More seeds than any campaign is sure to have, so that the mark is counted but never required.
    Chance,
}

/// The default election timeout of `lessor-raft`.
pub(crate) const RAFT_ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// The election timeouts that a scenario on `raft` may have.
const RAFT_ELECTION_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(60);

pub(super) fn check_raft_election_timeout(timeout: Option<Duration>) -> Result<(), String> {
    let Some(timeout) = timeout.filter(|it| !RAFT_ELECTION_TIMEOUTS.contains(it)) else {
        return Ok(());
    };
    let (least, most) = RAFT_ELECTION_TIMEOUTS.into_inner();
    Err(format!(
        "`election_timeout` is {}, but on raft it must be {} to {}",
        SpanOrOff(timeout),
        Span(least),
        Span(most)
    ))
}

impl Script {
    /// The election timeout that the file sets, or else the default of `lessor-raft`.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.upkeep.election_timeout.unwrap_or(RAFT_ELECTION_TIMEOUT)
    }

    /// The election timeout of `lessor-raft` in this scenario.
    pub(crate) fn raft_election_timeout(&self) -> Duration {
        let applies =
            |it: &_| self.log_name == PartName::RAFT && RAFT_ELECTION_TIMEOUTS.contains(it);
        self.upkeep.election_timeout.filter(applies).unwrap_or(RAFT_ELECTION_TIMEOUT)
    }

    /// The whole scenario on another log, or the reason why it needs its own.
    pub(crate) fn moved_to(&self, log: &PartName) -> Result<Self, String> {
        if *log == self.log_name {
            return Ok(self.clone());
        }
        if self.ranges.is_some() {
            self.highest().moved_to(log)?;
        }
        if self.is_log_required {
            return Err("its [log] is `required`".to_owned());
        }
        if *log == PartName::LOCAL && self.members > 1 {
            return Err(format!("it has {} members", self.members));
        }
        if self.log_name == PartName::LOCAL {
            return Err("its member is standalone".to_owned());
        }
        let mut moved = self.clone().on_log(log.clone());
        let is_lost = |action| self.supports(action) && !moved.supports(action);
        if let Some(step) = self.steps.iter().find(|step| is_lost(&step.action)) {
            return Err(format!("{} has `{}`", step.location(), step.action.name()));
        }
        if self.log != DELAYS {
            return Err("it sets the log's delays".to_owned());
        }
        if *log == PartName::RAFT {
            check_raft_election_timeout(self.upkeep.election_timeout)?;
            moved.upkeep.election_timeout = Some(self.election_timeout());
            moved.deployment.keep = self.upkeep.compact_every.unwrap_or(self.deployment.keep);
        } else if *log == PartName::MODELLED {
            // Every other log elects by itself.
            moved.upkeep.election_timeout = Some(self.raft_election_timeout());
        }
        Ok(moved)
    }

    /// Whether an action can have its whole effect with the scenario's log, store and host.
    pub(super) fn supports(&self, action: &Instruction) -> bool {
        self.offers(action.needs())
            && match action.fault() {
                Some(Fault::Trigger(spec)) => {
                    spec.faults.iter().all(|fault| fault.is_possible_on(&self.log_name))
                        && (!spec.on.needs_raft() || self.offers(&[Need::Raft]))
                        && (!spec.snapshot || self.offers(&[Need::ModelledLog]))
                }
                Some(Fault::EditStore { .. }) => self.has_editable_stores(),
                fault => fault.is_none_or(|fault| fault.is_possible_on(&self.log_name)),
            }
    }

    /// Whether a run of this scenario can meet all of these needs.
    pub(crate) fn offers(&self, needs: &[Need]) -> bool {
        needs.iter().all(|need| match need {
            Need::Peers => self.members > 1,
            Need::Replication => self.log_name != PartName::LOCAL,
            Need::ModelledLog => self.log_name == PartName::MODELLED,
            Need::Raft => self.log_name == PartName::RAFT,
            Need::Streams => self.runs_raft_host() && !self.deployment.datagrams,
            Need::Datagrams => !self.offers(&[Need::Streams]),
            Need::LogInStore => self.log_is_in_store(),
            Need::BuiltInHost => self.host == PartName::DRIVER,
            Need::Redb => [PartName::REDB, PartName::REDB_KEYS].contains(&self.store),
            Need::LogDisk => !self.log_name.is_beside_the_leases(),
            Need::HostKeys => self.store == PartName::REDB_KEYS,
            Need::HostData => self.store == PartName::REDB_KEYS || self.has_host_commands(),
            Need::HostCommands => self.carries_out_commands(),
            Need::Recipes => self.has_recipes(),
            Need::Handle | Need::ManySeeds | Need::Chance => true,
        })
    }
}
