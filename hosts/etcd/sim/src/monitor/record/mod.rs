//! What one process of a client believes: what it was told that it holds or has seen, and what it has given up.
//!
//! The record is built from the process's own messages alone. [`warnings`](super::warnings) compares it with etcd's state.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::response_op::Response;
use lessor_etcd::proto::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest, PutRequest, RangeRequest, TxnRequest, TxnResponse, WatchResponse,
};
use lessor_etcd::proto::v3electionpb::{
    CampaignResponse, LeaderRequest, LeaderResponse, ResignRequest,
};
use lessor_etcd::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use lessor_sim::internal::server::Connection;

pub(super) use self::leases::{Lease, Leases, Renewal};
use self::retries::Retries;
pub(super) use self::seen::KeyRange;
use self::seen::Seen;
use self::watches::Watches;
use super::{CallEnd, CallId};
use crate::describe::{self, decode};

mod leases;
mod retries;
mod seen;
mod watches;

#[derive(Default)]
pub(super) struct Record {
    started_calls: u64,
    pub(super) calls: BTreeMap<CallId, Call>,
    pub(super) leases: Leases,
    /// The keys that the process holds under a lease.
    pub(super) holds: BTreeMap<Vec<u8>, Hold>,
    /// By lease, a key that the process has put again under another lease.
    pub(super) superseded: BTreeMap<i64, Vec<u8>>,
    /// The keys that the process held or waited for when it was first told that their lease had expired, with that lease
    /// and time.
    pub(super) lapses: BTreeMap<Vec<u8>, (i64, Duration)>,
    /// By lease, the key of its last Lock or Campaign call, unless that call has won or was cancelled.
    queued: BTreeMap<i64, Vec<u8>>,
    pub(super) seen: Seen,
    pub(super) watches: Watches,
    pub(super) retries: Retries,
    /// Whether the process has sent or received compressed messages, which are not decoded.
    pub(super) is_opaque: bool,
}

pub(super) struct Call {
    pub(super) connection: Connection,
    pub(super) method: String,
    pub(super) last_request: Vec<u8>,
    pub(super) requests: u64,
    /// When the client began to wait: the time of its first request after a response, or of the call's first request.
    pub(super) sent_at: Duration,
    pub(super) has_response: bool,
}

impl Call {
    /// The method, with what its last request is about.
    pub(super) fn describe(&self) -> String {
        let subject = describe::request(&self.method, &self.last_request).text;
        format!("{} {subject}", self.method).trim_end().to_owned()
    }
}

pub(super) struct Hold {
    pub(super) lease: i64,
    /// When the process was told that it holds the key.
    pub(super) told_at: Duration,
    /// The name of the lock or election, if the key is a place in its queue.
    pub(super) queue: Option<Vec<u8>>,
}

impl Record {
    pub(super) fn handle_start(&mut self, connection: Connection, method: &str) -> CallId {
        self.started_calls += 1;
        let id = CallId(self.started_calls);
        let call = Call {
            connection,
            method: method.to_owned(),
            last_request: Vec::new(),
            requests: 0,
            sent_at: Duration::MAX,
            has_response: true,
        };
        self.calls.insert(id, call);
        id
    }

    /// Handles a request. The process gives a key or a lease up by asking for that, whatever the response.
    pub(super) fn handle_request(&mut self, now: Duration, id: CallId, message: Option<&[u8]>) {
        self.is_opaque |= message.is_none();
        let (Some(call), Some(message)) = (self.calls.get_mut(&id), message) else { return };
        call.last_request = message.to_vec();
        call.requests += 1;
        if std::mem::take(&mut call.has_response) {
            call.sent_at = now;
        }
        self.retries.handle_request(now, &call.method, message);
        match call.method.as_str() {
            "LeaseKeepAlive" => {
                self.leases.handle_renew(now, decode::<LeaseKeepAliveRequest>(message).id, id);
            }
            "LeaseRevoke" => {
                let LeaseRevokeRequest { id } = decode(message);
                // A revoke of an expired lease only cleans up.
                self.holds.retain(|_, hold| hold.lease != id || self.leases.is_expired(id));
            }
            "Lock" | "Campaign" => {
                let LockRequest { name, lease } = decode(message);
                self.leases.handle_use(now, lease, &name);
                self.queued.insert(lease, [&name, format!("/{lease:x}").as_bytes()].concat());
            }
            "Proclaim" => {
                let leader = decode::<ResignRequest>(message).leader.unwrap_or_default();
                self.leases.handle_check(now, leader.lease);
            }
            "Unlock" => drop(self.holds.remove(&decode::<UnlockRequest>(message).key)),
            "Resign" => {
                self.holds.remove(&decode::<ResignRequest>(message).leader.unwrap_or_default().key);
            }
            "DeleteRange" => self.give_up(Request::RequestDeleteRange(decode(message))),
            "Txn" => self.give_up(Request::RequestTxn(decode(message))),
            "Watch" => self.watches.handle_request(id, decode(message), &mut self.seen),
            _ => {}
        }
    }

    pub(super) fn handle_response(&mut self, now: Duration, id: CallId, message: Option<&[u8]>) {
        self.is_opaque |= message.is_none();
        let (Some(call), Some(response)) = (self.calls.get_mut(&id), message) else { return };
        call.has_response = true;
        let method = call.method.clone();
        let request = &call.last_request.clone()[..];
        let revision = describe::header(response).revision;
        match method.as_str() {
            "LeaseGrant" => {
                self.leases.handle_grant(
                    now,
                    call.sent_at,
                    decode::<LeaseGrantResponse>(response).id,
                );
            }
            "LeaseKeepAlive" => {
                let LeaseKeepAliveResponse { id, ttl, .. } = decode(response);
                self.leases.handle_renewed(now, id, ttl);
                if ttl <= 0 {
                    self.lapse(now, id);
                    self.retries.handle_failure(now, &method, request);
                }
            }
            "LeaseTimeToLive" => {
                self.leases.handle_check(now, decode::<LeaseRevokeRequest>(request).id);
            }
            "Range" => self.read(decode(request), revision),
            "Put" => self.put(now, decode(request), revision),
            "Txn" => self.transact(now, decode(request), decode(response), revision),
            "Lock" => {
                self.win(now, decode(request), decode::<LockResponse>(response).key, revision);
            }
            "Campaign" => {
                let leader = decode::<CampaignResponse>(response).leader.unwrap_or_default();
                self.win(now, decode(request), leader.key, revision);
            }
            "Leader" | "Observe" => {
                let leader = decode::<LeaderResponse>(response).kv.unwrap_or_default();
                let queue = KeyRange::of_queue(&decode::<LeaderRequest>(request).name);
                self.seen.handle_leader(queue, revision.max(leader.mod_revision));
            }
            "Watch" => {
                let response: WatchResponse = decode(response);
                self.watches.handle_response(id, &response);
                self.seen.handle_events(response.events);
            }
            _ if describe::request(&method, request).may_write => self.seen.handle_write(revision),
            _ => {}
        }
    }

    pub(super) fn handle_end(&mut self, now: Duration, id: CallId, end: CallEnd) {
        if let Some(call) = self.calls.remove(&id) {
            if end == CallEnd::Failed {
                self.retries.handle_failure(now, &call.method, &call.last_request);
            } else if ["Lock", "Campaign"].contains(&&*call.method) {
                self.queued.remove(&decode::<LockRequest>(&call.last_request).lease);
            }
            if call.method == "LeaseKeepAlive" {
                self.leases.handle_stream_end(id, end);
            }
        }
        self.watches.handle_end(id, end);
    }

    /// Whether the client is waiting for a response on this call.
    pub(super) fn is_waiting(&self, id: CallId) -> bool {
        self.calls.get(&id).is_some_and(|call| {
            !call.has_response || call.method == "Observe" || self.watches.has_watch(id)
        })
    }

    /// Gives up the keys that an operation may delete.
    fn give_up(&mut self, operation: Request) {
        match operation {
            Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, .. }) => {
                let range = KeyRange { start: key, end: range_end };
                self.holds.retain(|key, _| !range.contains(key));
            }
            Request::RequestTxn(TxnRequest { success, failure, .. }) => {
                let operations = success.into_iter().chain(failure).filter_map(|it| it.request);
                operations.for_each(|operation| self.give_up(operation));
            }
            Request::RequestRange(_) | Request::RequestPut(_) => {}
        }
    }

    fn read(&mut self, request: RangeRequest, present: i64) {
        let range = KeyRange { start: request.key, end: request.range_end };
        self.watches.handle_read(&range);
        self.seen.handle_read(range, if request.revision > 0 { request.revision } else { present });
    }

    fn put(&mut self, now: Duration, request: PutRequest, revision: i64) {
        self.seen.handle_write(revision);
        if request.lease != 0 {
            self.leases.handle_use(now, request.lease, &request.key);
            let hold = Hold { lease: request.lease, told_at: now, queue: None };
            if let Some(old) = self
                .holds
                .insert(request.key.clone(), hold)
                .filter(|old| old.lease != request.lease)
            {
                self.superseded.insert(old.lease, request.key);
            }
        }
    }

    fn lapse(&mut self, now: Duration, lease: i64) {
        let held = self.holds.iter().filter(|(_, hold)| hold.lease == lease);
        for key in held.map(|(key, _)| key).chain(self.queued.get(&lease)) {
            self.lapses.entry(key.clone()).or_insert((lease, now));
        }
    }

    fn win(&mut self, now: Duration, request: LockRequest, key: Vec<u8>, revision: i64) {
        self.seen.handle_write(revision);
        let hold = Hold { lease: request.lease, told_at: now, queue: Some(request.name) };
        self.holds.insert(key, hold);
    }

    fn transact(
        &mut self,
        now: Duration,
        request: TxnRequest,
        response: TxnResponse,
        revision: i64,
    ) {
        // A comparison tells the process about its keys, as a read does.
        for compare in request.compare {
            let keys = RangeRequest {
                key: compare.key,
                range_end: compare.range_end,
                ..Default::default()
            };
            self.read(keys, revision);
        }
        let operations = if response.succeeded { request.success } else { request.failure };
        for (operation, result) in operations.into_iter().zip(response.responses) {
            match (operation.request, result.response) {
                (Some(Request::RequestRange(range)), _) => self.read(range, revision),
                (Some(Request::RequestPut(put)), _) => self.put(now, put, revision),
                (Some(Request::RequestTxn(nested)), Some(Response::ResponseTxn(result))) => {
                    self.transact(now, nested, result, revision);
                }
                _ => self.seen.handle_write(revision),
            }
        }
    }
}
