//! L13, availability: while one majority stays healthy and connected, no gap in service outlasts
//! the failover time, whatever happens to the other members. In a gap, none of that majority is
//! primary.
//!
//! L14, service: outside such gaps, each member that has been in the majority for the failover time
//! completes each request that it may serve, so a client that renews in time keeps its lease. Needs
//! a fast network and no overload.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, RequestError};

use super::gap::Gap;
use super::{ExpiredLeases, is_fast_cluster};
use crate::judge::Topic;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::{Asker, Check, Checker, Event, Health, Kind, PropertyDef};
use crate::model::text;
use crate::scenario::Script;

#[derive(Default)]
pub(crate) struct Availability {
    applies: bool,
    bounds: Bounds,
    gap: Gap,
}

impl Availability {
    pub(crate) fn new(scenario: &Script) -> Self {
        let bounds = Bounds::new(scenario);
        Self {
            applies: scenario.runs_raft_host()
                && bounds.allows_elections()
                && scenario.clocks.bound_ppm <= 20_000,
            bounds,
            gap: Gap::default(),
        }
    }
}

impl Checker for Availability {
    const PROPERTY: PropertyDef =
        PropertyDef::liveness("L13", "availability").rare().showing(&[Topic::Vote, Topic::Role]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.gap.handle_event(event, &self.bounds);
        let Kind::Health(health) = event.kind else { return Check::skip() };
        let now = event.now;
        self.gap.handle_health(now, health);
        let bound = self.bounds.of(Promise::Failover);
        if now < self.gap.began + bound {
            return Check::skip();
        }
        if !self.gap.is_open {
            return Check::pass();
        }
        let members = text::list(&health.quorum, "none");
        Check::fail(
            format_args!("a primary among the healthy members {members} within {bound:?}"),
            format_args!("none since {}", text::moment(self.gap.began)),
        )
    }
}

#[derive(Default)]
pub(crate) struct Service {
    applies: bool,
    bounds: Bounds,
    forwards: bool,
    /// Since when each member is in the healthy majority.
    quorum: BTreeMap<MemberId, Duration>,
    gap: Gap,
    expired: ExpiredLeases,
    /// A failed request, and when it failed. A member may notice a gap before the old primary does.
    suspect: Option<(Duration, Check)>,
}

impl Service {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self {
            applies: is_fast_cluster(scenario)
                && scenario.herds.iter().all(|herd| herd.leases <= 200)
                && scenario.config.own.values().chain([&scenario.config.all]).all(|config| {
                    config.queue.get() >= 200 && config.request_timeout.as_secs() >= 5
                }),
            bounds: Bounds::new(scenario),
            forwards: scenario.forwards,
            ..Self::default()
        }
    }

    fn is_owed(&self, member: MemberId, sent: Duration) -> bool {
        let is_settled = |since: &Duration| {
            sent >= self.gap.began.max(*since) + self.bounds.of(Promise::Failover)
        };
        self.quorum.get(&member).is_some_and(is_settled)
    }

    fn handle_health(&mut self, now: Duration, health: &Health) -> Check {
        self.gap.handle_health(now, health);
        health.track_quorum(now, &mut self.quorum);
        self.suspect.take_if(|(failed, _)| self.gap.began >= *failed);
        let delay = self.bounds.of(Promise::Propagation);
        let confirmed = self.suspect.take_if(|(failed, _)| now >= *failed + delay);
        confirmed.map_or(Check::skip(), |(_, failure)| failure)
    }
}

impl Checker for Service {
    const PROPERTY: PropertyDef =
        PropertyDef::liveness("L14", "service").rare().showing(&[Topic::Response, Topic::Role]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.gap.handle_event(event, &self.bounds);
        if let Kind::Health(health) = event.kind {
            return self.handle_health(event.now, health);
        }
        let Some(member) = event.member else { return Check::skip() };
        self.expired.handle_event(event);
        match &event.kind {
            Kind::Answered { request, .. } if self.expired.may_delay(request) => {}
            Kind::Answered { request, sent, answer, by, .. } if self.is_owed(member, *sent) => {
                let error = match answer {
                    Ok(_) | Err(RequestError::Refused(_)) => return Check::pass(),
                    Err(RequestError::NotPrimary { leader })
                        if !self.forwards && *leader == self.gap.primary =>
                    {
                        return Check::pass();
                    }
                    Err(error) => error,
                };
                let of = match by {
                    Asker::Step { lessee: Some(client), .. } => format!(" of {client}"),
                    _ => String::new(),
                };
                let failure = Check::fail(
                    format_args!("a healthy majority to serve {request}{of}"),
                    format_args!("\"{error}\" at {}", text::moment(event.now)),
                );
                let failure = failure.with_member(member).with_lease(request.lease());
                self.suspect.get_or_insert((event.now, failure));
            }
            _ => {}
        }
        Check::skip()
    }
}
