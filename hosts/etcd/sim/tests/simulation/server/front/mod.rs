//! An HTTP connection to one process of a member.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tonic::body::Body;
use tonic::{Code, Status};

pub(crate) use self::call::{Method, Replies, frame, grpc_request, preload};
pub(crate) use self::status::{error_of, http_status, is_shed};
use crate::server::client::Client;
use crate::server::program::{CLIENT_PORT, METRICS_PORT, Server};

mod call;
mod notes;
mod reader;
mod status;

const PING: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct Front {
    client: Client,
    /// The index of the server's process in the model.
    process: usize,
    pub(crate) server: Server,
    sender: http2::SendRequest<Body>,
    pub(crate) requires_leader: bool,
    pub(crate) has_deadlines: bool,
}

/// How a request travels.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Route {
    Http2,
    /// HTTP/1, on a new connection to this port.
    Http1(u16),
}

impl Front {
    /// `window` is how many bytes of a response the server may send before they are read.
    pub(crate) async fn connect(client: &Client, process: usize, window: u32) -> Option<Self> {
        let server = client.model(|model| model.process(process).server.clone())?;
        let stream = client.connect(process, CLIENT_PORT).await?;
        let mut http = http2::Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new()).keep_alive_interval(PING).keep_alive_timeout(PING);
        http.initial_stream_window_size(window);
        let (sender, connection) = http.handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        let client = client.clone();
        Some(Self { client, process, server, sender, requires_leader: false, has_deadlines: false })
    }

    /// Sends a request, and yields `None` if the connection fails. Over HTTP/2 the request is sent even if the future
    /// is not polled.
    pub(crate) fn send(
        &self,
        request: Request<Body>,
        route: Route,
    ) -> LocalBoxFuture<'static, Option<Response<Incoming>>> {
        let client = self.client.clone();
        let process = self.process;
        client.model(|model| model.process_mut(process).traffic.requests += 1);
        let Route::Http1(port) = route else {
            return self.sender.clone().send_request(request).map(Result::ok).boxed_local();
        };
        Box::pin(async move {
            let stream = client.connect(process, port).await?;
            let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.ok()?;
            tokio::spawn(connection);
            // HTTP/1 has no pings with which to notice a silent connection.
            tokio::time::timeout(2 * PING, sender.send_request(request)).await.ok()?.ok()
        })
    }

    /// Sends a request, and returns the whole response.
    pub(crate) async fn fetch(
        &self,
        request: Request<Body>,
        route: Route,
    ) -> Option<(StatusCode, Bytes)> {
        let (head, body) = self.send(request, route).await?.into_parts();
        let body = tokio::time::timeout(2 * PING, body.collect()).await.ok()?.ok()?;
        Some((head.status, body.to_bytes()))
    }

    /// Sends a GET to any port that has the monitoring endpoints.
    pub(crate) async fn get(&self, path: &str) -> Option<(StatusCode, String)> {
        let routes = [Route::Http2, Route::Http1(CLIENT_PORT), Route::Http1(METRICS_PORT)];
        let request = Request::get(format!("http://member{path}")).body(Body::empty()).unwrap();
        let (status, body) = self.fetch(request, self.client.pick(&routes)).await?;
        Some((status, String::from_utf8(body.into()).unwrap()))
    }

    /// The status with which a gRPC call ends.
    pub(crate) async fn status_of(&self, path: &str, bytes: Vec<u8>) -> Option<Status> {
        let request = grpc_request(path, futures_util::stream::iter([bytes]));
        let (head, body) = self.send(request, Route::Http2).await?.into_parts();
        let status = match Status::from_header_map(&head.headers) {
            Some(status) => status,
            None => Status::from_header_map(body.collect().await.ok()?.trailers()?)?,
        };
        if status.code() != Code::Ok {
            self.count(path, status.code());
        }
        Some(status)
    }

    /// Records the outcome of a call, which the server's metrics must have counted.
    fn count(&self, path: &str, code: Code) {
        self.client.model(|model| {
            let outcomes = &mut model.process_mut(self.process).traffic.outcomes;
            *outcomes.entry((path.to_owned(), code as i32)).or_default() += 1;
        });
    }
}

pub(crate) fn body(chunks: impl Stream<Item = Vec<u8>> + Send + 'static) -> Body {
    Body::new(StreamBody::new(chunks.map(|it| Ok::<_, Infallible>(Frame::data(Bytes::from(it))))))
}
