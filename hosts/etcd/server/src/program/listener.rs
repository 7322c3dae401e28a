//! Accepts TCP connections, with or without TLS.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lessor_raft::internal::explain_handshake;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use super::logging::Backoff;
use super::tls::ClientTls;
use crate::config::Config;
use crate::connection::{self, Stream};
use crate::limits::{MAX_METRICS_CONNECTIONS, RESERVED_FILES};
use crate::service::Service;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Listeners {
    all: Vec<Listener>,
    clients: Arc<Semaphore>,
}

struct Listener {
    socket: TcpListener,
    tls: Option<Arc<ClientTls>>,
    serves_rpcs: bool,
    connections: Arc<Semaphore>,
}

impl Listeners {
    pub(crate) async fn bind(
        config: &Config,
        tls: Option<&Arc<ClientTls>>,
    ) -> Result<Self, String> {
        let clients = Arc::new(Semaphore::new(connection_limit(config.max_connections)));
        let monitors = Arc::new(Semaphore::new(MAX_METRICS_CONNECTIONS));
        let mut listeners = Vec::new();
        for (urls, serves_rpcs, connections) in
            [(&config.client_urls, true, clients.clone()), (&config.metrics_urls, false, monitors)]
        {
            for url in urls {
                let socket = TcpListener::bind(&url.address).await;
                let socket = socket.map_err(|error| {
                    format!("cannot listen on {url}: {error}; choose another URL")
                })?;
                info!(%url, "listening for {}", if serves_rpcs { "clients" } else { "monitoring" });
                let tls = tls.filter(|_| url.is_tls).cloned();
                listeners.push(Listener {
                    socket,
                    tls,
                    serves_rpcs,
                    connections: connections.clone(),
                });
            }
        }
        Ok(Self { all: listeners, clients })
    }

    /// Returns the semaphore that has a permit for each client connection, in any protocol.
    pub(crate) fn client_permits(&self) -> Arc<Semaphore> {
        self.clients.clone()
    }

    /// Dropping the future closes the listeners, but not their connections.
    pub(crate) async fn serve(self, service: &Arc<Service>) -> Infallible {
        join_all(self.all.iter().map(|listener| listener.serve(service))).await;
        std::future::pending().await
    }
}

/// Raises the limit on open files, and returns how many connections it allows. Clients must not take the file
/// descriptors that replication needs.
fn connection_limit(wanted: u32) -> usize {
    let files =
        rlimit::increase_nofile_limit(u64::from(wanted) + RESERVED_FILES).unwrap_or(u64::MAX);
    let limit =
        u32::try_from(files.saturating_sub(RESERVED_FILES)).unwrap_or(wanted).max(16).min(wanted);
    if limit < wanted {
        warn!("the limit of {files} open files allows only {limit} connections; raise `ulimit -n`");
    }
    limit as usize
}

impl Listener {
    async fn serve(&self, service: &Arc<Service>) {
        loop {
            let stream = match self.socket.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    warn!(%error, "cannot accept a connection");
                    sleep(Duration::from_millis(100)).await;
                    continue;
                }
            };
            let Ok(permit) = self.connections.clone().try_acquire_owned() else {
                let why = "a listener refuses connections; close some, or raise --max-connections";
                service.admission.refusals.note("lessor_server_connections_refused_total", why);
                continue;
            };
            let tls = self.tls.clone();
            let service = service.clone();
            let serves_rpcs = self.serves_rpcs;
            tokio::spawn(async move {
                if let Err(error) = serve_connection(stream, tls, service, serves_rpcs).await {
                    debug!(%error, "a connection failed");
                }
                drop(permit);
            });
        }
    }
}

fn warn_of_handshake(peer: SocketAddr, error: &std::io::Error) {
    static FAILURES: Backoff = Backoff::new();
    if let Some(failures) = FAILURES.count() {
        warn!(%peer, %error, failures, "a client's TLS handshake failed");
    }
}

async fn serve_connection(
    stream: TcpStream,
    tls: Option<Arc<ClientTls>>,
    service: Arc<Service>,
    serves_rpcs: bool,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    stream.set_nodelay(true)?;
    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL))?;
    // hyper's timeout starts only once it knows the protocol.
    timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut [0])).await??;
    let peer = stream.peer_addr()?;
    let stream: Box<dyn Stream> = match tls {
        Some(tls) => {
            let accepted = timeout(HANDSHAKE_TIMEOUT, tls.acceptor().accept(stream)).await?;
            Box::new(
                accepted
                    .map_err(explain_handshake)
                    .inspect_err(|error| warn_of_handshake(peer, error))?,
            )
        }
        None => Box::new(stream),
    };
    connection::serve(stream, &peer.to_string(), service, serves_rpcs, None).await
}
