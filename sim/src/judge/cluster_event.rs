//! What the built-in checkers learn about a cluster and its clients besides [events](super::Event). Not a stable API.
#![allow(missing_docs, reason = "it is hidden")]

use std::time::Duration;

use lessor::backend::Stored;
use lessor::driver::WatchEvent;
use lessor::{LeaseId, LogIndex, MemberId};
use lessor_raft::simulation::Stats;
use lessor_raft::{GroupError, Remedy, Status};

use crate::model::State;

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
    },
    /// From the built-in client of this name.
    Recipe(&'a str, &'a RecipeEvent<'a>),
}

/// A call to a member that must change nothing.
#[derive(Clone, Copy, Debug)]
pub enum AdminCall {
    AddItself,
    AddZero,
    AddRemoved(MemberId),
    RemoveItself,
    RemoveUnknown,
    AskIfRemoved,
    WrongGroup,
    WrongMember,
    WrongProtocol,
    /// A call behind more silent connections than the member keeps.
    Flood,
}

/// A client has one session, and waits for or holds one thing at a time.
#[derive(Debug)]
pub enum RecipeEvent<'a> {
    Opened(LeaseId),
    Exited,
    Waits {
        is_election: bool,
        /// A `try_lock` leaves the queue before it returns.
        is_try: bool,
    },
    Queued,
    Acquired(LogIndex),
    /// It is about to release, or has stopped waiting.
    Released,
    /// What `Election::leader` returned to the leader.
    ReadLeader(Option<LogIndex>),
    Observed {
        token: LogIndex,
        is_intact: bool,
    },
    Watched {
        key: &'a [u8],
        is_prefix: bool,
        index: LogIndex,
        event: &'a WatchEvent,
    },
}

#[derive(Clone, Debug, Default)]
pub struct Health {
    /// A healthy, connected majority that no degraded leader holds up; otherwise empty.
    pub quorum: Vec<MemberId>,
    pub severity: Severity,
    /// Whether a registered fault has just changed links, limits or addresses.
    pub is_disturbed: bool,
    pub primary: Option<MemberId>,
    /// Voters that are down, paused, or reach no other member.
    pub cut_off: Vec<MemberId>,
    /// The number of voters, without those being added or removed.
    pub voters: usize,
    /// The number of membership changes in progress.
    pub changing: usize,
    pub max_log_bytes: u64,
    /// Whether it would be calm, but for membership changes and elections.
    pub is_unimpaired: bool,
    /// Whether the only change in progress is a removal, and all other members are healthy voters under a primary.
    pub is_removal_due: bool,
    /// Whether messages go over TCP, instead of being reordered and duplicated.
    pub has_streams: bool,
    /// Whether a member speaks protocol 4. Such a cluster counts as faulty.
    pub is_mixed: bool,
}

/// The worst that is going on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Severity {
    Calm,
    /// Disks of followers are slow.
    SlowFollowers,
    /// All members run and reach each other, with whatever disks and bandwidth.
    Connected,
    #[default]
    Faulty,
}
