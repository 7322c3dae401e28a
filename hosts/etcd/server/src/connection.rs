//! Serves HTTP/1.1 and HTTP/2 on one byte stream.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;
use tracing::warn;

use crate::config::Config;
use crate::rpc;
use crate::service::Service;

/// The timeout for reading HTTP/1.1 request headers. It also closes an idle HTTP/1.1 connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(600);
/// The HTTP/2 connection window. h2 closes a connection that has more unread small frames than 1/512 of it, and a
/// client sends one such frame for each lease.
const CONNECTION_WINDOW: u32 = 64 << 20;

pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Intercepts each request of a simulated connection. It also receives the server's own handler. Not a stable API.
pub type Interceptor =
    Arc<dyn Fn(Request<Body>, Handler) -> BoxFuture<'static, Response<Body>> + Send + Sync>;
/// Serves a request. Not a stable API.
pub type Handler = Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

pub(crate) async fn serve(
    stream: Box<dyn Stream>,
    peer: &str,
    service: Arc<Service>,
    serves_rpcs: bool,
    interceptor: Option<Interceptor>,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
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
    let respond = service_fn(|request: Request<Incoming>| {
        let service = service.clone();
        let budget = budget.clone();
        let interceptor = interceptor.clone();
        let request = request
            .map(|body| Body::new(body.map_err(|error| Status::cancelled(error.to_string()))));
        async move {
            let charged = budget.clone();
            let response = if let Some(intercept) = interceptor {
                let route = move |request| {
                    rpc::route(service.clone(), charged.clone(), request, serves_rpcs).boxed()
                };
                intercept(request, Arc::new(route)).await
            } else {
                rpc::route(service, charged, request, serves_rpcs).await
            };
            Ok::<_, Infallible>(response.map(|body| budget.track(body)))
        }
    });
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), respond));
    tokio::select! {
        biased;
        result = coalesce(|cx| connection.as_mut().poll(cx)) => return result,
        _ = service.shutdown.acquire() => connection.as_mut().graceful_shutdown(),
        bytes = budget.stalled() => {
            warn!(peer, bytes, "closing a connection that does not read its responses");
            metrics::counter!("lessor_server_connections_stalled_total").increment(1);
            return Ok(());
        }
    }
    connection.await
}

/// Polls a connection only after the other ready tasks have run. Otherwise tokio would poll it right after the first
/// call that wakes it, and each response would need a write of its own.
fn coalesce<T>(mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>) -> impl Future<Output = T> {
    let mut has_yielded = true;
    poll_fn(move |cx| {
        has_yielded = !has_yielded;
        if has_yielded {
            return poll(cx);
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}
