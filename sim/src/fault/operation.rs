//! Faults that change how members are deployed, for which [`Fault`] has no variant.

use std::num::NonZeroU32;

use lessor::MemberId;
use serde::{Deserialize, Serialize};

use super::injector::{Context, Injector};
use crate::env::store_edit::{Edit, LogEdit};
use crate::scenario::client_fault::ClientFault;
use crate::scenario::recipe::Recipe;
use crate::scenario::{Fault, Scenario, unknown_member};

#[derive(Clone, Debug)]
pub(crate) enum Operation {
    DrawRecipes,
    Recipe(Recipe),
    Client(ClientFault),
    AwaitLeader,
    Compact,
    Tune(Tuning),
    Impose(Condition),
    ResetConnections,
    Move,
    Rebuild(Rebuild),
    EditStore(Edit),
    SendOversized,
    /// The modelled log delivers its next entries to this follower as a snapshot.
    SendSnapshot(MemberId),
    MakeMistakes,
}

impl Operation {
    /// Whether the cluster must serve through it as if nothing had happened.
    pub(crate) fn is_harmless(&self) -> bool {
        matches!(
            self,
            Self::MakeMistakes
                | Self::Recipe(_)
                | Self::AwaitLeader
                | Self::Compact
                | Self::Rebuild(Rebuild { dry_run: true, .. })
                | Self::Impose(Condition::Descriptors(_))
        )
    }
}

/// Lasts as long as its step. Rates are in bytes per second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Condition {
    Bandwidth(NonZeroU32),
    DiskThroughput(NonZeroU32),
    Refusing,
    SpoolFull,
    /// The most accepted connections that can be open.
    Descriptors(usize),
}

/// The limits and the transport of all Raft members.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Tuning {
    pub(crate) max_log_bytes: u64,
    pub(crate) keep: u64,
    /// Uses a custom `Transport`, which duplicates and reorders messages as the trait allows.
    #[serde(default)]
    pub(crate) datagrams: bool,
    /// This member sends and reads only what protocol 4 has. It implies `datagrams`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) legacy: Option<MemberId>,
    /// Whether the operator leaves a removed member running for a second, to verify its removal.
    #[serde(default)]
    pub(crate) linger: bool,
}

impl Injector for Tuning {
    fn validate(&self, scenario: &Scenario) -> Result<(), String> {
        match self.legacy.filter(|legacy| !(1..=scenario.members.into()).contains(&legacy.0)) {
            Some(legacy) => Err(format!("`legacy`: {}", unknown_member(legacy, scenario.members))),
            None => Ok(()),
        }
    }

    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Tune(*self));
    }
}

/// Limits each of a member's connections.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Throttle {
    bytes_per_second: NonZeroU32,
}

impl Injector for Throttle {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Impose(Condition::Bandwidth(self.bytes_per_second)));
    }
}

/// Limits the writes to a member's disk.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ThrottleDisk {
    bytes_per_second: NonZeroU32,
}

impl Injector for ThrottleDisk {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation =
            Some(Operation::Impose(Condition::DiskThroughput(self.bytes_per_second)));
    }
}

/// A member refuses new connections.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Refuse {}

impl Injector for Refuse {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Impose(Condition::Refusing));
    }
}

/// A member's `accept` fails while it has `limit` accepted connections open.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Descriptors {
    limit: usize,
}

impl Injector for Descriptors {
    fn validate(&self, scenario: &Scenario) -> Result<(), String> {
        // Each peer has three connections, and may be replacing them.
        let least = 8 * usize::from(scenario.members);
        if self.limit < least {
            return Err(format!(
                "`limit` is {}, but the members need {least}; raise it",
                self.limit
            ));
        }
        Ok(())
    }

    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Impose(Condition::Descriptors(self.limit)));
    }
}

/// Each of a member's connections breaks in the middle of its next write.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Reset {}

impl Injector for Reset {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::ResetConnections);
    }
}

/// A member restarts at a new address.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Move {}

impl Injector for Move {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Move);
        context.inject(Fault::Kill { member: context.member() });
        context.inject(Fault::Restart { member: context.member() });
    }
}

/// The cluster is rebuilt from a member's backup, or else by `leave_group` on its store.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rebuild {
    pub(crate) from_backup: bool,
    /// Only checks the store that the procedure gives, and leaves the cluster running.
    #[serde(default)]
    pub(crate) dry_run: bool,
    /// First checks that `leave_group` rejects a copy with this edit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) edit_log: Option<LogEdit>,
}

impl Injector for Rebuild {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Rebuild(*self));
    }
}

/// A client sends a request over `max_request_bytes`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Oversized {}

impl Injector for Oversized {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::SendOversized);
    }
}

/// A member has no space to spool a snapshot that it is to send.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FullSpool {}

impl Injector for FullSpool {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::Impose(Condition::SpoolFull));
    }
}

/// An operator makes calls that must change nothing.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mistakes {}

impl Injector for Mistakes {
    fn on_wake(&mut self, context: &mut Context) {
        context.operation = Some(Operation::MakeMistakes);
    }
}
