//! The Election service.

use futures_util::stream::{self, Stream};

use super::Node;
use super::lock::{Queue, equals};
use crate::Error;
use crate::key_space::View;
use crate::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest, TxnResponse};
use crate::proto::mvccpb::KeyValue;
use crate::proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

impl Node {
    /// Waits until the caller is elected. Dropping the future withdraws the candidacy.
    pub async fn campaign(&self, request: CampaignRequest) -> Result<CampaignResponse, Error> {
        let held = self.acquire(&request.name, request.lease, Some(request.value)).await?;
        let leader =
            LeaderKey { name: request.name, key: held.key, rev: held.created, lease: held.lease };
        Ok(CampaignResponse { header: self.header_at(held.confirmed_at), leader: Some(leader) })
    }

    /// Changes the leader's value.
    pub async fn proclaim(&self, request: ProclaimRequest) -> Result<ProclaimResponse, Error> {
        let leader = request.leader.ok_or(Error::MissingLeaderKey)?;
        let put = PutRequest {
            key: leader.key.clone(),
            value: request.value,
            ignore_lease: true,
            ..Default::default()
        };
        let response = self.if_leads(&leader, Request::RequestPut(put)).await?;
        response
            .succeeded
            .then_some(ProclaimResponse { header: response.header })
            .ok_or(Error::NotElected)
    }

    /// Gives up the leadership. Idempotent.
    pub async fn resign(&self, request: ResignRequest) -> Result<ResignResponse, Error> {
        let leader = request.leader.ok_or(Error::MissingLeaderKey)?;
        let delete =
            DeleteRangeRequest { key: leader.key.clone(), ..DeleteRangeRequest::default() };
        Ok(ResignResponse {
            header: self.if_leads(&leader, Request::RequestDeleteRange(delete)).await?.header,
        })
    }

    /// Reads the leader.
    pub async fn leader(&self, request: LeaderRequest) -> Result<LeaderResponse, Error> {
        self.sync().await?;
        let queue = Queue::new(&request.name);
        let copy = queue.clone();
        let (revision, leader) = self
            .read_range(queue.range(), move |view| (view.revision, leader(&copy, view)))
            .await?;
        Ok(LeaderResponse {
            header: self.header_at(revision),
            kv: Some(leader.ok_or(Error::NoneElected)?),
        })
    }

    /// Yields the leader, then each new leader or value. An observer that falls behind a compaction skips ahead.
    pub fn observe(
        &self,
        request: &LeaderRequest,
    ) -> impl Stream<Item = Result<LeaderResponse, Error>> + Send + use<> {
        let observer = Observer {
            node: self.clone(),
            queue: Queue::new(&request.name),
            seen: None,
            leader: None,
        };
        stream::try_unfold(observer, |mut observer| async move {
            Ok(Some((observer.next().await?, observer)))
        })
    }

    async fn if_leads(&self, leader: &LeaderKey, request: Request) -> Result<TxnResponse, Error> {
        let leads =
            equals(&leader.key, CompareTarget::Create, TargetUnion::CreateRevision(leader.rev));
        self.txn(TxnRequest { compare: vec![leads], ..request.into() }).await
    }
}

fn leader(queue: &Queue, view: View<'_>) -> Option<KeyValue> {
    queue.first(view).map(|(key, version)| version.to_proto(key))
}

struct Observer {
    node: Node,
    queue: Queue,
    /// The last revision examined.
    seen: Option<i64>,
    leader: Option<KeyValue>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Error> {
        loop {
            match self.seen {
                None => self.node.sync().await?,
                Some(seen) => {
                    self.seen = Some(
                        self.node.0.replica.wait_for_change(&[self.queue.range()], seen).await?,
                    );
                }
            }
            let (revision, has_changed) = self.node.read(|view, _| self.next_change(view)).await?;
            self.seen = Some(revision);
            if !has_changed {
                continue;
            }
            let queue = self.queue.clone();
            let read = self.node.read_range(self.queue.range(), move |view| {
                let revision = revision.max(view.history.compacted());
                (revision, leader(&queue, View { revision, ..view }))
            });
            let (revision, leader) = read.await?;
            self.seen = Some(revision);
            if leader.is_some() && leader != self.leader {
                self.leader.clone_from(&leader);
                return Ok(LeaderResponse { header: self.node.header_at(revision), kv: leader });
            }
        }
    }

    /// The next revision to examine, and whether the queue may have changed in it.
    fn next_change(&self, view: View<'_>) -> (i64, bool) {
        let Some(seen) = self.seen.filter(|seen| seen + 1 >= view.history.compacted()) else {
            return (view.revision, true);
        };
        let changes = view.history.changes_from(self.queue.range(), seen + 1);
        let mut changes = changes.take_while(|(revision, _)| *revision <= view.revision);
        changes
            .find(|(_, change)| change.is_some())
            .map_or((view.revision, false), |(revision, _)| (revision, true))
    }
}
