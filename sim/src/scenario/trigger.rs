//! The parameters of the `trigger` fault.
#![expect(missing_docs, reason = "docs/reference/scenarios.md describes each")]

use lessor::MemberId;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, VariantArray};

use super::{Fault, Span};

/// When a window opens, holds it open and runs a burst of requests and faults.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TriggerSpec {
    pub member: MemberId,
    #[serde(rename = "for")]
    pub span: Option<Span>,
    pub on: Window,
    /// If set, the trigger fires at any member with this role, which then replaces the step's member in `faults`.
    pub role: Option<RoleFilter>,
    pub hold: Option<Span>,
    /// Whether the modelled log delivers the member's next entries as a snapshot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub snapshot: bool,
    /// The pause after each action of the burst.
    pub gap: Option<Span>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<Related>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
    /// The delay between the burst and a restart.
    pub restart_after: Option<Span>,
    /// How many times the trigger fires; by default once.
    pub times: Option<u32>,
}

impl TriggerSpec {
    /// Creates a trigger that fires once at this member, and does nothing yet.
    #[must_use]
    pub fn new(member: MemberId, on: Window) -> Self {
        Self {
            member,
            span: None,
            on,
            role: None,
            hold: None,
            snapshot: false,
            gap: None,
            requests: Vec::new(),
            faults: Vec::new(),
            restart_after: None,
            times: None,
        }
    }
}

/// An activity of a member that takes several steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, VariantArray, Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[non_exhaustive]
pub enum Window {
    Open,
    Election,
    Promotion,
    Demotion,
    Request,
    ReadIndex,
    Listing,
    Proposal,
    Checkpoint,
    Expiry,
    WaitingRenew,
    ChunkedApply,
    Commit,
    Deletion,
    Snapshot,
    /// A primary waits for nothing but its timer.
    Idle,
    Pause,
    Stop,
    /// A Raft member sends its vote.
    Vote,
    /// A Raft leader tells its successor to take over.
    Handover,
    /// A Raft leader sends part of a snapshot.
    SnapshotSend,
    /// A Raft member receives part of a snapshot.
    SnapshotReceive,
    /// A Raft member applies one of the log's internal entries in mid-term, such as a membership change.
    Reconfiguration,
}

impl Window {
    pub(crate) fn needs_raft(self) -> bool {
        matches!(
            self,
            Self::Vote
                | Self::Handover
                | Self::SnapshotSend
                | Self::SnapshotReceive
                | Self::Reconfiguration
        )
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, Display, EnumString)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[non_exhaustive]
pub enum RoleFilter {
    Any,
    Primary,
    /// An elected leader. A trigger's `role` matches it only until it is promoted.
    Leader,
    Follower,
}

/// A request about the lease and the items that the member last handled.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, VariantArray, Display)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
#[non_exhaustive]
pub enum Related {
    Grant,
    GrantNew,
    Renew,
    Revoke,
    Attach,
    Detach,
    Claim,
    Lookup,
    Items,
    LeaseOf,
    Leases,
    Promote,
    Demote,
}
