//! What makes a transaction invalid in any state.

use lessor_etcd::Error;
use lessor_etcd::internal::NodeLimits;
use lessor_etcd::internal::knobs::refusing::TXN_DEPTH;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{RequestOp, TxnRequest};

use super::contains;

/// Every error that applies. The response may be any of them.
pub fn defects(txn: &TxnRequest, limits: &NodeLimits) -> Vec<Error> {
    let mut found = Vec::new();
    let mut total = 0;
    let mut note = |applies: bool, error| found.extend(applies.then_some(error));
    // Each entry has a transaction, its depth, and the summed lengths of the longest list at each level above it.
    let mut levels = vec![(txn, 1, 0)];
    while let Some((TxnRequest { compare, success, failure }, depth, above)) = levels.pop() {
        let width = above + compare.len().max(success.len()).max(failure.len());
        total += compare.len() + success.len() + failure.len();
        note(width > limits.operations, Error::TooManyOperations);
        note(depth > TXN_DEPTH.get() || total > limits.nested_operations, Error::TooComplex);
        note(compare.iter().any(|it| it.key.is_empty()), Error::EmptyKey);
        note(has_duplicate(success) || has_duplicate(failure), Error::DuplicateKey);
        for operation in success.iter().chain(failure) {
            match &operation.request {
                None => note(true, Error::KeyNotFound),
                Some(Request::RequestTxn(nested)) => levels.push((nested, depth + 1, width)),
                Some(Request::RequestDeleteRange(it)) => note(it.key.is_empty(), Error::EmptyKey),
                Some(Request::RequestRange(it)) => {
                    note(it.key.is_empty(), Error::EmptyKey);
                    let is_known =
                        (0..3).contains(&it.sort_order) && (0..5).contains(&it.sort_target);
                    note(!is_known, Error::InvalidSort);
                }
                Some(Request::RequestPut(it)) => {
                    note(it.key.is_empty(), Error::EmptyKey);
                    note(it.ignore_value && !it.value.is_empty(), Error::ValueProvided);
                    note(it.ignore_lease && it.lease != 0, Error::LeaseProvided);
                }
            }
        }
    }
    found
}

/// Whether one operation may put a key that another may put or delete. etcd 3.5 overlooks a delete without an upper
/// bound, and a delete in a nested transaction that follows the put's nested transaction.
fn has_duplicate(operations: &[RequestOp]) -> bool {
    let is_nested = |at: usize| matches!(operations[at].request, Some(Request::RequestTxn(_)));
    let all = (0..operations.len())
        .flat_map(|at| leaves(&operations[at]).into_iter().map(move |it| (at, it)));
    let all = Vec::from_iter(all);
    all.iter().any(|&(at, request)| {
        let Request::RequestPut(put) = request else { return false };
        all.iter().filter(|(other, _)| *other != at).any(|&(other, request)| match request {
            Request::RequestPut(it) => it.key == put.key,
            Request::RequestDeleteRange(it) => {
                let is_overlooked =
                    it.range_end == [0] || is_nested(at) && is_nested(other) && at < other;
                !is_overlooked && contains(&it.key, &it.range_end, &put.key)
            }
            Request::RequestRange(_) | Request::RequestTxn(_) => false,
        })
    })
}

fn leaves(operation: &RequestOp) -> Vec<&Request> {
    match &operation.request {
        Some(Request::RequestTxn(it)) => {
            it.success.iter().chain(&it.failure).flat_map(leaves).collect()
        }
        request => request.iter().collect(),
    }
}
