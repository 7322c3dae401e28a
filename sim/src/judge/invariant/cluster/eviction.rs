//! L22, eviction: a voter of a settled cluster that returns with an empty or outdated store exits
//! within 5 s, unless another fault occurs. An outdated store exits once a majority of the voters
//! that it lists reject it, so it must list the current ones, and at least three.

use std::time::Duration;

use lessor::MemberId;

use super::is_fast_cluster;
use crate::judge::Topic;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::{Check, Checker, Event, Health, Kind, PropertyDef};
use crate::scenario::{Fault, Script};

#[derive(Default)]
pub(crate) struct Eviction {
    applies: bool,
    bound: Duration,
    is_settled: bool,
    voters: Vec<MemberId>,
    has_changed_members: bool,
    /// The members whose last backup lists the current voters.
    has_current_copy: Vec<MemberId>,
    /// The member that is to lose its store, and when it did.
    victim: Option<(MemberId, Option<Duration>)>,
}

impl Eviction {
    pub(crate) fn new(scenario: &Script) -> Self {
        let bound = Bounds::new(scenario).of(Promise::Settling);
        Self { applies: is_fast_cluster(scenario), bound, ..Self::default() }
    }

    fn handle_health(&mut self, now: Duration, health: &Health) -> Check {
        self.is_settled = health.is_settled;
        self.voters.clone_from(&health.quorum);
        match self.victim {
            Some((_, Some(since))) if health.disturbed_at > since => self.victim = None,
            Some((member, Some(since))) if now > since + self.bound => {
                return Check::fail("a member that lost its store to end", "one that runs")
                    .with_member(member);
            }
            _ => {}
        }
        Check::skip()
    }
}

impl Checker for Eviction {
    const PROPERTY: PropertyDef =
        PropertyDef::liveness("L22", "eviction").rare().showing(&[Topic::Message]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match (&event.kind, &mut self.victim) {
            (
                Kind::Ordered {
                    fault: Fault::Leave { member, loses_disk: true, gets_copy }, ..
                },
                victim,
            ) => {
                let is_outvoted =
                    !gets_copy || self.has_current_copy.contains(member) && self.voters.len() > 2;
                let is_owed = self.is_settled && self.voters.contains(member);
                *victim = (is_owed && is_outvoted).then_some((*member, None));
            }
            (Kind::Ordered { .. } | Kind::WriteFailed | Kind::PowerLost { .. }, victim)
                if victim.is_some_and(|(member, _)| event.member != Some(member)) =>
            {
                *victim = None;
            }
            (Kind::Exchanged(_), Some((_, since))) => *since = Some(event.now),
            (Kind::Down { .. }, Some((member, Some(_)))) if event.member == Some(*member) => {
                self.victim = None;
                return Check::pass();
            }
            _ => {}
        }
        match event.kind {
            Kind::Health(health) => return self.handle_health(event.now, health),
            Kind::Ordered { fault: Fault::CopyDisk { member }, .. } => {
                self.has_current_copy.retain(|other| other != member);
                if self.is_settled || !self.has_changed_members {
                    self.has_current_copy.push(*member);
                }
            }
            Kind::Ordered { fault: Fault::Join { .. } | Fault::Leave { .. }, .. } => {
                self.has_changed_members = true;
                self.has_current_copy.clear();
            }
            _ => {}
        }
        Check::skip()
    }
}
