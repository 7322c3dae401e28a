//! L16, stable leader: the leader of a settled cluster stays, however slow the followers' disks get.
//! Renews need no disk, so they go on.

use std::time::Duration;

use super::{SETTLE_TIME, is_fast_cluster, requests_role_change};
use crate::env::raft::Note;
use crate::judge::{Check, Checker, ClusterEvent, Event, Kind, PropertyDef, Severity};
use crate::scenario::Scenario;

#[derive(Default)]
pub(crate) struct Stability {
    applies: bool,
    settled: Settled,
}

impl Stability {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self { applies: is_fast_cluster(scenario), ..Self::default() }
    }
}

impl Checker for Stability {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L16", "stable leader");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        let was_settled = self.settled.is_settled;
        self.settled.on_event(event);
        match event.kind {
            Kind::Log(Note::Deposed { leader, .. }) if was_settled => {
                Check::fail("a healthy leader to stay", "a step-down").with_member(*leader)
            }
            _ => Check::skip(),
        }
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        self.settled.on_cluster_event(now, event, Severity::SlowFollowers);
        if self.settled.is_settled { Check::pass() } else { Check::skip() }
    }
}

/// Whether a cluster has been calm under one leader for a while, and nothing much has happened since.
#[derive(Default)]
pub(super) struct Settled {
    pub(super) is_settled: bool,
    calm_since: Duration,
}

impl Settled {
    pub(super) fn on_event(&mut self, event: &Event<'_>) {
        if requests_role_change(&event.kind)
            || matches!(event.kind, Kind::Log(_) | Kind::WriteFailed)
        {
            *self = Self { is_settled: false, calm_since: event.now };
        }
    }

    pub(super) fn on_cluster_event(
        &mut self,
        now: Duration,
        event: &ClusterEvent<'_>,
        tolerated: Severity,
    ) {
        let ClusterEvent::Health(health) = event else { return };
        if health.severity != Severity::Calm {
            self.calm_since = now;
        }
        self.is_settled |= now >= self.calm_since + SETTLE_TIME;
        self.is_settled &= health.severity <= tolerated && health.voters >= 3;
    }
}
