//! Accepts connections, and serves HTTP/1.1 and HTTP/2 on each.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use lessor_raft::pem::explain_handshake;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tracing::{debug, info, warn};

use crate::config::Config;
use crate::logging::Backoff;
use crate::rpc;
use crate::service::Service;
use crate::tls::ClientTls;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Also closes an idle HTTP/1.1 connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(600);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// h2 closes a connection that has more unread small frames than a 512th of this. A client sends one for each lease.
const CONNECTION_WINDOW: u32 = 64 << 20;
/// File descriptors for the store, the peers and the metrics listeners.
const RESERVED_FILES: u64 = 256;
const MAX_METRICS_CONNECTIONS: usize = 64;

pub(crate) struct Listeners(Vec<Listener>);

struct Listener {
    socket: TcpListener,
    tls: Option<Arc<ClientTls>>,
    serves_rpcs: bool,
    connections: Arc<Semaphore>,
}

impl Listeners {
    pub(crate) async fn bind(config: &Config) -> Result<Self, String> {
        let clients = Arc::new(Semaphore::new(connection_limit(config.max_connections)));
        let monitors = Arc::new(Semaphore::new(MAX_METRICS_CONNECTIONS));
        let mut listeners = Vec::new();
        for (urls, serves_rpcs, connections) in
            [(&config.client_urls, true, clients), (&config.metrics_urls, false, monitors)]
        {
            for url in urls {
                let socket = TcpListener::bind(&url.address).await;
                let socket = socket.map_err(|error| {
                    format!("cannot listen on {url}: {error}; choose another URL")
                })?;
                info!(%url, "listening for {}", if serves_rpcs { "clients" } else { "monitoring" });
                let tls = config.tls.clone().filter(|_| url.is_tls);
                listeners.push(Listener {
                    socket,
                    tls,
                    serves_rpcs,
                    connections: connections.clone(),
                });
            }
        }
        Ok(Self(listeners))
    }

    /// Dropping the future closes the listeners, but not their connections.
    pub(crate) async fn serve(self, service: &Arc<Service>) -> Infallible {
        join_all(self.0.iter().map(|listener| listener.serve(service))).await;
        std::future::pending().await
    }
}

/// Clients must not take the file descriptors that replication needs.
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
                metrics::counter!("lessor_server_connections_refused_total").increment(1);
                continue;
            };
            let (tls, service, serves_rpcs) = (self.tls.clone(), service.clone(), self.serves_rpcs);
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

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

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
    let mut http = Builder::new(TokioExecutor::new());
    http.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    let Config { streams_per_connection: streams, pings, .. } = service.config;
    // A client may cancel many calls at once.
    http.http2()
        .timer(TokioTimer::new())
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(streams)
        .max_pending_accept_reset_streams(streams as usize)
        .keep_alive_interval(pings.map(|(interval, _)| interval))
        .keep_alive_timeout(pings.unwrap_or_default().1);
    let budget = service.admission.connection();
    let respond = service_fn(|request| {
        let (service, budget) = (service.clone(), budget.clone());
        async move {
            let response = rpc::route(service, budget.clone(), request, serves_rpcs).await;
            Ok::<_, Infallible>(response.map(|body| budget.track(body)))
        }
    });
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), respond));
    tokio::select! {
        biased;
        result = connection.as_mut() => return result,
        _ = service.shutdown.acquire() => connection.as_mut().graceful_shutdown(),
        bytes = budget.stalled() => {
            warn!(%peer, bytes, "closing a connection that does not read its responses");
            metrics::counter!("lessor_server_connections_stalled_total").increment(1);
            return Ok(());
        }
    }
    connection.await
}
