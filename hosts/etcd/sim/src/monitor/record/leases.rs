//! The leases that a process renews.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_etcd::proto::v3lockpb::LockRequest;

use super::history::{History, Write};
use super::{CallEnd, CallId};
use crate::describe::{self, decode};

#[derive(Default)]
pub(super) struct Leases {
    renewed: BTreeMap<i64, Lease>,
    /// When the process last asked for a new lease.
    sought_at: Duration,
    /// When the process last got a new lease.
    granted_at: Duration,
}

struct Lease {
    /// The call that carried the lease's last renew.
    call: CallId,
    /// The time of its first renew, or of the last that succeeded.
    alive_at: Duration,
    state: State,
}

#[derive(PartialEq, Eq)]
enum State {
    /// The last renew has succeeded. If no other follows, the process has let the lease go.
    Renewed,
    /// The last renew has no response, or its stream has failed.
    InDoubt,
    /// A response has reported the lease as expired. The process has renewed it again at these times.
    Expired(Vec<Duration>),
}

impl Leases {
    pub(super) fn handle_request(
        &mut self,
        now: Duration,
        call: CallId,
        method: &str,
        message: &[u8],
    ) {
        match method {
            "LeaseGrant" => self.sought_at = now,
            // Without a lease these calls grant one.
            "Lock" | "Campaign" if decode::<LockRequest>(message).lease == 0 => {
                self.granted_at = now;
            }
            "LeaseKeepAlive" => {
                let new = Lease { call, alive_at: now, state: State::InDoubt };
                let lease =
                    self.renewed.entry(decode::<LeaseKeepAliveRequest>(message).id).or_insert(new);
                lease.call = call;
                match &mut lease.state {
                    State::Expired(renews) => renews.push(now),
                    state @ (State::Renewed | State::InDoubt) => *state = State::InDoubt,
                }
            }
            "LeaseRevoke" => {
                let LeaseRevokeRequest { id } = decode(message);
                // A revoke of an expired lease only cleans up, and does not give the lease up.
                self.renewed.retain(|other, lease| {
                    *other != id || matches!(lease.state, State::Expired(_))
                });
            }
            _ => {}
        }
    }

    pub(super) fn handle_response(&mut self, now: Duration, method: &str, message: &[u8]) {
        if method == "LeaseGrant" {
            self.granted_at = now;
        } else if method == "LeaseKeepAlive"
            && let LeaseKeepAliveResponse { id, ttl, .. } = decode(message)
            && let Some(lease) = self.renewed.get_mut(&id)
        {
            if ttl > 0 {
                lease.alive_at = now;
                lease.state = State::Renewed;
            } else if !matches!(lease.state, State::Expired(_)) {
                lease.state = State::Expired(Vec::new());
            }
        }
    }

    pub(super) fn handle_end(&mut self, call: CallId, end: CallEnd) {
        for lease in
            self.renewed.values_mut().filter(|it| it.call == call && end == CallEnd::Failed)
        {
            if lease.state == State::Renewed {
                lease.state = State::InDoubt;
            }
        }
    }

    pub(super) fn dead_lease(&self, since: Duration) -> Option<String> {
        self.renewed.iter().find_map(|(id, lease)| {
            let State::Expired(renews) = &lease.state else { return None };
            let count = renews.len();
            (count >= 2 && renews.last() >= Some(&since)).then(|| {
                format!("has renewed lease {id} {count} times after a response with TTL 0. That means it has expired, so grant a new one")
            })
        })
    }

    pub(super) fn lost_key(&self, history: &History, since: Duration) -> Option<String> {
        history.by_key().find_map(|(key, writes)| {
            let [.., Write { lease: id, .. }, Write { kind: EventType::Delete, at, .. }] = writes else { return None };
            let lease = self.renewed.get(id).filter(|it| it.state != State::Renewed)?;
            let is_lost = (lease.alive_at..since).contains(at);
            let has_given_up = self.granted_at <= lease.alive_at && self.sought_at < since;
            (is_lost && has_given_up).then(|| {
                format!(
                    "has lost the key {} with lease {id} at {at:.1?}, and seeks no new lease. Grant one and put the key again, or exit",
                    describe::key(key)
                )
            })
        })
    }
}
