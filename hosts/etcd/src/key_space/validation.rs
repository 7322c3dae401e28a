//! The checks that need no state, and so run before a request enters the log.

use std::collections::BTreeSet;

use super::KeyRange;
use crate::knobs::refusing::TXN_DEPTH;
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use crate::{Error, NodeLimits};

pub(crate) fn validate(txn: &TxnRequest, limits: &NodeLimits) -> Result<(), Error> {
    let mut remaining = limits.nested_operations;
    validate_level(txn, limits.operations, TXN_DEPTH.get(), &mut remaining)?;
    Writes::of(&txn.success).and(Writes::of(&txn.failure)).map(drop)
}

pub(crate) fn validate_put(put: &PutRequest) -> Result<(), Error> {
    require(!put.key.is_empty(), Error::EmptyKey)?;
    require(!put.ignore_value || put.value.is_empty(), Error::ValueProvided)?;
    require(!put.ignore_lease || put.lease == 0, Error::LeaseProvided)
}

fn validate_level(
    txn: &TxnRequest,
    allowed: usize,
    depth: usize,
    remaining: &mut usize,
) -> Result<(), Error> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    require(longest <= allowed, Error::TooManyOperations)?;
    let count = txn.compare.len() + txn.success.len() + txn.failure.len();
    require(depth > 0 && count <= *remaining, Error::TooComplex)?;
    *remaining -= count;
    require(txn.compare.iter().all(|compare| !compare.key.is_empty()), Error::EmptyKey)?;
    txn.success.iter().chain(&txn.failure).try_for_each(|operation| match &operation.request {
        Some(Request::RequestRange(range)) => {
            require(!range.key.is_empty(), Error::EmptyKey)?;
            let order = SortOrder::try_from(range.sort_order);
            let target = SortTarget::try_from(range.sort_target);
            require(order.is_ok() && target.is_ok(), Error::InvalidSort)
        }
        Some(Request::RequestPut(put)) => validate_put(put),
        Some(Request::RequestDeleteRange(delete)) => {
            require(!delete.key.is_empty(), Error::EmptyKey)
        }
        Some(Request::RequestTxn(nested)) => {
            validate_level(nested, allowed - longest, depth - 1, remaining)
        }
        None => Err(Error::KeyNotFound),
    })
}

fn require(holds: bool, error: Error) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(error) }
}

/// The keys that a branch may write. A key must not be put twice, or be both put and deleted.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<KeyRange<'a>>,
}

impl<'a> Writes<'a> {
    /// Collects a branch's writes, and accepts the same overlaps as etcd 3.5. Its check misses a delete without an
    /// upper bound, and a delete in a later nested transaction.
    fn of(operations: &'a [RequestOp]) -> Result<Self, Error> {
        let requests = || operations.iter().filter_map(|operation| operation.request.as_ref());
        let mut writes = Self::default();
        for request in requests() {
            if let Request::RequestDeleteRange(delete) = request
                && delete.range_end != [0]
            {
                writes.deletes.push(KeyRange::new(&delete.key, &delete.range_end));
            }
        }
        for request in requests() {
            if let Request::RequestTxn(nested) = request {
                let success = Self::of(&nested.success)?;
                let failure = Self::of(&nested.failure)?;
                success.puts.union(&failure.puts).try_for_each(|key| writes.put(key))?;
                writes.deletes.extend(success.deletes.into_iter().chain(failure.deletes));
            }
        }
        for request in requests() {
            if let Request::RequestPut(put) = request {
                writes.put(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), Error> {
        require(
            self.puts.insert(key) && !self.deletes.iter().any(|range| range.contains(key)),
            Error::DuplicateKey,
        )
    }
}
