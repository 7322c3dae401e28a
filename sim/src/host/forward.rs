//! Forwarding to the leader: by the RPC of `lessor-raft`, or by a model for the logs that have none.

use std::sync::Arc;

use lessor::driver::{Forward, Forwarded};
use lessor::{MemberId, Request, RequestError, Response};
use tokio::sync::oneshot;

use super::seat::Services;
use super::task::spawn;
use super::{POLL_INTERVAL, Shared, lock};
use crate::judge::Kind;

/// Forwards one call, and reports its progress.
#[derive(Clone)]
pub(super) struct Forwarder {
    pub(super) shared: Shared,
    pub(super) services: Services,
    /// The member that received the request.
    pub(super) from: MemberId,
    pub(super) call: u64,
    pub(super) rpc: Option<Arc<dyn Forward>>,
}

type Answer = Result<Response, RequestError>;

impl Forward for Forwarder {
    fn forward(&self, leader: MemberId, request: Request) -> Forwarded<'_> {
        if let Some(rpc) = &self.rpc {
            return Box::pin(async move {
                let sent = self.shared.update(|world| world.forwarding_begins(self.call, leader));
                let answer = rpc.forward(leader, request.clone()).await;
                self.shared.update(|world| {
                    let member = self.from;
                    let request = &request;
                    let answer = &answer;
                    let returned = Kind::ForwardReturned { member, leader, sent };
                    world.check(Some(member), returned);
                    world.emit(Some(member), Kind::BroughtBack { request, answer });
                });
                answer
            });
        }
        let (reply, answer) = oneshot::channel();
        spawn(self.clone().carry(leader, request, reply));
        let timeout = self.shared.world().config(self.from).request_timeout;
        Box::pin(async move {
            tokio::select! {
                biased;
                answer = answer => answer.unwrap_or(Err(RequestError::Unknown)),
                () = self.shared.time.sleep(timeout) => Err(RequestError::Unknown),
            }
        })
    }
}

impl Forwarder {
    /// Forwards a request and its response. There is no response if the leader is not serving.
    async fn carry(self, leader: MemberId, request: Request, mut reply: oneshot::Sender<Answer>) {
        let restored_at = self.shared.world().restored_at();
        self.travel(self.from, leader).await;
        // Like the log's messages, the request does not reach a cluster that was restored meanwhile.
        if self.shared.world().restored_at() != restored_at {
            return;
        }
        let Some(service) = lock(&self.services).get(&leader).cloned() else { return };
        self.shared.update(|world| world.forwarded(self.call, leader, &request));
        let given_up = async {
            reply.closed().await;
            self.travel(self.from, leader).await;
        };
        let answer = tokio::select! {
            biased;
            answer = service.request(request.clone()) => Some(answer),
            () = given_up => None,
        };
        let call = self.call;
        let given_up = answer.is_none();
        self.shared.emit(leader, Kind::ForwardingEnded { call, request: &request, given_up });
        let Some(answer) = answer else { return };
        self.travel(leader, self.from).await;
        let answer = answer.map_err(RequestError::from);
        if !reply.is_closed() {
            self.shared.emit(self.from, Kind::BroughtBack { request: &request, answer: &answer });
            let _ = reply.send(answer);
        }
    }

    async fn travel(&self, from: MemberId, to: MemberId) {
        loop {
            let latency = self.shared.world().link_latency(from, to);
            self.shared.time.sleep(latency.unwrap_or(POLL_INTERVAL)).await;
            if latency.is_some() {
                return;
            }
        }
    }
}
