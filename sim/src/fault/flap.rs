//! A member's network interface goes down and up repeatedly.

use serde::{Deserialize, Serialize};

use super::injector::{Context, Injector, Rng};
use crate::scenario::{Fault, Scenario, Span};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Flap {
    down: Span,
    up: Span,
}

impl Injector for Flap {
    fn generate(rng: &mut Rng, scenario: &Scenario) -> Option<Self> {
        (scenario.members > 1 && rng.chance(10))
            .then(|| Self { down: Span(rng.millis(100, 3_000)), up: Span(rng.millis(50, 2_000)) })
    }

    fn on_wake(&mut self, context: &mut Context) {
        context.inject(Fault::Isolate { member: context.member(), span: Some(self.down) });
        context.wake_after(self.down.0.saturating_add(self.up.0));
    }
}
