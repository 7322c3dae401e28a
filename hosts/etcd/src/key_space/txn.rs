//! Transactions. All comparisons, nested ones too, see the state before the first write.

use std::collections::BTreeSet;

use super::history::{History, Key, Version};
use super::{Budget, KeyRange, READ_INDEX, View};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, ResponseOp, TxnRequest,
    TxnResponse,
};
use crate::proto::header_at;
use crate::proto::store::reply::Refusal;

/// Runs a transaction that has no writes.
pub(crate) fn read(
    view: View<'_>,
    txn: &TxnRequest,
    budget: &mut Budget,
) -> Result<TxnResponse, Refusal> {
    let branch = Branch::choose(view, txn, budget)?;
    branch.check(view, &BTreeSet::new())?;
    let response = branch.run(&mut |request| {
        let Request::RequestRange(range) = request else { unreachable!("a read has only ranges") };
        view.range(range, budget).map(Response::ResponseRange)
    })?;
    Ok(TxnResponse { header: header_at(view.revision), ..response })
}

/// Runs a transaction. After an error the caller must truncate the history.
pub(super) fn write(
    history: &mut History,
    leases: &BTreeSet<i64>,
    txn: &TxnRequest,
) -> Result<TxnResponse, Refusal> {
    let before = latest(history);
    let mut budget = Budget::for_write(history);
    let branch = Branch::choose(before, txn, &mut budget)?;
    branch.check(before, leases)?;
    let mut writer = Writer { revision: before.revision + 1, history, budget };
    let response = branch.run(&mut |request| writer.execute(request))?;
    Ok(TxnResponse { header: header_at(history.revision()), ..response })
}

pub(super) fn check_lease(put: &PutRequest, leases: &BTreeSet<i64>) -> Result<(), Refusal> {
    if put.lease == 0 || leases.contains(&put.lease) && put.lease != READ_INDEX.lease().get() {
        Ok(())
    } else {
        Err(Refusal::LeaseNotFound)
    }
}

fn latest(history: &History) -> View<'_> {
    View { history, revision: history.revision() }
}

/// The operations that the comparisons have chosen.
struct Branch<'a> {
    succeeded: bool,
    steps: Vec<Step<'a>>,
}

enum Step<'a> {
    Operation(&'a Request),
    Nested(Branch<'a>),
}

impl<'a> Branch<'a> {
    fn choose(view: View<'_>, txn: &'a TxnRequest, budget: &mut Budget) -> Result<Self, Refusal> {
        let mut succeeded = true;
        for compare in &txn.compare {
            succeeded = succeeded && view.satisfies(compare, budget)?;
        }
        let operations = if succeeded { &txn.success } else { &txn.failure };
        let steps =
            operations.iter().filter_map(|operation| operation.request.as_ref()).map(|request| {
                let Request::RequestTxn(nested) = request else {
                    return Ok(Step::Operation(request));
                };
                Self::choose(view, nested, budget).map(Step::Nested)
            });
        Ok(Self { succeeded, steps: steps.collect::<Result<_, _>>()? })
    }

    /// Errors of puts take precedence over those of ranges, as in etcd.
    fn check(&self, view: View<'_>, leases: &BTreeSet<i64>) -> Result<(), Refusal> {
        self.for_each(&mut |request| {
            let Request::RequestPut(put) = request else { return Ok(()) };
            if (put.ignore_value || put.ignore_lease) && view.get(&put.key).is_none() {
                return Err(Refusal::KeyNotFound);
            }
            check_lease(put, leases)
        })?;
        self.for_each(&mut |request| {
            let Request::RequestRange(range) = request else { return Ok(()) };
            view.check_revision(range.revision)
        })
    }

    fn for_each(
        &self,
        visit: &mut impl FnMut(&Request) -> Result<(), Refusal>,
    ) -> Result<(), Refusal> {
        self.steps.iter().try_for_each(|step| match step {
            Step::Operation(request) => visit(request),
            Step::Nested(branch) => branch.for_each(visit),
        })
    }

    fn run(
        &self,
        execute: &mut impl FnMut(&Request) -> Result<Response, Refusal>,
    ) -> Result<TxnResponse, Refusal> {
        let mut responses = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            let response = match step {
                Step::Operation(request) => execute(request)?,
                Step::Nested(branch) => Response::ResponseTxn(branch.run(execute)?),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: header_at(0), succeeded: self.succeeded, responses })
    }
}

/// Appends the changes of one revision.
struct Writer<'a> {
    history: &'a mut History,
    revision: i64,
    budget: Budget,
}

impl Writer<'_> {
    fn execute(&mut self, request: &Request) -> Result<Response, Refusal> {
        match request {
            Request::RequestRange(range) => {
                latest(self.history).range(range, &mut self.budget).map(Response::ResponseRange)
            }
            Request::RequestPut(put) => self.put(put).map(Response::ResponsePut),
            Request::RequestDeleteRange(delete) => {
                self.delete(delete).map(Response::ResponseDeleteRange)
            }
            Request::RequestTxn(_) => unreachable!("a nested transaction is a branch"),
        }
    }

    fn put(&mut self, put: &PutRequest) -> Result<PutResponse, Refusal> {
        let previous = self.history.get(&put.key, self.revision);
        let existing = previous.ok_or(Refusal::KeyNotFound);
        let version = Version {
            at: self.history.next_position(self.revision),
            created: previous.map_or(self.revision, |previous| previous.created),
            number: previous.map_or(1, |previous| previous.number + 1),
            lease: if put.ignore_lease { existing?.lease } else { put.lease },
            value: if put.ignore_value { existing?.value.clone() } else { put.value[..].into() },
        };
        let prev_kv =
            previous.filter(|_| put.prev_kv).map(|it| self.budget.send(it.to_proto(&put.key)));
        self.history.push(&*put.key, version);
        Ok(PutResponse { header: header_at(self.revision), prev_kv: prev_kv.transpose()? })
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) -> Result<DeleteRangeResponse, Refusal> {
        let mut keys = Vec::new();
        let mut response = DeleteRangeResponse::default();
        for entry in self.history.scan(KeyRange::new(&delete.key, &delete.range_end), self.revision)
        {
            self.budget.visit()?;
            let Some((key, version)) = entry else { continue };
            keys.push(key.clone());
            response.deleted += 1;
            if delete.prev_kv {
                response.prev_kvs.push(self.budget.send(version.to_proto(key))?);
            }
        }
        delete_keys(self.history, self.revision, &keys);
        Ok(DeleteRangeResponse { header: header_at(self.history.revision()), ..response })
    }
}

pub(super) fn delete_keys(history: &mut History, revision: i64, keys: &[Key]) {
    for key in keys {
        history.push(
            key.clone(),
            Version { at: history.next_position(revision), ..Version::default() },
        );
    }
}
