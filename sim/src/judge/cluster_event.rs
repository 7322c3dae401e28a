//! Observations of a cluster and its clients that the built-in checkers receive in addition to
//! [events](super::Event). Not a stable API.
#![allow(missing_docs, reason = "not a stable API")]

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::backend::Stored;
use lessor::{LogIndex, MemberId, Request, Term};
use lessor_raft::machine::Stats;
use lessor_raft::{GroupError, Remedy, Roster, Status};

use crate::model::State;
pub use crate::model::recipe::RecipeEvent;

#[derive(Debug)]
pub enum ClusterEvent<'a> {
    /// The cluster's health, sampled five times a second and after each fault.
    Health(&'a Health),
    /// A running member's statistics and status, sampled twice a second.
    Sample {
        member: MemberId,
        stats: Stats,
        status: &'a Status,
    },
    /// A member whose store is not corrupt exited with an error.
    Failed {
        error: &'a str,
        remedy: Remedy,
        has_lost_its_log: bool,
    },
    /// An admin RPC returned. The error is `None` unless the cluster rejected the call.
    AdminReturned {
        call: AdminCall,
        at: MemberId,
        sent: Duration,
        result: Result<(), Option<GroupError>>,
    },
    /// Member `at` returned its roster. `addresses` are the actual addresses of all members that
    /// have not left.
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
    /// A store was restored from a backup. `expected` is the log's state at the backup's index. `persisted` was
    /// acknowledged before the backup began.
    Restored {
        stored: &'a Stored,
        expected: &'a State,
        persisted: LogIndex,
    },
    RestoreFailed(&'a str),
    /// A store was detached from its cluster. It had acknowledged entries up to `persisted`.
    LeftGroup {
        applied: LogIndex,
        persisted: LogIndex,
        /// How the store differs from the log; `None` if it matches at some index from `persisted` on.
        difference: Option<&'a str>,
    },
    /// A caller has passed a request to its remote client, or that client has issued one itself.
    Called(&'a Request),
    /// A member has received a request from a remote client, and is about to send it to its engine.
    Relayed(&'a Request),
    /// An event of the named built-in client.
    Recipe(&'a str, &'a RecipeEvent<'a>),
}

/// An admin RPC that must have no effect.
#[derive(Clone, Copy, Debug)]
pub enum AdminCall {
    AddItself,
    /// Uses a wrong address, which must not replace the member's own.
    RegisterItself,
    AddZero,
    AddRemoved(MemberId),
    RemoveItself,
    RemoveUnknown,
    AskIfRemoved,
    WrongGroup,
    /// Calls as a member of another cluster, and succeeds if the rejection gives that as its reason.
    ReadRefusal,
    WrongMember,
    WrongProtocol,
    /// A call made after opening more idle connections than the member allows.
    Flood,
}

/// A Raft cluster's health at one point in time, derived from the health record.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// A healthy, connected majority that is not blocked by a degraded leader; otherwise empty.
    pub quorum: Vec<MemberId>,
    /// Since when the quorum has lost no member, and no fault has affected the whole cluster.
    pub quorum_since: Duration,
    pub primary: Option<MemberId>,
    /// When a fault last affected the whole cluster.
    pub disturbed_at: Duration,
    /// Since when all members are up and connected, regardless of disks and bandwidth.
    pub connected_since: Option<Duration>,
    /// Since when all members are healthy.
    pub unimpaired_since: Option<Duration>,
    /// Whether three voters or more have been healthy for the settling time, without a membership change.
    pub is_settled: bool,
    /// Whether the cluster was settled, and only followers' disks have been slow since.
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
}

impl Health {
    /// Updates `since`, the time at which each current member of the quorum entered it.
    pub(crate) fn track_quorum(&self, now: Duration, since: &mut BTreeMap<MemberId, Duration>) {
        since.retain(|member, _| self.quorum.contains(member));
        for member in &self.quorum {
            since.entry(*member).or_insert(now);
        }
    }
}
