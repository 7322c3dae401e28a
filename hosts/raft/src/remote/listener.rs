//! The port on which a member serves clients.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use lessor::Request;
use lessor::RequestError::Stopped;
use lessor::driver::{Handle, Rejection, RejectionKind, WeakHandle};
use tokio::sync::Semaphore;
use tracing::warn;

use super::server::{ClientServer, Engine, Outcome};
use crate::transport::platform::{Listener, Platform, TokioPlatform};
use crate::transport::port::PortGuard;
use crate::{Config, Group, OpenError, Security};

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Where and how a member serves the clients that [`connect`](crate::connect); see [`Config::clients`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientListener {
    /// The address to listen on, such as `10.0.0.7:7401`. It must differ from the peer port.
    pub address: String,
    /// The member's certificate for clients, and the authorities that sign theirs. These must not be the
    /// [group's](Config::security). Default: no TLS, which is allowed only on loopback.
    pub security: Security,
    /// Allows an address beyond loopback without TLS: any host that reaches it can revoke every lease. Default false.
    pub allow_insecure: bool,
    /// The maximum number of client connections; further clients are refused. Keep it below the process's limit of open
    /// files. Default 512.
    pub max_connections: usize,
    /// Whether clients may send [host commands](Handle::host). Your tables must then survive any payload. Default false.
    pub allow_host_commands: bool,
}

impl ClientListener {
    /// Creates the settings for this address, with everything else at its default.
    #[must_use]
    pub fn new(address: impl Into<String>) -> Self {
        Self {
            address: address.into(),
            security: Security::default(),
            allow_insecure: false,
            max_connections: 512,
            allow_host_commands: false,
        }
    }

    /// Checks these settings against the security of the peer port.
    #[doc(hidden)]
    pub fn check(&self, of_members: &Security) -> Result<(), OpenError> {
        match (&self.security, of_members) {
            (own, _) if own.is_open_at(&self.address) && !self.allow_insecure => {
                Err(OpenError::InsecureListener(self.address.clone()))
            }
            #[cfg(feature = "tls")]
            (Security::Tls(own), Security::Tls(other)) if own.shares_authority_with(other) => {
                Err(OpenError::SharedAuthority)
            }
            _ => Ok(()),
        }
    }
}

/// A bound port.
pub struct ClientPort {
    incoming: Listener,
    /// The server for the port's connections.
    pub server: Arc<ClientServer>,
}

impl ClientPort {
    /// Binds the port. Each connection takes one permit of `connections`.
    pub async fn bind(
        listener: &ClientListener,
        config: &Config,
        connections: Arc<Semaphore>,
    ) -> Result<Self, OpenError> {
        Self::bind_on(Arc::new(TokioPlatform::current()), listener, config, connections).await
    }

    /// As [`bind`](Self::bind), on any machine.
    pub async fn bind_on(
        platform: Arc<dyn Platform>,
        listener: &ClientListener,
        config: &Config,
        connections: Arc<Semaphore>,
    ) -> Result<Self, OpenError> {
        listener.check(&config.security)?;
        let address = listener.address.clone();
        let incoming = platform.listen(&listener.address).await;
        let incoming = incoming.map_err(|error| OpenError::Listen { address, error })?;
        let security = listener.security.clone();
        Ok(Self {
            incoming,
            server: ClientServer::new(
                config.member,
                &config.group,
                security,
                connections,
                platform,
            ),
        })
    }

    /// Returns the port with a guard that closes it when dropped.
    pub(crate) fn guarded(self) -> (Self, PortGuard) {
        let (incoming, guard) = PortGuard::wrap(self.incoming);
        (Self { incoming, ..self }, guard)
    }

    /// Accepts connections.
    pub async fn serve(mut self, engine: Arc<dyn Engine>) -> Infallible {
        loop {
            match self.incoming.next().await.expect("a listener never ends") {
                Ok(stream) => self.server.accept(stream, engine.clone()),
                Err(error) => {
                    warn!(%error, "cannot accept a client");
                    self.server.platform().sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Serves a member's handle until the member ends.
    pub(crate) async fn serve_member(
        self,
        handle: WeakHandle,
        group: Group,
        allow_host_commands: bool,
    ) {
        let server = self.server.clone();
        tokio::select! {
            biased;
            () = server.follow(&group) => {}
            never = self.serve(Arc::new(Embedded { handle, allow_host_commands })) => match never {},
        }
    }
}

struct Embedded {
    handle: WeakHandle,
    allow_host_commands: bool,
}

impl Engine for Embedded {
    fn handle(&self) -> Option<Handle> {
        self.handle.upgrade()
    }

    fn request(&self, request: Request) -> BoxFuture<'_, Result<Outcome, Rejection>> {
        Box::pin(async move {
            if matches!(request, Request::Host(_)) && !self.allow_host_commands {
                let why =
                    "clients may send no host commands; see `ClientListener::allow_host_commands`";
                return Err(Rejection::new(RejectionKind::Forbidden, why));
            }
            let Some(handle) = self.handle() else { return Ok(Err(Stopped)) };
            Ok(handle.request(request).await.map_err(Into::into))
        })
    }
}
