//! Plain HTTP responses.

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use http_body_util::Full;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::{Code, Status};

pub(crate) const JSON: &str = "application/json";

pub(crate) fn response(
    status: StatusCode,
    content_type: &'static str,
    body: Body,
) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) fn respond(status: StatusCode, value: &Value) -> Response<Body> {
    response(status, JSON, Body::new(Full::<Bytes>::from(value.to_string())))
}

pub(crate) fn failure(status: &Status) -> Response<Body> {
    respond(http_status(status.code()), &describe(status))
}

/// Returns the JSON body of an error. The text is in two fields, because versions of etcd differ in which they use.
pub(crate) fn describe(status: &Status) -> Value {
    json!({ "error": status.message(), "code": status.code() as i32, "message": status.message() })
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the server sends no other code")]
pub(crate) fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::DeadlineExceeded | Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
