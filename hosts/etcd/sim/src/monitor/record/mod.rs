//! What one process of a client has sent and received, over all its connections.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor_sim::server::Connection;

use super::history::History;
use super::leases::Leases;
use super::watches::Watches;
use super::{CallEnd, CallId};
use crate::describe;

const DEAD_CONNECTION: &str = "dead-connection";
const DEAD_LEASE: &str = "dead-lease";
const LOST_KEY: &str = "lost-key";
const MISSED_WRITE: &str = "missed-write";

pub(crate) const WARNINGS: [&str; 4] = [DEAD_CONNECTION, DEAD_LEASE, LOST_KEY, MISSED_WRITE];

#[derive(Default)]
pub(super) struct ClientProcess {
    started_calls: u64,
    calls: BTreeMap<CallId, Call>,
    leases: Leases,
    watches: Watches,
    /// Whether the process has sent or received compressed messages, which are not decoded.
    is_opaque: bool,
}

struct Call {
    connection: Connection,
    method: String,
    last_request: Vec<u8>,
    /// When the client began to wait: the time of its first request after a response, or of the call's first request.
    sent_at: Duration,
    has_response: bool,
}

impl ClientProcess {
    pub(super) fn handle_start(&mut self, connection: Connection, method: &str) -> CallId {
        self.started_calls += 1;
        let id = CallId(self.started_calls);
        let call = Call {
            connection,
            method: method.to_owned(),
            last_request: Vec::new(),
            sent_at: Duration::MAX,
            has_response: true,
        };
        self.calls.insert(id, call);
        id
    }

    pub(super) fn handle_request(&mut self, now: Duration, id: CallId, message: Option<&[u8]>) {
        self.is_opaque |= message.is_none();
        let (Some(call), Some(message)) = (self.calls.get_mut(&id), message) else { return };
        call.last_request = message.to_vec();
        if std::mem::take(&mut call.has_response) {
            call.sent_at = now;
        }
        self.leases.handle_request(now, id, &call.method, message);
        self.watches.handle_request(id, &call.method, message);
    }

    pub(super) fn handle_response(&mut self, now: Duration, id: CallId, message: Option<&[u8]>) {
        self.is_opaque |= message.is_none();
        let (Some(call), Some(message)) = (self.calls.get_mut(&id), message) else { return };
        call.has_response = true;
        self.leases.handle_response(now, &call.method, message);
        self.watches.handle_response(id, &call.method, &call.last_request, message);
    }

    pub(super) fn handle_end(&mut self, id: CallId, end: CallEnd) {
        self.calls.remove(&id);
        self.leases.handle_end(id, end);
        self.watches.handle_end(id, end);
    }

    /// Whether the client is waiting for a response on this call.
    pub(super) fn is_waiting(&self, id: CallId) -> bool {
        self.calls.get(&id).is_some_and(|call| {
            !call.has_response || call.method == "Observe" || self.watches.has_watch(id)
        })
    }

    /// Returns the kind and the text of a warning for each way in which the process has been stuck since `since`.
    pub(super) fn warnings(
        &self,
        history: &History,
        since: Duration,
    ) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let all = [
            (DEAD_CONNECTION, self.dead_connection(since)),
            (DEAD_LEASE, self.leases.dead_lease(since)),
            (LOST_KEY, self.leases.lost_key(history, since)),
            (MISSED_WRITE, self.watches.missed_write(history, since)),
        ];
        let is_decoded = !self.is_opaque;
        all.into_iter().filter_map(move |(kind, text)| Some((kind, text.filter(|_| is_decoded)?)))
    }

    fn dead_connection(&self, since: Duration) -> Option<String> {
        let is_stuck = |(id, call): &(&CallId, &Call)| {
            call.sent_at < since && self.is_waiting(**id) && !call.connection.is_open()
        };
        let (_, Call { connection, method, last_request, .. }) =
            self.calls.iter().find(is_stuck)?;
        let call = format!("{method} {}", describe::request(method, last_request).text);
        Some(format!(
            "waits for `{}` on a dead connection to member-{}. Set `with_keep_alive` or `with_tcp_keepalive`, or give the call a timeout",
            call.trim_end(),
            connection.member
        ))
    }
}
