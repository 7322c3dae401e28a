//! What the built-in checkers learn about a Raft cluster besides [events](super::Event). Not a stable API.
#![allow(missing_docs, reason = "it is hidden")]

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{LogIndex, MemberId};
use lessor_raft::simulation::Stats;

use crate::model::State;

#[derive(Debug)]
pub enum ClusterEvent<'a> {
    /// Sampled five times a second, and after each fault.
    Health(&'a Health),
    Resources {
        stats: Stats,
        max_log_bytes: u64,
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
