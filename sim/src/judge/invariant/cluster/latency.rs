//! L20, latency: in a settled cluster whose log is idle, a read is confirmed in one round trip. A
//! small write commits in one round trip and an fsync, and reaches every voter one message later.
//! So none of them waits for a tick.

use std::time::Duration;

use lessor::{Confirmation, MemberInput};

use super::stability::Settled;
use super::{entry_bytes, hop, is_fast_cluster};
use crate::judge::{Check, Checker, ClusterEvent, Event, Kind, PropertyDef, Severity};
use crate::scenario::Scenario;

#[derive(Default)]
pub(crate) struct Latency {
    applies: bool,
    hop: Duration,
    settled: Settled,
    voters: usize,
    idle_from: Duration,
    /// When the only write in flight was proposed, and how many members have it.
    write: Option<(Duration, usize)>,
    /// The oldest read in flight.
    read: Option<(Duration, Confirmation)>,
}

impl Latency {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        let hop = hop(scenario) + TIMER_RESOLUTION;
        Self { applies: is_fast_cluster(scenario), hop, ..Self::default() }
    }

    fn check_deadlines(&mut self, now: Duration) -> Check {
        if !self.settled.is_settled {
            (self.write, self.read) = (None, None);
        }
        let write = self.write.map(|(since, members)| match members {
            0 => ("a write to commit", since, 2),
            _ => ("a write to reach all voters", since, 3),
        });
        let read = self.read.map(|(since, _)| ("a read to be confirmed", since, 2));
        match write.into_iter().chain(read).find(|(_, since, hops)| now > *since + self.hop * *hops)
        {
            Some((what, since, hops)) => Check::fail(
                format_args!("{what} within {:?}", self.hop * hops),
                format_args!("a wait of {:?}", now - since),
            ),
            None => Check::skip(),
        }
    }
}

impl Checker for Latency {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L20", "latency");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.settled.on_event(event);
        let (now, check) = (event.now, self.check_deadlines(event.now));
        if check.is_failure() {
            return check;
        }
        let is_idle = now >= self.idle_from;
        match event.kind {
            Kind::Proposed(proposal) => {
                let is_small = entry_bytes(Some(proposal)) <= 1 << 10;
                (self.write, self.read) = ((is_idle && is_small).then_some((now, 0)), None);
                self.idle_from = now + IDLE_TIME;
            }
            Kind::Committed(_) | Kind::Handed { .. } => {
                self.idle_from = now + IDLE_TIME;
                self.write = self.write.map(|(since, members)| (since, members + 1));
                if self.write.take_if(|(_, members)| *members == self.voters).is_some() {
                    return Check::pass();
                }
            }
            Kind::Confirm(confirmation) if is_idle => {
                self.read.get_or_insert((now, confirmation));
            }
            Kind::Input(MemberInput::Confirmed { confirmation, .. })
                if self.read.take_if(|(_, oldest)| oldest == confirmation).is_some() =>
            {
                return Check::pass();
            }
            _ => {}
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        self.settled.on_cluster_event(now, event, Severity::Calm);
        if let ClusterEvent::Health(health) = event {
            self.voters = health.voters;
        }
        self.check_deadlines(now)
    }
}

/// Longer than a tick, so that all members have applied the last write.
const IDLE_TIME: Duration = Duration::from_millis(200);
/// What simulated timers add to a message and an fsync.
const TIMER_RESOLUTION: Duration = Duration::from_millis(4);
