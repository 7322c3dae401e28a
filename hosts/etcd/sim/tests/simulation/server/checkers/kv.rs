//! Reads and writes.

use lessor::LogIndex;
use lessor_etcd::Error;
use lessor_etcd::internal::knobs::refusing::{READ_BYTES, WRITE_BYTES};
use lessor_etcd::internal::store::command::Kind;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::response_op::Response;
use lessor_etcd::proto::etcdserverpb::{RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use test_support::etcd::spec::{self, KeySpace};

use super::Call;
use crate::server::model::{Model, sample, sample_write};
use crate::server::property::Property::{KeyLifetime, Linearizable, Monotonic, Quota, Validation};
use crate::server::property::{Violation, violated};

/// The header of a response has only its revision.
pub(crate) type Outcome = Result<TxnResponse, Error>;

/// Returns the transaction if it has only ranges, and so need not enter the log.
pub(crate) fn as_read(command: &Kind) -> Option<&TxnRequest> {
    let Kind::Txn(txn) = command else { return None };
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.all(|it| matches!(it.request, Some(Request::RequestRange(_)))).then_some(txn)
}

pub(crate) fn response(
    model: &Model,
    call: &Call,
    command: &Kind,
    outcome: &Outcome,
) -> Result<(), Violation> {
    match as_read(command) {
        Some(txn) if defects(call, command).is_empty() => read(model, call, txn, outcome),
        _ => write(model, call, command, outcome, |outcome| outcome),
    }
}

/// A write took effect between its start and its response. `project` converts a transaction's response to the result of
/// the write's RPC.
pub(crate) fn write<T: PartialEq + std::fmt::Debug>(
    model: &Model,
    call: &Call,
    command: &Kind,
    outcome: &Result<T, Error>,
    project: impl Fn(Outcome) -> Result<T, Error>,
) -> Result<(), Violation> {
    let defects = defects(call, command);
    if !defects.is_empty() {
        let is_refused = outcome.as_ref().is_err_and(|error| defects.contains(error));
        return Validation.require(is_refused, || {
            format!("expected one of {defects:?}, got {outcome:?} for {command:?}")
        });
    }
    let states = call.states(model);
    let mut expected = Vec::new();
    for (position, before) in states.iter().enumerate() {
        let mut after = before.clone();
        let result = project(after.execute(command, call.settings.quota));
        let took_effect = states[position..].iter().take(2).any(|it| it.reads_like(&after));
        if result == *outcome && took_effect {
            return Ok(());
        }
        expected.push(result);
    }
    let is_full = |it: &Result<T, Error>| matches!(it, Err(Error::NoSpace));
    let property =
        if is_full(outcome) || expected.iter().all(is_full) { Quota } else { Linearizable };
    expected.dedup();
    Err(Violation::new(
        property,
        format!("got {outcome:?} for {command:?}, expected one of {expected:?}"),
    ))
}

/// Readers see nothing of a commit until it ends.
pub(crate) fn during_commit(
    model: &Model,
    after: LogIndex,
    response: &RangeResponse,
) -> Result<(), Violation> {
    let state = model.at(after);
    let is_right =
        response.header.unwrap().revision == state.revision() && state.keys().eq(&response.kvs);
    Linearizable.require(is_right, || {
        format!("a read during the commit after revision {} got {response:?}", state.revision())
    })
}

fn read(model: &Model, call: &Call, txn: &TxnRequest, outcome: &Outcome) -> Result<(), Violation> {
    let serializable = txn.success.iter().chain(&txn.failure).map(|it| {
        matches!(it.request, Some(Request::RequestRange(RangeRequest { serializable: true, .. })))
    });
    let is_local = serializable.min() == Some(true);
    let states = if is_local { call.local_states(model) } else { call.states(model) };
    let mut expected = Vec::new();
    for state in states {
        // A lagging member forwards the read to the leader, where the byte limit of a write applies.
        let by_leader = || state.read(txn, WRITE_BYTES.get());
        let result = state.read(txn, READ_BYTES.get());
        if result == *outcome || !is_local && outcome.is_ok() && by_leader() == *outcome {
            let revision = outcome.as_ref().map_or(i64::MAX, |it| it.header.unwrap().revision);
            return Monotonic.require(revision >= call.revealed, || {
                format!(
                    "a read got revision {revision} after its node had returned {}",
                    call.revealed
                )
            });
        }
        expected.push(result);
    }
    expected.dedup();
    let property =
        if misplaces_lease(model.latest(), txn, outcome) { KeyLifetime } else { Linearizable };
    Err(Violation::new(
        property,
        format!("got {outcome:?} for {txn:?}, expected one of {expected:?}"),
    ))
}

/// Whether a key with a lease is missing or left over, at the revision that the response names.
fn misplaces_lease(state: &KeySpace, txn: &TxnRequest, outcome: &Outcome) -> bool {
    let (Ok(TxnResponse { responses, .. }), [request]) = (outcome, &txn.success[..]) else {
        return false;
    };
    let (Some(Request::RequestRange(request)), Some(Response::ResponseRange(response))) =
        (&request.request, responses.first().and_then(|it| it.response.as_ref()))
    else {
        return false;
    };
    let revision =
        if request.revision > 0 { request.revision } else { response.header.unwrap().revision };
    let keys = state
        .keys_at(revision)
        .filter(|kv| spec::contains(&request.key, &request.range_end, &kv.key));
    let keys = Vec::from_iter(keys);
    let is_missing =
        response.count < keys.len().try_into().unwrap() && keys.iter().any(|kv| kv.lease != 0);
    is_missing
        || response.kvs.iter().any(|kv| kv.lease != 0 && keys.iter().all(|it| it.key != kv.key))
}

fn defects(call: &Call, command: &Kind) -> Vec<Error> {
    let limits = &call.settings.limits;
    let mut defects = match command {
        Kind::Txn(txn) => spec::defects(txn, limits),
        Kind::Put(put) => spec::defects(&Request::RequestPut(put.clone()).into(), limits),
        Kind::Compact(_) | Kind::Publish(_) | Kind::Membership(_) => Vec::new(),
    };
    if as_read(command).is_none() && command.encoded_len() > limits.request_bytes {
        defects.push(Error::RequestTooLarge);
    }
    defects
}

#[test]
fn canary_stale_and_wrong_reads() {
    let model = sample();
    let txn: TxnRequest =
        Request::RequestRange(RangeRequest { key: "a".into(), ..RangeRequest::default() }).into();
    let check = |call: Call, revision, of: usize| {
        let mut response = model.states[of - 1].read(&txn, 100).unwrap();
        let Some(Response::ResponseRange(range)) = &mut response.responses[0].response else {
            unreachable!()
        };
        range.header = spec::header(revision);
        response.header = spec::header(revision);
        violated(read(&model, &call, &txn, &Ok(response)))
    };
    assert_eq!(check(Call::at(2), 3, 3), None);
    assert_eq!(check(Call::at(3), 3, 3), Some(Linearizable));
    assert_eq!(check(Call::at(0), 2, 1), Some(Linearizable));
    assert_eq!(check(Call { revealed: 4, ..Call::at(0) }, 3, 3), Some(Monotonic));
    assert_eq!(check(Call::at(0), 4, 3), Some(KeyLifetime), "it outlives its lease");
    assert_eq!(check(Call::at(0), 3, 4), Some(KeyLifetime), "it ends before its lease");
}

#[test]
fn canary_wrong_writes_and_errors() {
    let check = |start, key, outcome: Result<i64, Error>| {
        let revision = |outcome: Outcome| Ok(outcome?.header.unwrap().revision);
        violated(write(&sample(), &Call::at(start), &sample_write(&[(key, 0)]), &outcome, revision))
    };
    assert_eq!([check(0, "c", Ok(5)), check(0, "", Err(Error::EmptyKey))], [None; 2]);
    assert_eq!(check(0, "c", Ok(4)), Some(Linearizable), "the log has another write there");
    assert_eq!(check(4, "c", Ok(5)), Some(Linearizable), "it was there before the call");
    assert_eq!(check(0, "c", Err(Error::LeaseNotFound)), Some(Linearizable));
    assert_eq!(check(0, "c", Err(Error::NoSpace)), Some(Quota));
    assert_eq!(check(0, "", Ok(5)), Some(Validation));
}
