//! Routes HTTP requests. gRPC and JSON share one table of methods, which take and return encoded protobuf messages.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::ready;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use hyper::body::Incoming;
use lessor::driver::{Runtime as _, TokioRuntime};
use lessor_etcd::{Error, Node};
use serde_json::json;
use tonic::body::Body;
use tonic::{Code, Status};

use self::methods::Method;
use crate::admission::{Class, Permit};
use crate::service::{ETCD_VERSION, Service};

mod grpc;
mod json;
mod methods;

type Requests = BoxStream<'static, Result<Bytes, Status>>;
type Responses = BoxStream<'static, Result<Vec<u8>, Status>>;

/// Above the limit for writes, as in etcd, so that a slightly larger one gets the error that clients know.
const MAX_MESSAGE_BYTES: usize = Node::MAX_REQUEST_BYTES + (512 << 10);
/// For each message of a request stream, which the limit on bytes in flight does not count.
const MAX_STREAMED_BYTES: usize = 64 << 10;
/// For the message of a call that has only one.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn route(
    service: Arc<Service>,
    request: Request<Incoming>,
    serves_rpcs: bool,
) -> Response<Body> {
    match request.uri().path() {
        "/version" => {
            let versions = json!({ "etcdserver": ETCD_VERSION, "etcdcluster": "3.5.0", "lessor": env!("CARGO_PKG_VERSION") });
            json::respond(StatusCode::OK, &versions)
        }
        "/livez" => response(StatusCode::OK, "text/plain", Body::new(Full::<Bytes>::from("ok\n"))),
        "/health" | "/readyz" => match service.health() {
            Ok(()) => json::respond(StatusCode::OK, &json!({ "health": "true", "reason": "" })),
            Err(error) => json::respond(
                StatusCode::SERVICE_UNAVAILABLE,
                &json!({ "health": "false", "reason": error.to_string() }),
            ),
        },
        "/metrics" => {
            let body = Body::new(Full::<Bytes>::from(service.report_metrics().await));
            response(StatusCode::OK, "text/plain; version=0.0.4", body)
        }
        _ if !serves_rpcs => {
            json::failure(&Status::not_found("this listener has /health, /metrics and /version"))
        }
        _ => {
            let content_type = request.headers().get(CONTENT_TYPE);
            let response =
                if content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc")) {
                    grpc::serve(service.clone(), request).await.unwrap_or_else(Status::into_http)
                } else {
                    json::serve(service.clone(), request)
                        .await
                        .unwrap_or_else(|status| json::failure(&status))
                };
            response.map(|body| {
                Body::new(
                    body.map_frame(move |frame| {
                        frame.map_data(|data| service.admission.track(data))
                    }),
                )
            })
        }
    }
}

/// An admitted call.
#[derive(Clone)]
struct Call {
    service: Arc<Service>,
    method: &'static Method,
    requires_leader: bool,
    permit: Arc<Permit>,
}

impl Call {
    fn admit(
        service: Arc<Service>,
        method: &'static Method,
        request: Request<Incoming>,
    ) -> Result<(Self, Request<Body>), Status> {
        let requires_leader = ["hasleader", "grpc-metadata-hasleader"]
            .iter()
            .any(|name| request.headers().get(*name).is_some_and(|value| value == "true"));
        if requires_leader && service.status().leader.is_none() {
            return Err(status(Error::NoLeader));
        }
        let permit = Arc::new(service.admission.admit(method.class).map_err(status)?);
        let charged = (!method.has_request_stream).then(|| permit.clone());
        let request = request.map(|body| {
            Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
                let frame = frame.map_err(|error| Status::cancelled(error.to_string()))?;
                if let (Some(permit), Some(data)) = (&charged, frame.data_ref()) {
                    permit.charge(data.len()).map_err(status)?;
                }
                Ok::<_, Status>(frame)
            })))
        });
        Ok((Self { service, method, requires_leader, permit }, request))
    }

    /// The responses hold the permit until the connection has taken the last.
    async fn run(self, requests: Requests) -> Result<Responses, Status> {
        let Self { service, method, requires_leader, permit } = self;
        let (call, member) = ((method.call)(service.clone(), requests), service.clone());
        let responses = if matches!(method.class, Class::Waiting | Class::KeepAlive) {
            let needs_replica = method.class == Class::Waiting;
            let mut unfit =
                async move { status(member.unfit(requires_leader, needs_replica).await) }.boxed();
            tokio::select! {
                biased;
                responses = call => until(responses?, unfit),
                status = &mut unfit => return Err(status),
            }
        } else {
            call.await?
        };
        let responses = responses.map(move |response| {
            let (_permit, response) = (&permit, response?);
            // `Unavailable`, because a write has been applied by now.
            let refusal =
                || Status::unavailable("too many large responses wait for their clients; retry");
            service.admission.has_room_for(&response).then_some(response).ok_or_else(refusal)
        });
        Ok(responses.boxed())
    }
}

/// Ends the responses with an error, if that comes before their own end.
fn until(responses: Responses, failed: impl Future<Output = Status> + Send + 'static) -> Responses {
    let responses = responses.map(Some).chain(stream::iter([None]));
    stream::select(responses, failed.map(|status| Some(Err(status))).into_stream())
        .scan((), |(), response| ready(response))
        .boxed()
}

fn status(error: Error) -> Status {
    Status::new(Code::from_i32(error.code()), error.to_string())
}

fn unimplemented(what: &str) -> Status {
    Status::unimplemented(format!("lessor-server does not implement {what}; see docs/ETCD.md"))
}

fn too_large(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({limit} bytes); send less at a time"
    ))
}

fn response(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    TokioRuntime::new().run_blocking(work).await
}
