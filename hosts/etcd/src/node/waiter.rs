//! A Lock or Campaign call's share in its key. Calls with one lease have the same key, and may be at different members.
//!
//! Each call *claims* the key by writing it. **A call that fails or is cancelled deletes the key, unless another call has
//! claimed it since, or the key is held.** A key is *held* once a call has returned it. Other members cannot see that, so
//! it also counts as held if it was written again while it was the first in its queue. Every release infers this in the
//! same way.

use std::sync::atomic::Ordering;

use super::lock::{Queue, WasFirst, equals};
use super::{BACKOFF, Node};
use crate::Error;
use crate::claims::{Claimant, Seen};
use crate::key_space::{Key, View};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest, TxnResponse,
};
use crate::proto::store::Command;
use crate::proto::store::command::Kind;

pub(super) struct Waiter {
    /// `None` only while the waiter is dropped.
    call: Option<Call>,
    pub(super) created: i64,
    /// The revision of the call's last claim that is known to have succeeded, or 0.
    pub(super) written: i64,
    pub(super) is_first: bool,
    /// Whether the call may have claimed the key, and does not know it to be held.
    must_withdraw: bool,
}

struct Call {
    node: Node,
    queue: Queue,
    claimant: Claimant,
}

impl Waiter {
    pub(super) fn new(node: &Node, queue: &Queue, key: &[u8]) -> Self {
        node.0.waiters.fetch_add(1, Ordering::Relaxed);
        let id = node.0.handle.executor().random().max(1);
        let claimant = node.0.replica.claims().register(key.to_vec(), id);
        let call = Some(Call { node: node.clone(), queue: queue.clone(), claimant });
        Self { call, created: 0, written: 0, is_first: false, must_withdraw: false }
    }

    /// Creates the key, or claims the existing one. A call claims an existing key only after a quorum has responded to
    /// it, so that calls which pile up at a stalled leader do not make the key held between them.
    pub(super) async fn enqueue(
        mut self,
        put: PutRequest,
        keeps_value: bool,
        mut exists: bool,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Self, Error> {
        let Queue { start, end } = self.call().queue.clone();
        let mut first = RangeRequest {
            key: start,
            range_end: end,
            limit: 1,
            keys_only: true,
            ..RangeRequest::default()
        };
        first.set_sort_target(SortTarget::Create);
        first.set_sort_order(SortOrder::Ascend);
        let response = loop {
            let mut compare =
                equals(&put.key, CompareTarget::Create, TargetUnion::CreateRevision(0));
            if exists {
                compare.set_result(CompareResult::Greater);
            }
            let put = PutRequest { ignore_value: exists && keeps_value, ..put.clone() };
            let success =
                vec![Request::RequestPut(put).into(), Request::RequestRange(first.clone()).into()];
            let response = self
                .claim(compare, TxnRequest { success, ..TxnRequest::default() }, &is_cancelled)
                .await?;
            if response.succeeded {
                break response;
            }
            exists = !exists;
        };
        let responses = Vec::from_iter(response.responses.into_iter().filter_map(|it| it.response));
        let [Response::ResponsePut(previous), Response::ResponseRange(first)] = &responses[..]
        else {
            unreachable!("each operation has its response")
        };
        self.created = previous.prev_kv.as_ref().map_or(self.written, |kv| kv.create_revision);
        self.is_first = first.kvs[0].key == put.key;
        if self.is_first && exists {
            self.settle();
        }
        Ok(self)
    }

    /// Claims the key again, now that it is the first, so that a later call that is cancelled cannot delete it.
    pub(super) async fn take_back(&mut self) -> Result<i64, Error> {
        let key = self.call().claimant.key.clone();
        let exists = equals(&key, CompareTarget::Create, TargetUnion::CreateRevision(self.created));
        let put =
            PutRequest { key, ignore_value: true, ignore_lease: true, ..PutRequest::default() };
        let response = self.claim(exists, Request::RequestPut(put).into(), || false).await?;
        response.succeeded.then_some(self.written).ok_or(Error::SessionExpired)
    }

    /// Notes that the key is held.
    pub(super) fn settle(&mut self) {
        self.must_withdraw = false;
    }

    /// Proposes `write`, whose first operation puts the key, on one condition.
    async fn claim(
        &mut self,
        compare: Compare,
        write: TxnRequest,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<TxnResponse, Error> {
        let Call { node, claimant, .. } = self.call.as_ref().expect("the waiter is alive");
        // The comparison does not count, so that its copy of the key does not shorten the longest name.
        node.check_size(&Kind::Txn(write.clone()))?;
        let txn = Kind::Txn(TxnRequest { compare: vec![compare], ..write });
        let command = Command { claimant: Some(claimant.id), ..node.command(txn) };
        let had_claimed = std::mem::replace(&mut self.must_withdraw, true);
        let response = node.send(command, is_cancelled).await;
        match &response {
            Ok(response) if response.succeeded => {
                self.written = response.header.unwrap_or_default().revision;
            }
            // The claim may still take effect.
            Err(Error::Timeout) => {}
            Ok(_) | Err(_) => self.must_withdraw = had_claimed,
        }
        response
    }

    fn call(&self) -> &Call {
        self.call.as_ref().expect("the waiter is alive")
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(call) = self.call.take().filter(|_| self.must_withdraw) else { return };
        let executor = call.node.0.executor.clone();
        let written = self.written;
        executor.spawn(async move {
            // Each delete compares the key's revision, so it is safe to retry. An attempt may fail at once.
            while let Err(Error::NoLeader | Error::Timeout | Error::Lagging) =
                call.withdraw(written).await
            {
                call.node.0.executor.sleep(BACKOFF).await;
            }
        });
    }
}

impl Call {
    async fn withdraw(&self, written: i64) -> Result<(), Error> {
        // Even a delete that fails is ordered after a claim whose outcome is unknown. No key has the revision -1.
        let mut expected = if written > 0 { written } else { -1 };
        while !self.delete_if_written_at(expected).await? {
            self.node.sync().await?;
            let key = Key::from(&self.claimant.key[..]);
            let queue = self.queue.clone();
            let unheld = self.node.read_range(self.queue.range(), move |view| {
                let version = view.get(&key).filter(|_| !may_be_held(&queue, &key, view))?;
                Some((version.created, version.at.revision))
            });
            let Some((created, modified)) = unheld.await? else { break };
            let Seen { own, other } = self.claimant.seen();
            let claimed = written.max(own);
            let is_last_claim = claimed == modified || created <= claimed && other <= claimed;
            if !is_last_claim {
                break;
            }
            expected = modified;
        }
        Ok(())
    }

    async fn delete_if_written_at(&self, revision: i64) -> Result<bool, Error> {
        let key = self.claimant.key.clone();
        let compare = vec![equals(&key, CompareTarget::Mod, TargetUnion::ModRevision(revision))];
        let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        let txn = TxnRequest { compare, ..Request::RequestDeleteRange(delete).into() };
        Ok(self.node.txn(txn).await?.succeeded)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.node.0.waiters.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether the key may have been first at its last write, and existed before.
fn may_be_held(queue: &Queue, key: &Key, view: View<'_>) -> bool {
    let rewritten = view.get(key).filter(|version| version.at.revision > version.created);
    rewritten.is_some_and(|version| queue.was_first(view, key, version.at.revision) != WasFirst::No)
}
