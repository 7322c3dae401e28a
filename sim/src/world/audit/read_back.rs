//! Runs the audit's [read-back](ReadBack).

use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, RequestError, Response, Ttl};

use super::reader::ReadBack;
use super::stages::{Audit, POLL_INTERVAL};
use crate::world::World;
use crate::world::parts::agenda::Due;
use crate::world::parts::calls::Caller;

impl World {
    /// Starts the read-back. Returns false if it has already run.
    pub(in crate::world) fn start_read_back(&mut self, members: &[MemberId]) -> bool {
        if self.run.audit().is_none_or(Audit::has_read_back) {
            return false;
        }
        // The tap has already shown every lease and deadline, so a sample is enough.
        let (most, wait) = if self.parts().shows_state() {
            (2, Duration::ZERO)
        } else {
            (MOST_READS, LONGEST_WAIT)
        };
        let now = self.now();
        let history = self.observers.oracle().history();
        let leases = history.known_leases().into_iter().take(most).map(|id| Request::Lookup { id });
        let items = history.known_items().into_iter().take(most);
        let requests = leases.chain(items.map(|item| Request::LeaseOf { item: item.clone() }));
        let read_back = ReadBack::new(now, members, requests, now + wait);
        self.run.audit_mut().expect("it was there above").start_read_back(read_back);
        self.agenda.plan(now, Due::ReadBack);
        self.agenda.plan(now + POLL_INTERVAL, Due::Audit);
        true
    }

    pub(in crate::world) fn send_read(&mut self) {
        let read_back = self.run.audit_mut().and_then(Audit::read_back_mut);
        if let Some((member, request)) = read_back.and_then(|read_back| read_back.request()) {
            self.send_request(Caller::ReadBack, Some(member), request, false);
        }
    }

    pub(in crate::world) fn read_answered(&mut self, response: &Result<Response, RequestError>) {
        let due = match response {
            Ok(Response::Lookup(Some(status))) => {
                Some(self.due(status.record.id, status.record.ttl))
            }
            Ok(_) | Err(_) => None,
        };
        let now = self.now();
        if let Some(read_back) = self.run.audit_mut().and_then(Audit::read_back_mut) {
            self.agenda.plan(read_back.handle_response(now, response, due), Due::ReadBack);
        }
    }

    /// When a lease is due, as far as clients can know: a TTL after its last renew, or after the promotion that any
    /// fault may have caused.
    fn due(&self, id: LeaseId, ttl: Ttl) -> Duration {
        let healthy = self.health.healthy_since(&self.audited_members()).unwrap_or(self.now());
        let promoted = healthy.saturating_add(self.scenario.config.slowest().extend);
        let renewed = self.observers.oracle().history().renewed_at(id);
        promoted.max(renewed).saturating_add(ttl.as_duration())
    }
}

/// The most leases that the read-back reads, and likewise the most items.
const MOST_READS: usize = 256;
/// The longest that the read-back waits for an unrenewed lease to become due.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
