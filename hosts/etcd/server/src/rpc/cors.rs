//! Keeps web pages away from every route. A browser lets any page POST to any address, also on loopback, but names that
//! page in the `Origin` header.

use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_ORIGIN, CONTENT_TYPE, ORIGIN,
};
use http::{Method, Request, Response};
use tonic::Status;
use tonic::body::Body;

use super::plain::failure;

/// Serves a request that has no origin, or an allowed one. An origin that equals the `Host` is no exception, because a
/// page can point its own name at this server.
pub(crate) async fn guard(
    allowed: &[String],
    request: Request<Body>,
    serve: impl AsyncFnOnce(Request<Body>) -> Response<Body>,
) -> Response<Body> {
    let Some(origin) = request.headers().get(ORIGIN).cloned() else { return serve(request).await };
    if !allowed.iter().any(|it| it == "*" || *it == origin) {
        let why = format!("requests from the origin {origin:?} are refused; list it in --cors");
        return failure(&Status::permission_denied(why));
    }
    let is_preflight = request.method() == Method::OPTIONS;
    let mut response = if is_preflight { Response::default() } else { serve(request).await };
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    response.headers_mut().insert(ACCESS_CONTROL_ALLOW_HEADERS, CONTENT_TYPE.into());
    response
}
