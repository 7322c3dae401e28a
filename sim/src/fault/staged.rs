//! The built-in operations that are a series of requests or primitive faults.

use std::time::Duration;

use lessor::{LeaseId, Request, Ttl};

use super::{Context, Effect, Injector};
use crate::judge::{Event, Kind};
use crate::scenario::{Edit, Fault, Span};

/// A member's network interface goes down and up repeatedly.
pub(crate) struct Flap {
    pub(crate) down: Span,
    pub(crate) up: Span,
}

impl Injector for Flap {
    fn on_wake(&mut self, context: &mut Context) {
        context.inject(Fault::Isolate { member: context.member(), span: Some(self.down) });
        context.wake_after(self.down.0.saturating_add(self.up.0));
    }
}

/// A member restarts on a store whose rows another program has changed.
pub(crate) struct EditStore {
    pub(crate) edit: Edit,
    pub(crate) is_killed: bool,
}

impl Injector for EditStore {
    fn on_wake(&mut self, context: &mut Context) {
        let member = context.member();
        if std::mem::replace(&mut self.is_killed, true) {
            context.effect = Some((member, Effect::EditStore(self.edit)));
            context.inject(Fault::Restart { member });
        } else {
            context.inject(Fault::Kill { member });
            context.wake_after(Duration::from_millis(10));
        }
    }
}

/// Grants a lease, then attaches `keys` keys to it in rotation, without waiting for responses.
pub(crate) struct Load {
    pub(crate) lease: LeaseId,
    pub(crate) every: Span,
    pub(crate) keys: u16,
    pub(crate) key_bytes: u16,
    pub(crate) sent: u64,
}

impl Injector for Load {
    fn on_wake(&mut self, context: &mut Context) {
        let id = self.lease;
        let number = self.sent % u64::from(self.keys.max(1));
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

/// Repeats a request as soon as it has a response, without backoff.
pub(crate) struct Retry {
    pub(crate) request: Request,
    pub(crate) attempts: u32,
}

impl Injector for Retry {
    fn on_wake(&mut self, context: &mut Context) {
        if let Some(left) = self.attempts.checked_sub(1) {
            self.attempts = left;
            context.request(self.request.clone());
        }
    }

    fn on_event(&mut self, context: &mut Context, event: &Event<'_>) {
        if matches!(event.kind, Kind::Answered { request, .. } if *request == self.request) {
            self.on_wake(context);
        }
    }
}
