//! The Lock service, and the queue that elections share. It has the key layout of etcd's Go client, so both can contend
//! for one name: `<name>/<lease in hex>`, served in the order of creation.

use super::Node;
use crate::Error;
use crate::key_space::{Key, KeyRange, Version, View};
use crate::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest, TxnRequest,
};
use crate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

/// Of the lease that a request without one gets, in seconds.
const DEFAULT_TTL: i64 = 60;

impl Node {
    /// Waits for a lock. If the future is dropped, it leaves the queue.
    pub async fn lock(&self, request: LockRequest) -> Result<LockResponse, Error> {
        let held = self.acquire(&request.name, request.lease, Vec::new()).await?;
        Ok(LockResponse { header: self.header_at(held.confirmed_at), key: held.key })
    }

    /// Releases a lock.
    pub async fn unlock(&self, request: UnlockRequest) -> Result<UnlockResponse, Error> {
        let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
        Ok(UnlockResponse { header: self.delete_range(delete).await?.header })
    }

    pub(super) async fn acquire(
        &self,
        name: &[u8],
        mut lease: i64,
        value: Vec<u8>,
    ) -> Result<Held, Error> {
        if lease == 0 {
            lease = self.grant(LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id;
        }
        let (queue, sign) = (Queue::new(name), if lease < 0 { "-" } else { "" });
        let key = [&queue.start, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
        // A retry writes the key again, so that the clean-up of the cancelled call cannot remove it.
        let put =
            PutRequest { key: key.clone(), value, lease, prev_kv: true, ..PutRequest::default() };
        let mut response = self.txn(Request::RequestPut(put).into()).await?;
        let written = response.header.unwrap_or_default().revision;
        let Some(Response::ResponsePut(put)) = response.responses.pop().and_then(|it| it.response)
        else {
            unreachable!("expected a put")
        };
        let created = put.prev_kv.map_or(written, |previous| previous.create_revision);
        let mut waiter = Waiter { node: self, key: &key, written, leaves: created == written };
        loop {
            self.sync().await?;
            let own = (Key::from(&key[..]), created);
            let (queue, wanted) = (queue.clone(), own.clone());
            let turn = self.read_large(move |view, _| {
                (view.revision, exists(view, &wanted), queue.before(view, created))
            });
            let (mut revision, is_queued, previous) = turn.await?;
            waiter.leaves = is_queued && previous.is_some();
            if !is_queued {
                return Err(Error::SessionExpired);
            }
            let Some(previous) = previous else {
                return Ok(Held { key: key.clone(), lease, created, confirmed_at: revision });
            };
            let mut waits = true;
            while waits {
                self.0.replica.wait_for_revision(revision + 1).await?;
                (revision, waits) = self
                    .read(|view, _| (view.revision, exists(view, &own) && exists(view, &previous)))
                    .await?;
            }
        }
    }
}

/// The first key of a queue.
pub(super) struct Held {
    pub(super) key: Vec<u8>,
    pub(super) lease: i64,
    pub(super) created: i64,
    pub(super) confirmed_at: i64,
}

/// The keys under one name.
#[derive(Clone)]
pub(super) struct Queue {
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Queue {
    pub(super) fn new(name: &[u8]) -> Self {
        Self { start: [name, b"/"].concat(), end: [name, b"0"].concat() }
    }

    pub(super) fn range(&self) -> KeyRange<'_> {
        KeyRange::new(&self.start, &self.end)
    }

    pub(super) fn first<'a>(&self, view: View<'a>) -> Option<(&'a Key, &'a Version)> {
        view.keys(self.range()).min_by_key(|(_, version)| version.created)
    }

    /// The last key that was created before a revision, and when.
    fn before(&self, view: View<'_>, created: i64) -> Option<(Key, i64)> {
        let earlier = view.keys(self.range()).filter(|(_, version)| version.created < created);
        earlier
            .max_by_key(|(_, version)| version.created)
            .map(|(key, version)| (key.clone(), version.created))
    }
}

fn exists(view: View<'_>, (key, created): &(Key, i64)) -> bool {
    view.get(key).is_some_and(|version| version.created == *created)
}

/// Deletes a waiting key when its call ends, unless a later call has written it.
struct Waiter<'a> {
    node: &'a Node,
    key: &'a [u8],
    written: i64,
    /// False while an earlier call with the same lease may hold the lock.
    leaves: bool,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if !self.leaves {
            return;
        }
        let delete = DeleteRangeRequest { key: self.key.to_vec(), ..DeleteRangeRequest::default() };
        let is_unchanged =
            equals(self.key, CompareTarget::Mod, TargetUnion::ModRevision(self.written));
        let txn = TxnRequest {
            compare: vec![is_unchanged],
            ..Request::RequestDeleteRange(delete).into()
        };
        let node = self.node.clone();
        self.node.0.handle.executor().spawn(async move {
            // The comparison makes it idempotent.
            while matches!(node.txn(txn.clone()).await, Err(Error::NoLeader | Error::Timeout)) {}
        });
    }
}

pub(super) fn equals(key: &[u8], target: CompareTarget, operand: TargetUnion) -> Compare {
    Compare {
        key: key.to_vec(),
        target: target.into(),
        target_union: Some(operand),
        ..Compare::default()
    }
}
