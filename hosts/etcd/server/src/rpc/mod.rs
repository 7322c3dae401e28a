//! Routes HTTP requests. gRPC and JSON share one table of methods, which take and return encoded protobuf messages.

use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use lessor_etcd::Error;
use serde_json::json;
use tonic::Status;
use tonic::body::Body;

use self::plain::{failure, respond, response};
use crate::admission::budget::Budget;
use crate::service::{ETCD_VERSION, Service};

pub(crate) mod call;
mod cluster;
pub(crate) mod cors;
mod grpc;
pub(crate) mod handler;
mod maintenance;
pub(crate) mod methods;
pub(crate) mod plain;
mod statistics;

pub(crate) async fn route(
    service: Arc<Service>,
    budget: Arc<Budget>,
    request: Request<Body>,
    serves_rpcs: bool,
) -> Response<Body> {
    let serve = |request| dispatch(service.clone(), budget, request, serves_rpcs);
    cors::guard(&service.config.allowed_origins, request, serve).await
}

async fn dispatch(
    service: Arc<Service>,
    budget: Arc<Budget>,
    request: Request<Body>,
    serves_rpcs: bool,
) -> Response<Body> {
    let content_type = request.headers().get(CONTENT_TYPE);
    let extensions = service.process.extensions.as_ref();
    match request.uri().path() {
        "/version" => {
            let versions = json!({ "etcdserver": ETCD_VERSION, "etcdcluster": "3.5.0", "lessor": env!("CARGO_PKG_VERSION") });
            respond(StatusCode::OK, &versions)
        }
        "/livez" => response(StatusCode::OK, "text/plain", Body::new(Full::<Bytes>::from("ok\n"))),
        "/health" | "/readyz" => {
            match health(&service, request.uri().query().unwrap_or_default()).await {
                Ok(()) => respond(StatusCode::OK, &json!({ "health": "true", "reason": "" })),
                Err(error) => {
                    let wait = service.status().wait.map(|wait| format!("; {wait}"));
                    let reason = format!("{error}{}", wait.unwrap_or_default());
                    let body = json!({ "health": "false", "reason": reason });
                    respond(StatusCode::SERVICE_UNAVAILABLE, &body)
                }
            }
        }
        "/metrics" => {
            let text = match extensions {
                Some(extensions) => extensions.render_metrics(&service).await,
                None => String::new(),
            };
            let body = Body::new(Full::<Bytes>::from(text));
            response(StatusCode::OK, "text/plain; version=0.0.4", body)
        }
        _ if !serves_rpcs => {
            failure(&Status::not_found("this listener has /health, /metrics and /version"))
        }
        _ if content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc")) => {
            grpc::serve(service, budget, request).await.unwrap_or_else(Status::into_http)
        }
        _ => match extensions.filter(|_| service.config.serves_json) {
            Some(extensions) => {
                let served = extensions.serve_json(service.clone(), budget, request).await;
                served.unwrap_or_else(|status| failure(&status))
            }
            None => {
                failure(&Status::not_found("the JSON gateway is off; see --enable-grpc-gateway"))
            }
        },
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
