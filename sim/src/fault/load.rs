//! Clients that put a cluster under pressure.

use lessor::{LeaseId, Request, Ttl};
use serde::{Deserialize, Serialize};

use super::injector::{Context, Injector, Rng};
use crate::judge::{Event, Kind};
use crate::scenario::{Scenario, Span};

/// Grants a lease, then attaches its keys to it in turn, whether or not responses come.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Load {
    lease: LeaseId,
    every: Span,
    keys: u16,
    key_bytes: u16,
    #[serde(skip)]
    sent: u16,
}

impl Injector for Load {
    fn on_wake(&mut self, context: &mut Context) {
        let (id, number) = (self.lease, self.sent % self.keys.max(1));
        let key = format!("{id}/{number}/{}", "x".repeat(self.key_bytes.into()));
        let request = match self.sent {
            0 => Request::Grant { id: Some(id), ttl: Ttl::from_secs(30) },
            _ => Request::Attach { id, items: vec![key.into()] },
        };
        self.sent += 1;
        context.request_at(None, request);
        context.wake_after(self.every.0);
    }
}

/// Repeats a grant as soon as it has a response, without backoff.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Retry {
    lease: LeaseId,
    attempts: u32,
}

impl Retry {
    fn request(&self) -> Request {
        Request::Grant { id: Some(self.lease), ttl: Ttl::from_secs(2) }
    }
}

impl Injector for Retry {
    fn generate(rng: &mut Rng, _: &Scenario) -> Option<Self> {
        let lease = LeaseId::new(950_000)?;
        rng.chance(5).then(|| Self { lease, attempts: 10 + rng.below(90) })
    }

    fn on_wake(&mut self, context: &mut Context) {
        if let Some(left) = self.attempts.checked_sub(1) {
            self.attempts = left;
            context.request(self.request());
        }
    }

    fn on_event(&mut self, context: &mut Context, event: &Event<'_>) {
        if matches!(event.kind, Kind::Answered { request, .. } if *request == self.request()) {
            self.on_wake(context);
        }
    }
}
