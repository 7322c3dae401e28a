//! What the built-in checkers learn about a cluster and its clients besides [events](super::Event). Not a stable API.
#![allow(missing_docs, reason = "it is hidden")]

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{LogIndex, MemberId, Term};
use lessor_raft::simulation::Stats;
use lessor_raft::{GroupError, Remedy, Roster, Status};

use crate::model::State;
pub use crate::model::recipe::RecipeEvent;

#[derive(Debug)]
pub enum ClusterEvent<'a> {
    /// Sampled five times a second, and after each fault.
    Health(&'a Health),
    /// Twice a second, from each running member.
    Sample {
        member: MemberId,
        stats: Stats,
        status: &'a Status,
    },
    /// A member whose store is not corrupt has ended with an error.
    Failed {
        remedy: Remedy,
        has_lost_its_log: bool,
    },
    /// The error is `None` if the call failed in any other way than by a refusal of the group.
    AdminReturned {
        call: AdminCall,
        at: MemberId,
        sent: Duration,
        result: Result<(), Option<GroupError>>,
    },
    /// `at` has returned its roster. `addresses` are the true ones of all members that have not left.
    Roster {
        at: MemberId,
        sent: Duration,
        roster: &'a Roster,
        addresses: &'a [(MemberId, String)],
    },
    /// A member has sent its vote. Not every vote is reported.
    Voted {
        member: MemberId,
        term: Term,
        candidate: MemberId,
    },
    /// The forwarding RPC of `member` has returned.
    ForwardReturned {
        member: MemberId,
        leader: MemberId,
        sent: Duration,
    },
    /// `expected` is the log's state at the backup's index. `persisted` was acknowledged before the backup began.
    Restored {
        stored: &'a Stored,
        expected: &'a State,
        persisted: LogIndex,
    },
    RestoreFailed(&'a str),
    /// A store was taken out of its group. It had acknowledged up to `persisted`.
    LeftGroup {
        applied: LogIndex,
        persisted: LogIndex,
        /// How it differs from the log, unless it has the log's state at some index from `persisted` on.
        difference: Option<&'a str>,
    },
    /// From the built-in client of this name.
    Recipe(&'a str, &'a RecipeEvent<'a>),
}

/// A call to a member that must change nothing.
#[derive(Clone, Copy, Debug)]
pub enum AdminCall {
    AddItself,
    /// With a wrong address, which must not replace its own.
    RegisterItself,
    AddZero,
    AddRemoved(MemberId),
    RemoveItself,
    RemoveUnknown,
    AskIfRemoved,
    WrongGroup,
    /// Succeeds if a caller of another group is told that reason.
    ReadRefusal,
    WrongMember,
    WrongProtocol,
    /// A call behind more silent connections than the member keeps.
    Flood,
}

/// What the health record says of a Raft cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// A healthy, connected majority that no degraded leader holds up; otherwise empty.
    pub quorum: Vec<MemberId>,
    /// Since when it has lost no member, and no fault has struck the whole cluster.
    pub quorum_since: Duration,
    pub primary: Option<MemberId>,
    /// When a fault last struck the whole cluster.
    pub disturbed_at: Duration,
    /// Since when all members run and reach each other, with whatever disks and bandwidth.
    pub connected_since: Option<Duration>,
    /// Since when all members are healthy.
    pub unimpaired_since: Option<Duration>,
    /// Whether three voters or more have been healthy for the settling time, without a membership change.
    pub is_settled: bool,
    /// Whether it was settled, and only followers' disks have been slow since.
    pub is_stable: bool,
    /// Voters that are down, paused, or reach no other member.
    pub cut_off: Vec<MemberId>,
    /// The number of voters, without those being added or removed.
    pub voters: usize,
    /// The number of membership changes in progress.
    pub changing: usize,
    /// Whether the only change in progress is a removal, and all other members are in the quorum.
    pub is_removal_due: bool,
    /// How long a member may take to receive the whole log.
    pub transfer: Duration,
    pub max_log_bytes: u64,
    /// Whether a member speaks protocol 4. Such a cluster is never connected, unimpaired or settled.
    pub is_mixed: bool,
}
