//! The replicated state machine: keys with their history, the leases that may hold them, and the members' URLs.
//! Commands and lease changes go in; replies and rows come out. It does no I/O.

use std::collections::BTreeSet;

use prost::Message as _;

use self::history::Position;
pub(crate) use self::history::{History, Key, Version};
pub(crate) use self::key_range::KeyRange;
pub(crate) use self::txn::read;
pub(crate) use self::validation::{validate, validate_put};
pub(crate) use self::view::{Budget, View};
use crate::StoreLimits;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{Member, TxnRequest, TxnResponse};
use crate::proto::header_at;
use crate::proto::mvccpb::KeyValue;
use crate::proto::store::command::Kind;
use crate::proto::store::reply::Refusal;
use crate::proto::store::{Membership, Meta, Publish, Reply, Row};

mod history;
mod key_range;
#[cfg(test)]
mod tests;
mod txn;
mod validation;
mod view;

const FORMAT: u32 = 1;
/// The request of the lease by which nodes get a read index. It never ends, and is hidden from clients.
pub(crate) const READ_INDEX: lessor::RequestId =
    lessor::RequestId(u64::from_be_bytes(*b"readindx"));
/// What a lease counts towards the quota.
const LEASE_BYTES: u64 = 128;
/// Old versions get one part in so many of the quota.
const HISTORY_SHARE: u64 = 16;

pub(crate) struct KeySpace {
    history: History,
    leases: BTreeSet<i64>,
    cluster_id: u64,
    /// In the order of their IDs.
    members: Vec<Member>,
    /// The live bytes when a write was last refused for the quota. Local, and only for the alarm.
    refused_at: Option<u64>,
    /// To be stored with the current commit, each with a length prefix.
    rows: Vec<u8>,
}

impl KeySpace {
    pub(crate) fn new(limits: StoreLimits) -> Self {
        let (leases, members, rows) = Default::default();
        Self {
            history: History::new(-1, limits),
            leases,
            cluster_id: 0,
            members,
            refused_at: None,
            rows,
        }
    }

    /// Reads all rows, in their order.
    pub(crate) fn load(
        mut rows: &[u8],
        leases: BTreeSet<i64>,
        limits: StoreLimits,
    ) -> Result<Self, String> {
        let corrupt =
            |error| format!("a row of the key space is corrupt ({error}); restore a backup");
        let mut space = Self { leases, ..Self::new(limits) };
        if rows.is_empty() {
            space.save_meta();
        }
        while !rows.is_empty() {
            let row = Row::decode_length_delimited(&mut rows).map_err(corrupt)?;
            if row.revision == 0 {
                space.load_meta(Meta::decode(row.value()).map_err(corrupt)?)?;
                continue;
            }
            let KeyValue { key, create_revision: created, version: number, value, lease, .. } =
                KeyValue::decode(row.value()).map_err(corrupt)?;
            let at = Position { revision: row.revision, sequence: row.sequence };
            space.history.push(&key, Version { at, created, number, lease, value: value.into() });
        }
        // `lessor-raft leave` and `restore` apply the revokes at the end of a log without this host.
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

    /// The bytes of current keys and leases.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.history.live_bytes() + self.leases.len() as u64 * LEASE_BYTES
    }

    pub(crate) fn has_room_for_lease(&self, quota: u64) -> bool {
        self.live_bytes() + LEASE_BYTES <= live_limit(quota)
    }

    /// Whether a write was refused for the quota, and nothing was freed since.
    pub(crate) fn has_refused(&self) -> bool {
        self.refused_at.is_some_and(|bytes| self.live_bytes() >= bytes)
    }

    /// Idempotent, because checkpoints write the lease again.
    pub(crate) fn handle_granted(&mut self, lease: i64) {
        self.leases.insert(lease);
    }

    /// Deletes the lease's keys in one revision.
    pub(crate) fn handle_revoked(&mut self, lease: i64) {
        self.leases.remove(&lease);
        let (keys, revision) =
            (Vec::from_iter(self.history.attached(lease).cloned()), self.history.revision() + 1);
        txn::delete_keys(&mut self.history, revision, &keys);
        self.save_revision(revision);
    }

    pub(crate) fn handle_command(&mut self, command: Kind, quota: u64) -> Reply {
        let result = match command {
            Kind::Txn(txn) => self.txn(&txn, quota),
            // Outside a transaction, etcd reports a missing lease before a missing key.
            Kind::Put(put) => txn::check_lease(&put, &self.leases)
                .and_then(|()| self.txn(&Request::RequestPut(put).into(), quota)),
            Kind::Compact(request) => {
                self.compact(request.revision).map(|()| TxnResponse::default())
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

    /// The rows that changed since the last call.
    pub(crate) fn take_rows(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.rows)
    }

    fn txn(&mut self, txn: &TxnRequest, quota: u64) -> Result<TxnResponse, Refusal> {
        let (revision, bytes) = (self.history.revision(), self.live_bytes());
        let mut result = txn::write(&mut self.history, &self.leases, txn);
        if result.is_ok() && self.live_bytes() > bytes {
            self.refused_at = (self.live_bytes() > live_limit(quota)).then_some(bytes);
            result = self.refused_at.map_or(result, |_| Err(Refusal::NoSpace));
        }
        if result.is_err() {
            self.history.truncate(revision);
        }
        self.save_revision(revision + 1);
        self.trim_history(quota / HISTORY_SHARE);
        result
    }

    fn compact(&mut self, revision: i64) -> Result<(), Refusal> {
        if revision <= self.history.compacted() {
            return Err(Refusal::Compacted);
        }
        if revision > self.history.revision() {
            return Err(Refusal::FutureRevision);
        }
        self.history.compact(revision, |at| push_row(&mut self.rows, at, None));
        self.save_meta();
        Ok(())
    }

    /// Automatic compaction. Its steps are small, because the log cannot be written during a commit.
    fn trim_history(&mut self, limit: u64) {
        if self.history.dead_bytes() <= limit {
            return;
        }
        let target = limit - (limit / 8).min(1 << 20);
        while self.history.dead_bytes() > target
            && let Some(revision) = self.history.compaction_step(8)
        {
            self.history.compact(revision, |at| push_row(&mut self.rows, at, None));
        }
        self.save_meta();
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

    fn save_revision(&mut self, revision: i64) {
        let changes = self.history.changes_from(KeyRange::new(&[], &[0]), revision);
        for (key, version) in changes.filter_map(|(_, change)| change) {
            push_row(&mut self.rows, version.at, Some(version.to_proto(key).encode_to_vec()));
        }
    }

    fn save_meta(&mut self) {
        let (compacted, members) = (self.history.compacted(), self.members.clone());
        let meta = Meta { format: FORMAT, compacted, cluster_id: self.cluster_id, members };
        push_row(&mut self.rows, Position::default(), Some(meta.encode_to_vec()));
    }

    fn load_meta(
        &mut self,
        Meta { format, compacted, cluster_id, members }: Meta,
    ) -> Result<(), String> {
        if format != FORMAT {
            return Err(format!(
                "the key space has format {format}, but this version reads {FORMAT}; upgrade it"
            ));
        }
        (self.history, self.cluster_id, self.members) =
            (History::new(compacted, self.history.limits()), cluster_id, members);
        Ok(())
    }
}

fn live_limit(quota: u64) -> u64 {
    quota - quota / HISTORY_SHARE
}

fn push_row(rows: &mut Vec<u8>, Position { revision, sequence }: Position, value: Option<Vec<u8>>) {
    Row { revision, sequence, value }.encode_length_delimited(rows).expect("a vector grows");
}
