//! The open calls of one connection. Each of their steps becomes a line in the client's lane.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::LogIndex;
use lessor_etcd::internal::NodeLimits;
use lessor_etcd::proto::etcdserverpb::LeaseGrantRequest;
use lessor_etcd::proto::v3lockpb::LockRequest;
use lessor_sim::internal::server::{Connection, ConnectionEnd, Note, NoteKind, Observation};
use tonic::{Code, Status};

use super::record::Record;
use super::{CallEnd, CallId, lock};
use crate::describe;
use crate::grpc::method_name;
use crate::rpc::Rpc;

pub(super) struct Calls {
    connection: Connection,
    record: Arc<Mutex<Record>>,
    /// The open calls, by HTTP/2 stream ID.
    open: BTreeMap<u32, Call>,
}

struct Call {
    id: CallId,
    rpc: Rpc,
}

/// A message is `None` if it is compressed.
impl Calls {
    pub(super) fn new(connection: Connection, record: Arc<Mutex<Record>>) -> Self {
        Self { connection, record, open: BTreeMap::new() }
    }

    pub(super) fn handle_start(&mut self, stream: u32, path: &str) {
        let method = method_name(path);
        let id = lock(&self.record).handle_start(self.connection.clone(), method);
        self.open.insert(stream, Call { id, rpc: Rpc::new(method, self.connection.member) });
    }

    pub(super) fn handle_request(&mut self, stream: u32, message: Option<&[u8]>) {
        let Some(call) = self.open.get_mut(&stream) else { return };
        let sent = call.rpc.handle_request(message.unwrap_or_default());
        let call = &self.open[&stream];
        let caller = &self.connection.caller;
        lock(&self.record).handle_request(caller.elapsed(), call.id, message);
        sent.into_iter().for_each(|note| self.show(note));
        if let Some(ttl) = requested_ttl(&call.rpc.method, message) {
            caller.observe(&Observation::Grant(Duration::from_secs(
                ttl.try_into().unwrap_or_default(),
            )));
        }
        caller.observe(&match call.rpc.method.as_str() {
            method @ "LeaseKeepAlive" => Observation::Renew(method),
            method => Observation::Request(method),
        });
    }

    pub(super) fn handle_response(&mut self, stream: u32, message: Option<&[u8]>) {
        let Some(call) = self.open.get(&stream) else { return };
        let caller = &self.connection.caller;
        lock(&self.record).handle_response(caller.elapsed(), call.id, message);
        let Some(message) = message else {
            return self.show(call.rpc.note(NoteKind::Call, "a compressed response"));
        };
        self.show(call.rpc.response(message));
        if let Some(token) = describe::token(&call.rpc.method, message) {
            caller.observe(&Observation::Acquired(
                call.rpc.subject.name.clone().into(),
                LogIndex(token.unsigned_abs()),
            ));
        }
    }

    pub(super) fn handle_status(&mut self, stream: u32, status: &Status) {
        if status.code() == Code::Ok {
            return self.end(stream, CallEnd::Finished, |_| None);
        }
        self.end(stream, CallEnd::Failed, |rpc| Some(rpc.failure(status)));
    }

    pub(super) fn handle_cancel(&mut self, stream: u32) {
        let is_waiting =
            self.open.get(&stream).is_some_and(|call| lock(&self.record).is_waiting(call.id));
        self.end(stream, CallEnd::Cancelled, |rpc| is_waiting.then(|| rpc.cancellation()));
    }

    pub(super) fn handle_break(&mut self, stream: u32, cause: &str) {
        self.end(stream, CallEnd::Failed, |rpc| {
            Some(rpc.note(NoteKind::Error, &format!("breaks: {cause}")))
        });
    }

    pub(super) fn handle_go_away(&self, reason: &str) {
        if !reason.is_empty() {
            let text = format!(
                "its connection to member-{}: fails with GOAWAY {reason}",
                self.connection.member
            );
            self.show(Note::new(NoteKind::Error, text));
        }
    }

    /// Handles the end of the connection. A program resets each stream that it drops, so the calls that are still open
    /// have failed, for example after a ping timeout.
    pub(super) fn handle_end(&mut self, end: ConnectionEnd) {
        let cause = match end {
            ConnectionEnd::Closed if self.connection.is_open() => {
                "the client closes the connection"
            }
            ConnectionEnd::Closed => "the client closes the silent connection",
            ConnectionEnd::ClosedByPeer => "the member has closed the connection",
            ConnectionEnd::Reset => "connection reset",
            ConnectionEnd::TimedOut => "connection timed out",
        };
        for stream in Vec::from_iter(self.open.keys().copied()) {
            self.handle_break(stream, cause);
        }
    }

    fn end(&mut self, stream: u32, end: CallEnd, outcome: impl FnOnce(&Rpc) -> Option<Note>) {
        let Some(call) = self.open.remove(&stream) else { return };
        lock(&self.record).handle_end(self.connection.caller.elapsed(), call.id, end);
        outcome(&call.rpc).into_iter().for_each(|note| self.show(note));
    }

    fn show(&self, note: Note) {
        self.connection.caller.observe(&Observation::Call(note));
    }
}

/// The TTL in seconds of the lease that a request asks for. A lock or a campaign without a lease gets one from the server.
fn requested_ttl(method: &str, message: Option<&[u8]>) -> Option<i64> {
    match method {
        "LeaseGrant" => {
            Some(describe::decode::<LeaseGrantRequest>(message.unwrap_or_default()).ttl)
        }
        "Lock" | "Campaign" => (describe::decode::<LockRequest>(message?).lease == 0)
            .then(|| NodeLimits::default().lock_ttl),
        _ => None,
    }
}
