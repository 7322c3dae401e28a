//! What the events of a Raft cluster carry: its health, and an operator's calls.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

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
