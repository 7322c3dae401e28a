//! L13, availability: once the same majority has been healthy and connected for 10 s, one of its
//! members is primary, whatever happens to the others. The bound grows with latency, and with the
//! data that a member of the majority has yet to receive. It starts over if the leader is deposed
//! just after another member's disk recovers from a hang, since that member may have won a pre-vote
//! before the hang.
//!
//! L14, service: from then on, its members complete each request that they may serve, so a client
//! that renews in time keeps its lease. Needs a fast network and no overload.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::{LeaseId, MemberId, Output, Request, RequestError};

use super::{entry_bytes, hop, is_fast_cluster, requests_role_change, transfer_time};
use crate::env::raft::Note;
use crate::judge::{Check, Checker, ClusterEvent, Event, Kind, PropertyDef};
use crate::model::text;
use crate::scenario::Scenario;

#[derive(Default)]
pub(crate) struct Availability {
    applies: bool,
    hop: Duration,
    quorum: Vec<MemberId>,
    since: Duration,
    /// When the majority must serve.
    deadline: Duration,
    committed_bytes: u64,
    /// When each hung disk operation ends, and whose it is.
    recoveries: Vec<(Duration, Option<MemberId>)>,
}

impl Availability {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self {
            applies: scenario.runs_raft_host()
                && hop(scenario) <= Duration::from_millis(200)
                && scenario.network.loss_ppm <= 1_000
                && scenario.clocks.bound_ppm <= 20_000,
            hop: hop(scenario),
            ..Self::default()
        }
    }
}

impl Checker for Availability {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L13", "availability");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match &event.kind {
            Kind::Committed(entry) => self.committed_bytes += entry_bytes(entry.proposal.as_ref()),
            Kind::SlowDisk(by) if *by >= FAILOVER_TIME / 2 => {
                self.recoveries.push((event.now.saturating_add(*by), event.member));
            }
            Kind::Log(Note::Deposed { leader, .. }) if self.quorum.contains(leader) => {
                self.recoveries.retain(|(at, _)| event.now.saturating_sub(*at) <= ANNOUNCE_TIME);
                if self.recoveries.iter().any(|(at, of)| *at <= event.now && *of != Some(*leader)) {
                    self.quorum.clear();
                }
            }
            kind if requests_role_change(kind) => self.quorum.clear(),
            _ => {}
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        let ClusterEvent::Health(health) = event else { return Check::skip() };
        if health.quorum != self.quorum {
            self.quorum.clone_from(&health.quorum);
            let catch_up = transfer_time(self.committed_bytes, health.max_log_bytes, self.hop);
            (self.since, self.deadline) = (now, now + FAILOVER_TIME + self.hop * 20 + catch_up);
        }
        if self.quorum.is_empty() || now < self.deadline {
            return Check::skip();
        }
        if health.primary.is_some_and(|primary| self.quorum.contains(&primary)) {
            return Check::pass();
        }
        let (members, since) = (text::list(&self.quorum, "none"), text::moment(self.since));
        Check::fail(
            format_args!("a primary among members {members}, healthy since {since}"),
            "none",
        )
    }
}

/// An idle timeout, a handshake timeout and several election timeouts.
const FAILOVER_TIME: Duration = Duration::from_secs(10);
/// Covers an fsync, a heartbeat and its response.
const ANNOUNCE_TIME: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Service {
    applies: bool,
    availability: Availability,
    forwards: bool,
    /// A renew of one of these may wait for its revoke without a timeout.
    expired: BTreeSet<LeaseId>,
}

impl Service {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self {
            applies: is_fast_cluster(scenario)
                && scenario.herds.iter().all(|herd| herd.leases <= 200)
                && scenario.config.own.values().chain([&scenario.config.all]).all(|config| {
                    config.queue.get() >= 200 && config.request_timeout.as_secs() >= 5
                }),
            availability: Availability::new(scenario),
            forwards: scenario.forwards,
            ..Self::default()
        }
    }
}

impl Checker for Service {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L14", "service");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        let _ = self.availability.on_event(event);
        let Availability { quorum, deadline, .. } = &self.availability;
        let is_healthy =
            |member: Option<MemberId>| member.is_some_and(|member| quorum.contains(&member));
        match &event.kind {
            Kind::Output(Output::Expired(batch)) => self.expired.extend(&batch.leases),
            Kind::Answered { request: Request::Renew { id }, .. } if self.expired.contains(id) => {}
            Kind::Answered { request, sent, answer, .. }
                if sent >= deadline && is_healthy(event.member) =>
            {
                return match answer {
                    Ok(_) | Err(RequestError::Refused(_)) => Check::pass(),
                    Err(RequestError::NotPrimary { leader })
                        if !self.forwards && is_healthy(*leader) =>
                    {
                        Check::pass()
                    }
                    Err(error) => Check::fail(
                        format_args!("a healthy majority to serve {request}"),
                        format_args!("\"{error}\""),
                    )
                    .with_lease(request.lease()),
                };
            }
            _ => {}
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        let _ = self.availability.on_cluster_event(now, event);
        Check::skip()
    }
}
