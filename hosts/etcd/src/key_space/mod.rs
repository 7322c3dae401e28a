//! The replicated state machine: keys with their history, the leases that may hold them, and the members' URLs.
//! Commands and lease changes go in; replies and rows come out. It does no I/O.

use std::collections::BTreeSet;

use lessor::Item;

pub(crate) use self::history::{Cause, History, Key, Version};
pub(crate) use self::key_range::KeyRange;
use self::rows::{FORMAT, Loaded, Rows};
pub(crate) use self::txn::read;
pub(crate) use self::validation::{validate, validate_put};
pub(crate) use self::view::{Budget, View};
use crate::knobs;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{Member, TxnRequest, TxnResponse};
use crate::proto::header_at;
use crate::proto::store::command::Kind;
use crate::proto::store::reply::Refusal;
use crate::proto::store::{Membership, Meta, Publish, Reply};

mod cost;
mod erased;
mod history;
mod key_range;
mod rows;
#[cfg(test)]
pub(crate) mod tests;
mod txn;
mod validation;
mod view;

/// The request ID of the lease through which nodes get a read index. That lease never ends, and is hidden from clients.
pub(crate) const READ_INDEX: lessor::RequestId =
    lessor::RequestId(u64::from_be_bytes(*b"readindx"));
/// What a lease counts towards the quota.
const LEASE_BYTES: u64 = 128;
/// What an item of a native client counts towards the quota, besides its key.
const ITEM_BYTES: u64 = 128;
/// Old versions may take `1 / HISTORY_SHARE` of the quota.
const HISTORY_SHARE: u64 = 16;

pub(crate) struct KeySpace {
    history: History,
    leases: BTreeSet<i64>,
    /// The engine's items. They are tracked only for the quota.
    items: BTreeSet<Item>,
    item_bytes: u64,
    cluster_id: u64,
    /// The cluster's members, sorted by ID.
    members: Vec<Member>,
    /// The live bytes when a write was last refused for the quota. It is local to this member, and only drives the
    /// alarm.
    refused_at: Option<u64>,
    rows: Rows,
}

impl KeySpace {
    pub(crate) fn new() -> Self {
        let (leases, items, item_bytes, members, rows) = Default::default();
        Self {
            history: History::new(-1),
            leases,
            items,
            item_bytes,
            cluster_id: 0,
            members,
            refused_at: None,
            rows,
        }
    }

    /// Loads a key space from all rows of its table, which must be in order.
    pub(crate) fn load(rows: &[u8], leases: BTreeSet<i64>) -> Result<Self, String> {
        let Loaded { meta, history, rows } = Rows::load(rows)?;
        let Meta { format, cluster_id, members, .. } = meta;
        let mut space = Self { history, leases, cluster_id, members, rows, ..Self::new() };
        if format != FORMAT {
            space.save_compaction();
        }
        // `lessor-raft leave` and `restore` apply the revokes at the end of a log without this host, which leaves the
        // keys of those leases behind.
        let ended = space.history.leases().filter(|lease| !space.leases.contains(lease));
        for lease in ended.collect::<BTreeSet<_>>() {
            space.handle_revoked(lease);
        }
        Ok(space)
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn leases(&self) -> &BTreeSet<i64> {
        &self.leases
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.members
    }

    /// The bytes of current keys, leases and items.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.history.live_bytes() + self.leases.len() as u64 * LEASE_BYTES + self.item_bytes
    }

    /// The live bytes, and the share that is set aside for their history.
    pub(crate) fn needed_quota(&self) -> u64 {
        self.live_bytes() + self.live_bytes() / (HISTORY_SHARE - 1)
    }

    pub(crate) fn has_room_for_lease(&self, quota: u64) -> bool {
        self.live_bytes() + LEASE_BYTES <= live_limit(quota)
    }

    /// Whether the quota has room for these items. Items that exist already need none.
    pub(crate) fn has_room_for_items(&self, items: &[Item], quota: u64) -> bool {
        let new: u64 =
            items.iter().filter(|item| !self.items.contains(*item)).map(item_bytes).sum();
        new == 0 || self.live_bytes() + new <= live_limit(quota)
    }

    pub(crate) fn handle_attached(&mut self, item: &Item) {
        if self.items.insert(item.clone()) {
            self.item_bytes += item_bytes(item);
        }
    }

    pub(crate) fn handle_detached(&mut self, item: &Item) {
        if self.items.remove(item) {
            self.item_bytes -= item_bytes(item);
        }
    }

    /// Whether a write was refused for the quota, and nothing was freed since.
    pub(crate) fn has_refused(&self) -> bool {
        self.refused_at.is_some_and(|bytes| self.live_bytes() >= bytes)
    }

    /// Returns whether the lease is new. Checkpoints write it again.
    pub(crate) fn handle_granted(&mut self, lease: i64) -> bool {
        self.leases.insert(lease)
    }

    /// Deletes the lease's keys in one revision.
    pub(crate) fn handle_revoked(&mut self, lease: i64) {
        self.leases.remove(&lease);
        let keys = Vec::from_iter(self.history.attached(lease).cloned());
        let revision = self.history.revision() + 1;
        txn::delete_keys(&mut self.history, revision, &keys);
        self.rows.save_changes(&self.history, revision);
    }

    pub(crate) fn handle_command(&mut self, command: Kind, quota: u64, cause: Cause) -> Reply {
        let result = match command {
            Kind::Txn(txn) => self.txn(&txn, quota),
            // Outside a transaction, etcd reports a missing lease before a missing key.
            Kind::Put(put) => txn::check_lease(&put, &self.leases)
                .and_then(|()| self.txn(&Request::RequestPut(put).into(), quota)),
            Kind::Compact(request) => {
                self.compact(request.revision, cause).map(|()| TxnResponse::default())
            }
            Kind::Publish(publish) => {
                self.publish(publish);
                Ok(TxnResponse::default())
            }
            Kind::Membership(membership) => {
                self.set_membership(membership);
                Ok(TxnResponse::default())
            }
        };
        match result {
            Ok(response) => {
                let header = header_at(self.history.revision());
                Reply { refusal: 0, response: Some(TxnResponse { header, ..response }) }
            }
            Err(refusal) => Reply { refusal: refusal.into(), response: None },
        }
    }

    /// Ends a deferred commit, whose rows stay pending. Returns the changed keys with their revisions.
    pub(crate) fn take_changed(&mut self) -> Vec<(i64, Key)> {
        self.rows.take_changed()
    }

    /// The size of the pending rows, which are not stored yet.
    pub(crate) fn unstored_bytes(&self) -> usize {
        self.rows.pending_bytes()
    }

    /// Ends a commit. Returns the rows to write, and the changed keys with their revisions.
    pub(crate) fn take_rows(&mut self) -> (Vec<u8>, Vec<(i64, Key)>) {
        self.rows.take(self.history.digest(), knobs::REMOVED_ROWS.get())
    }

    /// Returns the rows to write, including the removal of every compacted row.
    pub(crate) fn take_all_rows(&mut self) -> Vec<u8> {
        self.rows.take(self.history.digest(), usize::MAX).0
    }

    /// Returns a removal for every compacted row. Removals are idempotent, and later commits repeat them.
    pub(crate) fn removals(&self) -> Vec<u8> {
        self.rows.removals()
    }

    /// Skips to at least this revision, and compacts there.
    pub(crate) fn advance(&mut self, revision: i64) {
        // Skip at least two revisions: a watch of the old cluster may be waiting for the very next one, and must be
        // told that it is compacted.
        let revision = revision.max(self.history.revision() + 2);
        self.rows.discard(self.history.advance(revision));
        self.save_compaction();
    }

    fn txn(&mut self, txn: &TxnRequest, quota: u64) -> Result<TxnResponse, Refusal> {
        let revision = self.history.revision();
        let bytes = self.live_bytes();
        let mut result = txn::write(&mut self.history, &self.leases, txn);
        if result.is_ok() && self.live_bytes() > bytes {
            self.refused_at = (self.live_bytes() > live_limit(quota)).then_some(bytes);
            result = self.refused_at.map_or(result, |_| Err(Refusal::NoSpace));
        }
        if result.is_err() {
            self.history.truncate(revision);
        }
        self.rows.save_changes(&self.history, revision + 1);
        self.trim_history(quota / HISTORY_SHARE);
        result
    }

    fn compact(&mut self, revision: i64, cause: Cause) -> Result<(), Refusal> {
        if revision <= self.history.compacted() {
            return Err(Refusal::Compacted);
        }
        if revision > self.history.revision() {
            return Err(Refusal::FutureRevision);
        }
        self.rows.discard(self.history.compact(revision, cause));
        self.save_compaction();
        Ok(())
    }

    /// Automatic compaction. It frees little at a time, because the log cannot be written during a commit.
    fn trim_history(&mut self, limit: u64) {
        if self.history.dead_bytes() <= limit {
            return;
        }
        let revision = self.history.compaction_for(limit - (limit / 8).min(1 << 20));
        if revision > self.history.compacted() {
            self.rows.discard(self.history.compact(revision, Cause::Automatic));
            self.save_compaction();
        }
    }

    fn publish(&mut self, Publish { member, cluster_id }: Publish) {
        if self.cluster_id == 0 {
            self.cluster_id = cluster_id;
        }
        let member = member.unwrap_or_default();
        match self.members.binary_search_by_key(&member.id, |known| known.id) {
            Ok(at) => {
                self.members[at] = Member { is_learner: self.members[at].is_learner, ..member }
            }
            Err(at) => self.members.insert(at, member),
        }
        self.save_meta();
    }

    fn set_membership(&mut self, Membership { mut members }: Membership) {
        for member in &mut members {
            if let Some(known) = self.members.iter().find(|known| known.id == member.id) {
                *member = Member { is_learner: member.is_learner, ..known.clone() };
            }
        }
        members.sort_by_key(|member| member.id);
        self.members = members;
        self.save_meta();
    }

    fn save_compaction(&mut self) {
        self.save_meta();
        self.rows.save_erased(self.history.erased());
    }

    fn save_meta(&mut self) {
        let compacted = self.history.compacted();
        let members = self.members.clone();
        let meta = Meta { format: FORMAT, compacted, cluster_id: self.cluster_id, members };
        self.rows.save_meta(&meta);
    }
}

fn item_bytes(item: &Item) -> u64 {
    item.key().len() as u64 + ITEM_BYTES
}

fn live_limit(quota: u64) -> u64 {
    quota - quota / HISTORY_SHARE
}
