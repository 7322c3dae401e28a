//! Subscriber backpressure, which delays expiry.

use std::collections::BTreeMap;

use lessor::{Instant, MemberId};

use super::{Fact, Scene};

/// Since when each member has been under backpressure. Backpressure outlasts a demotion.
#[derive(Debug, Default)]
pub(super) struct Backpressure(BTreeMap<MemberId, Instant>);

impl Backpressure {
    pub(super) fn note(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) {
        match fact {
            Fact::BackpressureChanged { hold: true } => {
                self.0.entry(scene.member).or_insert(scene.latest);
            }
            Fact::BackpressureChanged { hold: false } | Fact::StoreOpened { .. } => {
                self.0.remove(&scene.member);
            }
            _ => {}
        }
    }

    pub(super) fn has(&self, member: MemberId) -> bool {
        self.0.contains_key(&member)
    }

    /// Whether the subscriber timeout has passed.
    pub(super) fn timed_out(&self, scene: &Scene<'_>) -> bool {
        self.until(scene).is_some_and(|until| until <= scene.latest)
    }

    fn until(&self, scene: &Scene<'_>) -> Option<Instant> {
        let since = self.0.get(&scene.member)?;
        Some(since.saturating_add(scene.config.subscriber_patience))
    }
}
