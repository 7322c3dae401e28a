//! The KV service.

use super::Node;
use crate::Error;
use crate::key_space::{self, Budget, validate, validate_put};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, HashKvRequest,
    HashKvResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader,
    TxnRequest, TxnResponse,
};
use crate::proto::header_at;
use crate::proto::store::Command;
use crate::proto::store::command::Kind;
use crate::proto::store::reply::Refusal;

impl Node {
    /// Reads keys. Unless the request is `serializable`, it sees every write that was acknowledged before the call.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        let request = RangeRequest { revision: request.revision.max(0), ..request };
        let (header, response) = only(self.txn(Request::RequestRange(request).into()).await?);
        let Response::ResponseRange(response) = response else { unreachable!("expected a range") };
        Ok(RangeResponse { header, ..response })
    }

    /// Writes a key.
    pub async fn put(&self, request: PutRequest) -> Result<PutResponse, Error> {
        validate_put(&request)?;
        let (header, response) = only(self.propose(Kind::Put(request)).await?);
        let Response::ResponsePut(response) = response else { unreachable!("expected a put") };
        Ok(PutResponse { header, ..response })
    }

    /// Deletes keys.
    pub async fn delete_range(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Error> {
        let (header, response) = only(self.txn(Request::RequestDeleteRange(request).into()).await?);
        let Response::ResponseDeleteRange(response) = response else {
            unreachable!("expected a delete")
        };
        Ok(DeleteRangeResponse { header, ..response })
    }

    /// Runs a transaction. One that only reads does not enter the log.
    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        let limits = *self.limits();
        validate(&request, &limits)?;
        let ranges = request.success.iter().chain(&request.failure).map(|operation| {
            let Some(Request::RequestRange(range)) = &operation.request else { return None };
            Some(range.serializable)
        });
        let Some(serializable) = ranges.collect::<Option<Vec<_>>>() else {
            return self.propose(Kind::Txn(request)).await;
        };
        if serializable.into_iter().min() == Some(true) {
            self.catch_up().await?;
        } else if self.wait_for_index(self.read_index().await?, limits.apply_timeout).await
            == Err(Error::Lagging)
        {
            // The log allows a smaller request and response, but another member may serve this one.
            let response = self.propose(Kind::Txn(request)).await;
            return response.map_err(|error| {
                let is_too_large = matches!(error, Error::RequestTooLarge | Error::TooExpensive);
                if is_too_large { Error::Lagging } else { error }
            });
        }
        let mut budget = Budget::small();
        let mut result = self.read(|view, _| key_space::read(view, &request, &mut budget)).await?;
        if result == Err(Refusal::TooExpensive) {
            let full = self.read_large(move |view, _| {
                key_space::read(view, &request, &mut Budget::for_read(view.history))
            });
            result = full.await?;
        }
        let response = result.map_err(Error::of_refusal)?;
        Ok(TxnResponse { header: self.complete(response.header), ..response })
    }

    /// Drops the history before a revision.
    pub async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse, Error> {
        Ok(CompactionResponse { header: self.propose(Kind::Compact(request)).await?.header })
    }

    /// Drops the history before a revision, as the quota does: a watch from an earlier revision continues if it has
    /// missed no event.
    pub async fn compact_automatically(&self, revision: i64) -> Result<(), Error> {
        let kind = Kind::Compact(CompactionRequest { revision, physical: false });
        self.send(Command { automatic: true, ..self.command(kind) }, || false).await.map(drop)
    }

    /// Hashes this member's keys and history up to a revision. Members with the same compaction have the same hash.
    pub async fn hash_kv(&self, request: HashKvRequest) -> Result<HashKvResponse, Error> {
        self.catch_up().await?;
        let hashed = self.read_large(move |view, _| {
            view.check_revision(request.revision.max(0)).map_err(Error::of_refusal)?;
            let hash_revision = if request.revision > 0 { request.revision } else { view.revision };
            Ok(HashKvResponse {
                header: header_at(view.revision),
                hash: (view.history.digest_at(hash_revision) >> 32) as u32,
                compact_revision: view.history.compacted(),
                hash_revision,
            })
        });
        let response = hashed.await??;
        Ok(HashKvResponse { header: self.complete(response.header), ..response })
    }
}

fn only(mut txn: TxnResponse) -> (Option<ResponseHeader>, Response) {
    (
        txn.header,
        txn.responses.pop().and_then(|only| only.response).expect("an operation has a response"),
    )
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lessor::backend::MemoryBackend;
    use lessor::driver::{Driver, LocalLog, TokioRuntime};

    use super::*;
    use crate::{Replica, Settings};

    #[tokio::test]
    async fn a_lagging_member_does_not_call_a_large_read_invalid() {
        let config = lessor::Config::default();
        let store = MemoryBackend::new();
        let opened = Driver::open(&config, TokioRuntime::new(), store, LocalLog::new());
        let (handle, driver) = opened.await.unwrap();
        tokio::spawn(driver.run());
        let mut settings = Settings::default();
        settings.limits.apply_timeout = Duration::ZERO;
        // No store writes this replica, so it lags for ever.
        let node = Node::new(handle, Replica::new(), settings);
        let request = RangeRequest { key: vec![1; Node::MAX_REQUEST_BYTES], ..Default::default() };
        assert_eq!(node.range(request).await, Err(Error::Lagging));
    }
}
