//! L16, stable leader: the leader of a settled cluster does not step down, however slow the followers' disks get.
//! Renews need no disk, so they continue.

use super::is_fast_cluster;
use crate::env::raft::Note;
use crate::judge::Topic;
use crate::judge::{Check, Checker, Event, Kind, PropertyDef};
use crate::scenario::Script;

pub(crate) struct Stability {
    applies: bool,
    is_stable: bool,
}

impl Stability {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: is_fast_cluster(scenario), is_stable: false }
    }
}

impl Checker for Stability {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L16", "stable leader")
        .rare()
        .showing(&[Topic::Message, Topic::Role]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match event.kind {
            Kind::Log(Note::Deposed { leader, .. }) if self.is_stable => {
                Check::fail("a healthy leader to stay", "a step-down").with_member(*leader)
            }
            Kind::Health(health) => {
                self.is_stable = health.is_stable;
                if self.is_stable { Check::pass() } else { Check::skip() }
            }
            _ => Check::skip(),
        }
    }
}
