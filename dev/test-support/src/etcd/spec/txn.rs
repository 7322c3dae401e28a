//! One transaction, on a copy of the keys.

use std::cmp::Ordering;
use std::collections::{BTreeSet, VecDeque};

use lessor_etcd::Error;
use lessor_etcd::internal::knobs::refusing::SPARE_VISITS;
use lessor_etcd::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use lessor_etcd::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::response_op::Response;
use lessor_etcd::proto::etcdserverpb::{
    Compare, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseOp,
    TxnRequest, TxnResponse,
};
use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_etcd::proto::mvccpb::{Event, KeyValue};

use super::{KeySpace, Revision, contains, header};

pub(super) struct Run<'a> {
    before: &'a KeySpace,
    next: Revision,
    /// The keys that a scan visits. They include deleted keys until those are compacted.
    indexed: BTreeSet<&'a [u8]>,
    /// The remaining budgets: keys to visit, and bytes to return or compare.
    visits: usize,
    bytes: usize,
}

impl<'a> Run<'a> {
    pub(super) fn new(before: &'a KeySpace, bytes: usize) -> Self {
        let mut indexed = BTreeSet::new();
        indexed.extend(before.retained().map(|kv| &kv.key[..]));
        let next = Revision { keys: before.last().keys.clone(), events: Vec::new() };
        Self { before, next, visits: indexed.len() * 4 + SPARE_VISITS.get(), indexed, bytes }
    }

    pub(super) fn into_revision(self) -> Revision {
        self.next
    }

    pub(super) fn txn(&mut self, txn: &'a TxnRequest) -> Result<TxnResponse, Error> {
        let mut outcomes = VecDeque::new();
        let mut operations = Vec::new();
        self.choose(txn, &mut outcomes, &mut operations)?;
        for operation in &operations {
            let Request::RequestPut(put) = operation else { continue };
            if (put.ignore_value || put.ignore_lease) && self.before.get(&put.key).is_none() {
                return Err(Error::KeyNotFound);
            } else if !self.before.accepts(put.lease) {
                return Err(Error::LeaseNotFound);
            }
        }
        for operation in &operations {
            let Request::RequestRange(range) = operation else { continue };
            if range.revision > self.before.revision() {
                return Err(Error::FutureRevision);
            } else if range.revision != 0 && range.revision < self.before.compacted {
                return Err(Error::Compacted);
            }
        }
        let response = self.branch(txn, &mut outcomes)?;
        Ok(TxnResponse { header: header(self.revision()), ..response })
    }

    /// Returns the deleted keys.
    pub(super) fn delete(&mut self, matches: impl Fn(&KeyValue) -> bool) -> Vec<KeyValue> {
        let deleted = self.next.keys.extract_if(.., |_, kv| matches(kv)).map(|(_, kv)| kv);
        let deleted = Vec::from_iter(deleted);
        let mod_revision = self.before.revision() + 1;
        for KeyValue { key, .. } in &deleted {
            let kv = KeyValue { key: key.clone(), mod_revision, ..KeyValue::default() };
            self.record(EventType::Delete, kv);
        }
        deleted
    }

    /// All comparisons run before the first write.
    fn choose(
        &mut self,
        txn: &'a TxnRequest,
        outcomes: &mut VecDeque<bool>,
        operations: &mut Vec<&'a Request>,
    ) -> Result<(), Error> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && self.compare(compare)?;
        }
        outcomes.push_back(succeeded);
        for request in requests(txn, succeeded) {
            if let Request::RequestTxn(nested) = request {
                self.choose(nested, outcomes, operations)?;
            }
            operations.push(request);
        }
        Ok(())
    }

    fn compare(&mut self, compare: &Compare) -> Result<bool, Error> {
        let mut exists = false;
        for key in self.indexed.iter().filter(|key| contains(&compare.key, &compare.range_end, key))
        {
            spend(&mut self.visits, 1)?;
            let Some(kv) = self.before.get(key) else { continue };
            exists = true;
            if let Some(TargetUnion::Value(value)) = &compare.target_union {
                spend(&mut self.bytes, value.len().min(kv.value.len()))?;
            }
            if !holds(compare, kv) {
                return Ok(false);
            }
        }
        Ok(exists
            || compare.target() != CompareTarget::Value && holds(compare, &KeyValue::default()))
    }

    fn branch(
        &mut self,
        txn: &'a TxnRequest,
        outcomes: &mut VecDeque<bool>,
    ) -> Result<TxnResponse, Error> {
        let succeeded = outcomes.pop_front().unwrap();
        let mut responses = Vec::new();
        for request in requests(txn, succeeded) {
            let response = match request {
                Request::RequestRange(range) => Response::ResponseRange(self.range(range)?),
                Request::RequestPut(put) => Response::ResponsePut(self.put(put)?),
                Request::RequestTxn(nested) => {
                    Response::ResponseTxn(self.branch(nested, outcomes)?)
                }
                Request::RequestDeleteRange(it) => {
                    self.visit(&it.key, &it.range_end)?;
                    let deleted = self.delete(|kv| contains(&it.key, &it.range_end, &kv.key));
                    Response::ResponseDeleteRange(DeleteRangeResponse {
                        header: header(self.revision()),
                        deleted: deleted.len().try_into().unwrap(),
                        prev_kvs: self.send(if it.prev_kv { deleted } else { Vec::new() })?,
                    })
                }
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: header(0), succeeded, responses })
    }

    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        self.visit(&request.key, &request.range_end)?;
        let mut kvs = match request.revision {
            ..=0 => Vec::from_iter(self.next.keys.values().cloned()),
            revision => Vec::from_iter(self.before.keys_at(revision).cloned()),
        };
        kvs.retain(|kv| contains(&request.key, &request.range_end, &kv.key));
        let count = kvs.len().try_into().unwrap();
        let lower = [request.min_mod_revision, request.min_create_revision];
        let upper = [request.max_mod_revision, request.max_create_revision];
        kvs.retain(|kv| {
            let mut bounds =
                [kv.mod_revision, kv.create_revision].into_iter().zip(lower).zip(upper);
            !request.count_only
                && bounds.all(|((it, min), max)| min <= it && (max == 0 || it <= max))
        });
        let limit = if request.limit > 0 { request.limit.try_into().unwrap() } else { kvs.len() };
        // As in etcd 3.5, a sort target without an order sorts only the first keys.
        if request.sort_order() == SortOrder::None && [lower, upper] == [[0; 2]; 2] {
            kvs.truncate(limit + 1);
        }
        let order = |one: &KeyValue, other: &KeyValue| match request.sort_target() {
            SortTarget::Key => one.key.cmp(&other.key),
            SortTarget::Version => one.version.cmp(&other.version),
            SortTarget::Create => one.create_revision.cmp(&other.create_revision),
            SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => one.value.cmp(&other.value),
        };
        let descends = request.sort_order() == SortOrder::Descend;
        kvs.sort_by(|one, other| if descends { order(other, one) } else { order(one, other) });
        if request.sort_target() == SortTarget::Value {
            spend(&mut self.bytes, kvs.iter().map(|kv| kv.value.len()).sum())?;
        }
        let more = kvs.len() > limit;
        kvs.truncate(limit);
        kvs.iter_mut().filter(|_| request.keys_only).for_each(|kv| kv.value.clear());
        Ok(RangeResponse { header: header(self.revision()), kvs: self.send(kvs)?, more, count })
    }

    fn put(&mut self, put: &'a PutRequest) -> Result<PutResponse, Error> {
        let previous = self.next.keys.get(&put.key).cloned();
        let revision = self.before.revision() + 1;
        if previous.is_none() && (put.ignore_value || put.ignore_lease) {
            return Err(Error::KeyNotFound);
        }
        let created =
            KeyValue { key: put.key.clone(), create_revision: revision, ..Default::default() };
        let mut kv = previous.clone().unwrap_or(created);
        kv.mod_revision = revision;
        kv.version += 1;
        if !put.ignore_value {
            kv.value.clone_from(&put.value);
        }
        if !put.ignore_lease {
            kv.lease = put.lease;
        }
        self.indexed.insert(&put.key);
        self.next.keys.insert(put.key.clone(), kv.clone());
        self.record(EventType::Put, kv);
        let prev_kv = self.send(Vec::from_iter(previous.filter(|_| put.prev_kv)))?.pop();
        Ok(PutResponse { header: header(revision), prev_kv })
    }

    /// As in etcd, the previous value is that of the revision before, even if a transaction changes a key twice.
    fn record(&mut self, kind: EventType, kv: KeyValue) {
        let prev_kv = self.before.get(&kv.key).filter(|_| kv.version != 1).cloned();
        self.next.events.push(Event { r#type: kind.into(), kv: Some(kv), prev_kv });
    }

    fn revision(&self) -> i64 {
        self.before.revision() + i64::from(!self.next.events.is_empty())
    }

    fn visit(&mut self, start: &[u8], end: &[u8]) -> Result<(), Error> {
        spend(&mut self.visits, self.indexed.iter().filter(|key| contains(start, end, key)).count())
    }

    fn send(&mut self, kvs: Vec<KeyValue>) -> Result<Vec<KeyValue>, Error> {
        spend(&mut self.bytes, kvs.iter().map(|kv| kv.key.len() + kv.value.len() + 32).sum())?;
        Ok(kvs)
    }
}

fn requests(txn: &TxnRequest, succeeded: bool) -> impl Iterator<Item = &Request> {
    if succeeded { &txn.success } else { &txn.failure }.iter().flat_map(|it| &it.request)
}

fn spend(budget: &mut usize, amount: usize) -> Result<(), Error> {
    *budget = budget.checked_sub(amount).ok_or(Error::TooExpensive)?;
    Ok(())
}

fn holds(compare: &Compare, kv: &KeyValue) -> bool {
    use {CompareTarget as Target, TargetUnion as Operand};
    let order = match (compare.target(), &compare.target_union) {
        (Target::Version, Some(Operand::Version(it))) => kv.version.cmp(it),
        (Target::Version, _) => kv.version.cmp(&0),
        (Target::Create, Some(Operand::CreateRevision(it))) => kv.create_revision.cmp(it),
        (Target::Create, _) => kv.create_revision.cmp(&0),
        (Target::Mod, Some(Operand::ModRevision(it))) => kv.mod_revision.cmp(it),
        (Target::Mod, _) => kv.mod_revision.cmp(&0),
        (Target::Lease, Some(Operand::Lease(it))) => kv.lease.cmp(it),
        (Target::Lease, _) => kv.lease.cmp(&0),
        (Target::Value, Some(Operand::Value(it))) => kv.value.cmp(it),
        (Target::Value, _) => kv.value.len().cmp(&0),
    };
    match compare.result() {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::NotEqual => order != Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
    }
}
