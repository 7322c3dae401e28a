//! A member's side of its clients: admits them, and tells them who leads.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lessor::driver::{Handle, Rejection, RejectionKind};
use lessor::{MemberId, Request, RequestError, Response};
use tokio::sync::{Notify, Semaphore};
use tracing::debug;

use super::connection;
use super::protocol::{self, View};
use crate::limits::MAX_HANDSHAKE_BYTES;
use crate::transport::frame::Connection;
use crate::transport::handshake::{Endpoint, HANDSHAKE_TIMEOUT};
use crate::transport::platform::{Platform, Stream, Task, timeout};
use crate::{Group, Security, Status, knobs, lock};

/// The status is also polled at this interval, because a new term under the same leader is not a role change.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Executes the calls of clients.
pub trait Engine: Send + Sync {
    /// Returns the handle for watches, or `None` if the member has ended.
    fn handle(&self) -> Option<Handle>;

    /// Executes a request, or says why a client may not make it.
    fn request(&self, request: Request) -> BoxFuture<'_, Result<Outcome, Rejection>>;
}

/// An engine's response to a request.
pub type Outcome = Result<Response, RequestError>;

/// Serves clients on any byte streams.
pub struct ClientServer {
    member: MemberId,
    group: String,
    endpoint: Endpoint,
    /// One permit for each connection.
    connections: Arc<Semaphore>,
    view: Mutex<View>,
    view_changed: Notify,
    handshakes: Mutex<VecDeque<Task>>,
    has_client: Notify,
    /// A semaphore without permits. Closing it ends all connections.
    open: Semaphore,
}

impl ClientServer {
    /// Creates a server. Each connection takes one permit of `connections`.
    pub fn new(
        member: MemberId,
        group: &str,
        security: Security,
        connections: Arc<Semaphore>,
        platform: Arc<dyn Platform>,
    ) -> Arc<Self> {
        let (view, view_changed, handshakes, has_client) = Default::default();
        let group = group.to_owned();
        let endpoint = Endpoint::new(platform, security);
        Arc::new(Self {
            member,
            group,
            endpoint,
            connections,
            view,
            view_changed,
            handshakes,
            has_client,
            open: Semaphore::new(0),
        })
    }

    /// Serves a new connection in the background.
    pub fn accept(self: &Arc<Self>, stream: Stream, engine: Arc<dyn Engine>) {
        let server = self.clone();
        let handshake = Task::spawn(self.platform(), async move {
            let admit = server.clone().admit(stream, engine);
            if let Err(error) = timeout(server.platform(), HANDSHAKE_TIMEOUT, admit).await.flatten()
            {
                debug!(%error, "refused a client");
            }
        });
        let mut handshakes = lock(&self.handshakes);
        handshakes.retain(|task| !task.is_finished());
        handshakes.push_front(handshake);
        handshakes.truncate(knobs::CLIENT_HANDSHAKES.get());
    }

    /// Passes a change of the leader on to the clients.
    pub fn set_status(&self, status: &Status) {
        let view = View { term: status.term, leader: status.leader };
        if std::mem::replace(&mut *lock(&self.view), view) != view {
            self.view_changed.notify_waiters();
        }
    }

    /// Keeps the status current. When the member has ended, it closes all connections and returns.
    pub async fn follow(&self, group: &Group) {
        let poll_loop = async {
            self.has_client.notified().await;
            while let (changed, Ok(status)) = (group.role_changed(), group.status().await) {
                self.set_status(&status);
                let _ = timeout(self.platform(), STATUS_INTERVAL, changed).await;
            }
        };
        tokio::select! {
            biased;
            () = group.stopped() => {}
            () = poll_loop => {}
        }
        self.open.close();
    }

    pub(super) fn platform(&self) -> &dyn Platform {
        &*self.endpoint.platform
    }

    /// Returns the view once it differs from `known`.
    pub(super) async fn next_view(&self, known: View) -> View {
        loop {
            let changed = self.view_changed.notified();
            let view = *lock(&self.view);
            if view != known {
                return view;
            }
            changed.await;
        }
    }

    async fn admit(self: Arc<Self>, stream: Stream, engine: Arc<dyn Engine>) -> io::Result<()> {
        self.has_client.notify_one();
        let (mut connection, _): (Connection, _) = self.endpoint.secure_incoming(stream).await?;
        let hello = connection.reader.read(MAX_HANDSHAKE_BYTES).await?;
        let checked = protocol::check_hello(&hello, &self.group)
            .map_err(|why| Rejection::new(RejectionKind::Incompatible, why));
        let admitted = checked.and_then(|()| {
            let full = "this member has its most connections; close some, or raise its limit";
            let permit = self.connections.clone().try_acquire_owned();
            permit.map_err(|_| Rejection::new(RejectionKind::Limit, full))
        });
        let view = *lock(&self.view);
        let verdict = admitted.as_ref().map(|_| (self.member, view)).map_err(Clone::clone);
        connection.writer.send(&protocol::welcome(&verdict)).await?;
        let permit = admitted.map_err(io::Error::other)?;
        let server = self.clone();
        self.platform().spawn_detached(Box::pin(async move {
            tokio::select! {
                biased;
                _ = server.open.acquire() => {}
                error = connection::serve(connection, &server, &*engine, view) => {
                    debug!(%error, "a client's connection has ended");
                }
            }
            drop(permit);
        }));
        Ok(())
    }
}
