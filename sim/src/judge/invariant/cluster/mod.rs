//! Availability and resource use of the Raft host, checked while faults are active.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{LeaseId, MemberId, MemberInput, Output, Proposal, Request, Ticket};
use postcard::ser_flavors::Size;

use crate::judge::bound::Bounds;
use crate::judge::{Check, Event, Kind};
use crate::scenario::Script;

pub(super) mod administration;
pub(super) mod availability;
pub(super) mod backup;
pub(super) mod catch_up;
pub(super) mod eviction;
mod gap;
pub(super) mod handover;
pub(super) mod latency;
pub(super) mod membership;
pub(super) mod redirect;
pub(super) mod resources;
pub(super) mod stability;
pub(super) mod status;
#[cfg(test)]
mod tests;
pub(super) mod votes;

/// The maximum size of the entries or the snapshot chunk in one message.
pub(crate) fn message_bytes(max_log_bytes: u64) -> u64 {
    (max_log_bytes / 128).clamp(16, 256 << 10)
}

/// The leases whose renew has waited for their revoke, which the rate limit can delay beyond any timeout.
#[derive(Default)]
struct ExpiredLeases {
    renews: BTreeMap<(Option<MemberId>, Ticket), LeaseId>,
    expired: BTreeSet<LeaseId>,
}

impl ExpiredLeases {
    fn handle_event(&mut self, event: &Event<'_>) {
        match event.kind {
            Kind::Input(MemberInput::Request { ticket, request: Request::Renew { id } }) => {
                self.renews.insert((event.member, *ticket), *id);
            }
            Kind::Output(Output::Waits(ticket)) => {
                self.expired.extend(self.renews.remove(&(event.member, *ticket)));
            }
            Kind::Output(Output::Answer { ticket, .. }) => {
                self.renews.remove(&(event.member, *ticket));
            }
            _ => {}
        }
    }

    fn may_delay(&self, request: &Request) -> bool {
        matches!(request, Request::Renew { id } if self.expired.contains(id))
    }
}

/// Fails for the first count that exceeds its limit.
fn within<const N: usize>(bounds: [(&str, u64, u64); N]) -> Check {
    match bounds.into_iter().find(|(_, count, limit)| count > limit) {
        Some((what, count, limit)) => Check::fail(format_args!("at most {limit} {what}"), count),
        None => Check::pass(),
    }
}

/// Whether the scenario runs the Raft host with round trips well below a tick, and without packet
/// loss.
fn is_fast_cluster(scenario: &Script) -> bool {
    scenario.runs_raft_host()
        && Bounds::new(scenario).is_fast()
        && scenario.network.loss_ppm == 0
        && scenario.clocks.bound_ppm <= 20_000
}

/// An upper bound on what an entry counts against the log's limits.
pub(crate) fn entry_bytes(proposal: Option<&Proposal>) -> u64 {
    160 + postcard::serialize_with_flavor(&proposal, Size::default()).unwrap_or(0) as u64
}
