//! A naive key space that keeps a full copy of each revision, and shares no code with the product.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lessor_etcd::Error;
use lessor_etcd::internal::knobs::refusing::WRITE_BYTES;
use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{Member, ResponseHeader, TxnRequest, TxnResponse};
use lessor_etcd::proto::mvccpb::{Event, KeyValue};

use self::txn::Run;
pub use self::validation::defects;

mod txn;
mod validation;

/// The ID of the lease that nodes use for read indexes. It is hidden from clients.
pub const RESERVED_LEASE: i64 = lessor::RequestId(u64::from_be_bytes(*b"readindx")).lease().get();
/// The quota overhead in bytes of a version (besides its key and value), a lease, and an item (besides its key).
pub const VERSION_BYTES: u64 = 256;
pub const LEASE_BYTES: u64 = 128;
pub const ITEM_BYTES: u64 = 128;

#[derive(Clone)]
pub struct KeySpace {
    /// Every revision from 1 on, including those that are compacted.
    revisions: Vec<Arc<Revision>>,
    pub compacted: i64,
    /// The last compaction that a client has asked for.
    pub compacted_on_request: i64,
    /// The TTL in seconds of each lease.
    pub leases: BTreeMap<i64, i64>,
    /// How many leases have been granted to clients.
    pub grants: u64,
    /// The items that native clients have attached.
    pub items: BTreeSet<Vec<u8>>,
    pub cluster_id: u64,
    pub members: BTreeMap<u64, Member>,
    /// How many writes the quota has refused.
    pub refusals: u32,
    /// The live bytes at the last refusal, unless a write has increased them since.
    pub refused_at: Option<u64>,
}

#[derive(Clone, Default)]
struct Revision {
    keys: BTreeMap<Vec<u8>, KeyValue>,
    events: Vec<Event>,
}

impl Default for KeySpace {
    fn default() -> Self {
        let (leases, grants, items, cluster_id, members, refusals, refused_at) = Default::default();
        let revisions = vec![Arc::default()];
        Self {
            revisions,
            compacted: -1,
            compacted_on_request: -1,
            leases,
            grants,
            items,
            cluster_id,
            members,
            refusals,
            refused_at,
        }
    }
}

impl KeySpace {
    pub fn revision(&self) -> i64 {
        self.revisions.len().try_into().unwrap()
    }

    pub fn keys(&self) -> impl Iterator<Item = &KeyValue> {
        self.keys_at(self.revision())
    }

    pub fn keys_at(&self, revision: i64) -> impl Iterator<Item = &KeyValue> {
        self.since(revision).iter().take(1).flat_map(|it| it.keys.values())
    }

    pub fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        self.last().keys.get(key)
    }

    /// The events from a revision on, all with their previous value.
    pub fn events(&self, revision: i64) -> impl Iterator<Item = &Event> {
        self.since(revision).iter().flat_map(|it| &it.events)
    }

    /// The last values of the keys that were deleted from a revision on.
    pub fn deleted(&self, revision: i64) -> impl Iterator<Item = &KeyValue> {
        let deletions = self.events(revision).filter(|event| kv(event).version == 0);
        deletions.filter_map(|event| event.prev_kv.as_ref())
    }

    /// The oldest key of a lock or election.
    pub fn leader_at(&self, revision: i64, name: &[u8]) -> Option<&KeyValue> {
        let prefix = [name, b"/"].concat();
        let queue = self.keys_at(revision).filter(|kv| kv.key.starts_with(&prefix));
        queue.min_by_key(|kv| kv.create_revision)
    }

    pub fn live_bytes(&self) -> u64 {
        let items: u64 = self.items.iter().map(|item| item.len() as u64 + ITEM_BYTES).sum();
        self.keys().map(bytes).sum::<u64>() + items + self.leases.len() as u64 * LEASE_BYTES
    }

    pub fn history_bytes(&self) -> u64 {
        self.retained().map(bytes).sum::<u64>() - self.keys().map(bytes).sum::<u64>()
    }

    pub fn has_room(&self, bytes: u64, quota: u64) -> bool {
        self.live_bytes() + bytes <= live_limit(quota)
    }

    /// The number of bytes that still fit in the quota.
    pub fn room(&self, quota: u64) -> u64 {
        live_limit(quota).saturating_sub(self.live_bytes())
    }

    /// Whether KV requests cannot tell the two apart, given that they have the same past.
    pub fn reads_like(&self, other: &Self) -> bool {
        (self.revision(), self.compacted) == (other.revision(), other.compacted)
            && self.last().events == other.last().events
    }

    pub fn revoke(&mut self, lease: i64) {
        self.leases.remove(&lease);
        let mut run = Run::new(self, 0);
        run.delete(|kv| kv.lease == lease);
        self.push(run.into_revision());
    }

    pub fn read(&self, txn: &TxnRequest, bytes: usize) -> Result<TxnResponse, Error> {
        Run::new(self, bytes).txn(txn)
    }

    /// The header of the response has only its revision.
    pub fn execute(&mut self, command: &Kind, quota: u64) -> Result<TxnResponse, Error> {
        match command {
            Kind::Txn(txn) => return self.write(txn, quota),
            Kind::Put(put) if !self.accepts(put.lease) => return Err(Error::LeaseNotFound),
            Kind::Put(put) => return self.write(&Request::RequestPut(put.clone()).into(), quota),
            Kind::Compact(it) if it.revision <= self.compacted => return Err(Error::Compacted),
            Kind::Compact(it) if it.revision > self.revision() => {
                return Err(Error::FutureRevision);
            }
            Kind::Compact(it) => {
                self.compacted = it.revision;
                self.compacted_on_request = it.revision;
            }
            Kind::Publish(publish) => {
                if self.cluster_id == 0 {
                    self.cluster_id = publish.cluster_id;
                }
                let member = publish.member.clone().unwrap();
                let is_learner = self.members.get(&member.id).unwrap_or(&member).is_learner;
                self.members.insert(member.id, Member { is_learner, ..member });
            }
            Kind::Membership(membership) => {
                let known = std::mem::take(&mut self.members);
                for member @ Member { id, is_learner, .. } in &membership.members {
                    let member = known.get(id).unwrap_or(member).clone();
                    self.members.insert(*id, Member { is_learner: *is_learner, ..member });
                }
            }
        }
        Ok(TxnResponse { header: header(self.revision()), ..TxnResponse::default() })
    }

    fn write(&mut self, txn: &TxnRequest, quota: u64) -> Result<TxnResponse, Error> {
        let mut run = Run::new(self, WRITE_BYTES.get());
        let before = self.live_bytes();
        let mut result = run.txn(txn);
        let next = run.into_revision();
        let growth =
            next.keys.values().map(bytes).sum::<u64>().saturating_sub(self.keys().map(bytes).sum());
        if result.is_ok() && growth > 0 {
            self.refused_at = None;
            if !self.has_room(growth, quota) {
                self.refusals += 1;
                self.refused_at = Some(before);
                result = Err(Error::NoSpace);
            }
        }
        if result.is_ok() {
            self.push(next);
        }
        self.compact_automatically(quota / 16);
        result
    }

    /// The revision at which this compaction stops is part of the format, since all members must stop at the same one.
    fn compact_automatically(&mut self, limit: u64) {
        let mut target = limit;
        while self.history_bytes() > target && self.compacted < self.revision() {
            let ninth = self.events(self.compacted).take(9).last().unwrap();
            self.compacted = kv(ninth).mod_revision.max(self.compacted + 1);
            target = limit - (limit / 8).min(1 << 20);
        }
    }

    fn accepts(&self, lease: i64) -> bool {
        lease == 0 || lease != RESERVED_LEASE && self.leases.contains_key(&lease)
    }

    /// The versions and tombstones that reads and watches can still reach.
    fn retained(&self) -> impl Iterator<Item = &KeyValue> {
        let older = self.keys_at(self.compacted).filter(|kv| kv.mod_revision < self.compacted);
        older.chain(self.events(self.compacted).map(kv))
    }

    fn push(&mut self, revision: Revision) {
        if !revision.events.is_empty() {
            self.revisions.push(Arc::new(revision));
        }
    }

    fn last(&self) -> &Revision {
        self.revisions.last().unwrap()
    }

    fn since(&self, revision: i64) -> &[Arc<Revision>] {
        self.revisions.get(usize::try_from(revision - 1).unwrap_or(0)..).unwrap_or_default()
    }
}

/// How much of a quota live data may fill.
fn live_limit(quota: u64) -> u64 {
    quota - quota / 16
}

pub fn contains(start: &[u8], end: &[u8], key: &[u8]) -> bool {
    if end.is_empty() { key == start } else { start <= key && (end == [0] || key < end) }
}

pub fn kv(event: &Event) -> &KeyValue {
    event.kv.as_ref().unwrap()
}

pub fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}

fn bytes(kv: &KeyValue) -> u64 {
    (kv.key.len() + kv.value.len()) as u64 + VERSION_BYTES
}
