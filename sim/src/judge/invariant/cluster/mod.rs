//! Availability and resource use of the Raft host, checked while faults are active.

use std::time::Duration;

use lessor::{MemberInput, Proposal, Request};
use postcard::ser_flavors::Size;

use crate::judge::{Check, Kind};
use crate::scenario::Scenario;

pub(super) mod administration;
pub(super) mod availability;
pub(super) mod backup;
pub(super) mod catch_up;
pub(super) mod eviction;
pub(super) mod handover;
pub(super) mod latency;
pub(super) mod membership;
pub(super) mod redirect;
pub(super) mod resources;
pub(super) mod stability;
pub(super) mod status;
#[cfg(test)]
mod tests;
pub(super) mod traffic;

/// How long a cluster is left alone before it counts as settled.
const SETTLE_TIME: Duration = Duration::from_secs(5);

const TICK: Duration = Duration::from_millis(100);

/// The entries or the snapshot chunk of one message, at most.
fn message_bytes(max_log_bytes: u64) -> u64 {
    (max_log_bytes / 128).clamp(16, 256 << 10)
}

/// How long a member may take to receive so much of the log: a hop for each message.
fn transfer_time(bytes: u64, max_log_bytes: u64, hop: Duration) -> Duration {
    hop * u32::try_from(bytes / message_bytes(max_log_bytes)).unwrap_or(u32::MAX)
}

/// Fails for the first count that exceeds its limit.
fn within<const N: usize>(bounds: [(&str, u64, u64); N]) -> Check {
    match bounds.into_iter().find(|(_, count, limit)| count > limit) {
        Some((what, count, limit)) => Check::fail(format_args!("at most {limit} {what}"), count),
        None => Check::pass(),
    }
}

/// One message and one fsync.
fn hop(scenario: &Scenario) -> Duration {
    scenario.network.latency + scenario.network.jitter + scenario.disks.latency
}

/// Whether it runs the Raft host with round trips well below a tick, and without packet loss.
fn is_fast_cluster(scenario: &Scenario) -> bool {
    scenario.runs_raft_host()
        && hop(scenario) <= Duration::from_millis(25)
        && scenario.network.loss_ppm == 0
        && scenario.clocks.bound_ppm <= 20_000
}

fn requests_role_change(kind: &Kind<'_>) -> bool {
    matches!(
        kind,
        Kind::Input(MemberInput::Request { request: Request::Promote | Request::Demote, .. })
    )
}

/// What an entry counts against the log's limits, at most.
fn entry_bytes(proposal: Option<&Proposal>) -> u64 {
    160 + postcard::serialize_with_flavor(&proposal, Size::default()).unwrap_or(0) as u64
}
