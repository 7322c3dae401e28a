//! The time from which a failover counts.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

use crate::env::raft::Note;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::{Event, Health, Kind};

/// The latest gap in the service of a healthy majority. A new majority starts with a gap.
#[derive(Default)]
pub(super) struct Gap {
    pub(super) began: Duration,
    pub(super) is_open: bool,
    /// The primary before the gap, or since it closed.
    pub(super) primary: Option<MemberId>,
    quorum: Vec<MemberId>,
    leader: Option<MemberId>,
    /// When the latest leader sent each of its undelivered messages, by their numbers.
    in_flight: BTreeMap<u64, Duration>,
}

impl Gap {
    pub(super) fn handle_health(&mut self, now: Duration, health: &Health) {
        let primary = health.primary.filter(|primary| health.quorum.contains(primary));
        if health.quorum.is_empty() || !self.is_open && primary != self.primary {
            self.began = now;
        }
        self.began = self.began.max(health.quorum_since);
        self.primary = primary;
        self.is_open = primary.is_none();
        self.quorum.clone_from(&health.quorum);
    }

    /// A follower cannot tell a leader's message that a fault has held back from a fresh one, and restarts its election
    /// timer. So the gap restarts too.
    pub(super) fn handle_event(&mut self, event: &Event<'_>, bounds: &Bounds) {
        match &event.kind {
            Kind::Log(Note::Elected { leader, .. }) => {
                self.leader = Some(*leader);
                self.in_flight.clear();
            }
            Kind::Log(Note::Deposed { leader, .. }) if self.leader == Some(*leader) => {
                self.leader = None;
            }
            Kind::Posted(packet) if self.leader == Some(packet.from()) => {
                self.in_flight.insert(packet.number, event.now);
            }
            Kind::Heard(packet) => {
                let sent = self.in_flight.remove(&packet.number);
                let is_late = sent.is_some_and(|sent| event.now > sent + bounds.of(Promise::Step));
                if is_late && self.is_open && self.quorum.contains(&packet.to()) {
                    self.began = event.now;
                }
            }
            _ => {}
        }
    }
}
