//! Routes HTTP requests. gRPC and JSON share one table of methods, which take and return encoded protobuf messages.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use lessor_etcd::Error;
use serde_json::json;
use tonic::body::Body;
use tonic::{Code, Status};

pub(crate) use self::statistics::register_metrics;
use crate::budget::Budget;
use crate::prometheus;
use crate::service::{ETCD_VERSION, Service};

mod call;
mod cluster;
mod grpc;
mod json;
mod maintenance;
mod methods;
mod statistics;

type Requests = BoxStream<'static, Result<Bytes, Status>>;
type Responses = BoxStream<'static, Result<Vec<u8>, Status>>;

pub(crate) async fn route(
    service: Arc<Service>,
    budget: Arc<Budget>,
    request: Request<Incoming>,
    serves_rpcs: bool,
) -> Response<Body> {
    let content_type = request.headers().get(CONTENT_TYPE);
    match request.uri().path() {
        "/version" => {
            let versions = json!({ "etcdserver": ETCD_VERSION, "etcdcluster": "3.5.0", "lessor": env!("CARGO_PKG_VERSION") });
            json::respond(StatusCode::OK, &versions)
        }
        "/livez" => response(StatusCode::OK, "text/plain", Body::new(Full::<Bytes>::from("ok\n"))),
        "/health" | "/readyz" => {
            match health(&service, request.uri().query().unwrap_or_default()).await {
                Ok(()) => json::respond(StatusCode::OK, &json!({ "health": "true", "reason": "" })),
                Err(error) => json::respond(
                    StatusCode::SERVICE_UNAVAILABLE,
                    &json!({ "health": "false", "reason": error.to_string() }),
                ),
            }
        }
        "/metrics" => {
            let body = Body::new(Full::<Bytes>::from(prometheus::render(&service).await));
            response(StatusCode::OK, "text/plain; version=0.0.4", body)
        }
        _ if !serves_rpcs => {
            json::failure(&Status::not_found("this listener has /health, /metrics and /version"))
        }
        _ if content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc")) => {
            grpc::serve(service, budget, request).await.unwrap_or_else(Status::into_http)
        }
        _ if !service.config.serves_json => {
            json::failure(&Status::not_found("the JSON gateway is off; see --enable-grpc-gateway"))
        }
        _ => json::serve(service, budget, request)
            .await
            .unwrap_or_else(|status| json::failure(&status)),
    }
}

/// A liveness probe asks only whether this member can read its own copy, or is defragmenting it.
async fn health(service: &Service, query: &str) -> Result<(), Error> {
    let is_local = |pair| ["serializable=true", "exclude=linearizable_read"].contains(&pair);
    if !query.split('&').any(is_local) {
        return service.health();
    }
    if service.health() == Err(Error::Stopped) {
        return Ok(());
    }
    service.engine().node.usage().await.map(drop)
}

pub(crate) fn status(error: Error) -> Status {
    Status::new(Code::from_i32(error.code()), error.to_string())
}

/// `path` is that of gRPC or of JSON.
fn unimplemented(path: &str) -> Status {
    let alternatives = [
        ("auth", "there are no users or roles; restrict access with --trusted-ca-file"),
        ("promote", "a new member becomes a voter by itself when it has caught up"),
        ("update", "restart the member with its new --initial-advertise-peer-urls"),
        ("hash", "use HashKV (`etcdctl endpoint hashkv`)"),
        ("downgrade", "restore a backup from before the upgrade"),
        ("rangestream", "use Range with a limit"),
    ];
    let name = path.to_lowercase();
    let alternative = alternatives.iter().find(|(word, _)| name.contains(word));
    let alternative = alternative.map_or("docs/ETCD.md lists the methods", |(_, it)| it);
    Status::unimplemented(format!("lessor-server does not implement {path}; {alternative}"))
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
