//! Forwards a follower's requests to the leader.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use lessor::driver::{Forward, Forwarded};
use lessor::{MemberId, Request, RequestError};

use super::client::{Client, RpcError};
use super::{Call, Reply};
use crate::lock;
use crate::transport::dialer::Dialer;
use crate::transport::platform::timeout;

/// The connections to the current leader.
pub(crate) struct Route {
    dialer: Arc<Dialer>,
    current: Mutex<Connections>,
}

#[derive(Default)]
struct Connections {
    leader: Option<MemberId>,
    /// Renews have their own connection, so that they do not wait behind large requests or responses.
    renews: Option<Client>,
    others: Option<Client>,
}

impl Route {
    pub(in crate::transport) fn new(dialer: Arc<Dialer>) -> Self {
        Self { dialer, current: Mutex::default() }
    }

    /// Sets the leader, and fails the calls that wait for an earlier leader. Their outcome is unknown, so only their
    /// callers may retry.
    pub(crate) fn set_leader(&self, leader: Option<MemberId>) {
        let mut current = lock(&self.current);
        if current.leader != leader {
            *current = Connections { leader, ..Connections::default() };
        }
    }

    fn call(
        &self,
        leader: MemberId,
        request: Request,
    ) -> Result<impl Future<Output = Result<Reply, RpcError>> + use<>, RequestError> {
        let mut current = lock(&self.current);
        if current.leader != Some(leader) {
            return Err(RequestError::NotPrimary { leader: current.leader });
        }
        let client = if let Request::Renew { .. } = request {
            &mut current.renews
        } else {
            &mut current.others
        };
        client.take_if(|client| client.is_closed());
        let client = client.get_or_insert_with(|| {
            let dialer = self.dialer.clone();
            Client::new(&*self.dialer.endpoint.platform, async move {
                dialer.connect(leader, true).await
            })
        });
        Ok(client.call(Call::Request(request)))
    }
}

#[derive(Clone)]
pub(crate) struct Forwarder {
    /// The reference is weak, so that a handle keeps no connection open after its member has ended.
    pub(crate) route: Weak<Route>,
    pub(crate) request_timeout: Duration,
}

impl Forward for Forwarder {
    fn forward(&self, leader: MemberId, request: Request) -> Forwarded<'_> {
        Box::pin(async move {
            let unreachable = RequestError::NotPrimary { leader: Some(leader) };
            let route = self.route.upgrade().ok_or(unreachable)?;
            let call = route.call(leader, request)?;
            match timeout(&*route.dialer.endpoint.platform, self.request_timeout, call).await {
                Ok(Ok(Reply::Response(response))) => response,
                Ok(Err(RpcError::NotSent(_))) => Err(unreachable),
                Ok(Ok(_) | Err(RpcError::NoReply)) | Err(_) => Err(RequestError::Unknown),
            }
        })
    }
}
