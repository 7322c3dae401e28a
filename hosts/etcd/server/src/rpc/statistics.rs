//! The metrics of calls, under the names and labels that etcd's gRPC server has.
#![expect(clippy::disallowed_methods, reason = "durations go only into metrics")]

use std::time::Instant;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use metrics::{counter, gauge, histogram};
use tonic::Code;

use super::methods::{METHODS, Method, Shape};
use super::{Requests, Responses};

const STARTED: &str = "grpc_server_started_total";
const HANDLED: &str = "grpc_server_handled_total";
const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
const SENT: &str = "etcd_network_client_grpc_sent_bytes_total";
const PENDING: &str = "etcd_server_proposals_pending";
const FAILED: &str = "etcd_server_proposals_failed_total";

/// Queries for rates and differences need the series before the first call.
pub(crate) fn register_metrics() {
    for method in METHODS {
        let [service, name, shape] = labels(method);
        counter!(STARTED, &[service, name, shape]).increment(0);
        counter!(HANDLED, &[service, name, shape, ("grpc_code", "OK")]).increment(0);
    }
    [RECEIVED, SENT, FAILED].into_iter().for_each(|name| counter!(name).increment(0));
    gauge!(PENDING).set(0);
}

/// Counts a call when it is dropped: as cancelled, unless it has ended.
pub(super) struct Observed {
    method: &'static Method,
    began: Instant,
    code: Option<Code>,
}

/// Counts a write while it waits for the log.
pub(super) struct Proposal(());

impl Observed {
    pub(super) fn start(method: &'static Method) -> Self {
        counter!(STARTED, &labels(method)).increment(1);
        Self { method, began: Instant::now(), code: None }
    }

    pub(super) fn end(&mut self, code: Code) {
        self.code.get_or_insert(code);
    }

    pub(super) fn requests(requests: Requests) -> Requests {
        let received = counter!(RECEIVED);
        requests.inspect_ok(move |request| received.increment(request.len() as u64)).boxed()
    }

    pub(super) fn responses(mut self, mut responses: Responses) -> Responses {
        let sent = counter!(SENT);
        if self.method.shape == Shape::Unary {
            self.end(Code::Ok);
        }
        stream::poll_fn(move |cx| {
            responses.poll_next_unpin(cx).map(|response| {
                match &response {
                    Some(Ok(message)) => sent.increment(message.len() as u64),
                    Some(Err(status)) => self.end(status.code()),
                    None => self.end(Code::Ok),
                }
                response
            })
        })
        .boxed()
    }
}

impl Drop for Observed {
    fn drop(&mut self) {
        let [service, name, shape] = labels(self.method);
        let code = CODES[self.code.unwrap_or(Code::Cancelled) as usize];
        counter!(HANDLED, &[service, name, shape, ("grpc_code", code)]).increment(1);
        histogram!("grpc_server_handling_seconds", &[service, name, shape])
            .record(self.began.elapsed());
    }
}

impl Proposal {
    pub(super) async fn observe<T>(
        write: impl Future<Output = Result<T, lessor_etcd::Error>>,
    ) -> Result<T, lessor_etcd::Error> {
        gauge!(PENDING).increment(1);
        let (_pending, result) = (Self(()), write.await);
        if result.as_ref().is_err_and(|error| error.code() == Code::Unavailable as i32) {
            counter!(FAILED).increment(1);
        }
        result
    }
}

impl Drop for Proposal {
    fn drop(&mut self) {
        gauge!(PENDING).decrement(1);
    }
}

fn labels(method: &Method) -> [(&'static str, &'static str); 3] {
    let (service, name) = method.path[1..].split_once('/').expect("a path has both");
    let shape = match method.shape {
        Shape::Unary => "unary",
        Shape::ServerStream => "server_stream",
        Shape::Bidirectional => "bidi_stream",
    };
    [("grpc_service", service), ("grpc_method", name), ("grpc_type", shape)]
}

/// By number, as Go spells them.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
