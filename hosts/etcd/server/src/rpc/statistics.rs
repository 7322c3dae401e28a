//! The metrics of calls, under the names and labels that etcd's gRPC server has.
#![expect(clippy::disallowed_methods, reason = "durations go only into metrics")]

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use metrics::{Counter, Recorder, counter, gauge, histogram, with_local_recorder};
use tonic::Code;

use super::handler::{Method, Requests, Responses, Shape};
use super::methods::METHODS;
use crate::series::{MethodSeries, Series, Statistics};

const STARTED: &str = "grpc_server_started_total";
const HANDLED: &str = "grpc_server_handled_total";
const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
const SENT: &str = "etcd_network_client_grpc_sent_bytes_total";
const PENDING: &str = "etcd_server_proposals_pending";
const FAILED: &str = "etcd_server_proposals_failed_total";

/// Counts a call when it is dropped. A call that has not ended by then counts as cancelled.
pub(super) struct Observed {
    method: &'static Method,
    statistics: Statistics,
    began: Instant,
    code: Option<Code>,
}

/// Counts a write while it waits for the log.
struct Proposal<'a>(&'a Statistics);

impl Statistics {
    /// Registers the series up front, because queries for rates and differences need them before the first call.
    pub(crate) fn register(recorder: &Arc<dyn Recorder + Send + Sync>) -> Self {
        let of_method = |method| MethodSeries {
            started: counter!(STARTED, &labels(method)),
            succeeded: handled(method, Code::Ok),
            duration: OnceLock::new(),
        };
        let series = with_local_recorder(&**recorder, || Series {
            recorder: recorder.clone(),
            methods: METHODS.iter().map(of_method).collect(),
            received: counter!(RECEIVED),
            sent: counter!(SENT),
            pending: gauge!(PENDING),
            failed: counter!(FAILED),
        });
        Self(Some(series.into()))
    }

    pub(super) fn start(&self, method: &'static Method) -> Observed {
        self.update(|all| all.of(method).started.increment(1));
        Observed { method, statistics: self.clone(), began: Instant::now(), code: None }
    }

    pub(super) fn requests(&self, requests: Requests) -> Requests {
        let this = self.clone();
        requests
            .inspect_ok(move |it| this.update(|all| all.received.increment(it.len() as u64)))
            .boxed()
    }

    pub(super) async fn proposal<T>(
        &self,
        write: impl Future<Output = Result<T, lessor_etcd::Error>>,
    ) -> Result<T, lessor_etcd::Error> {
        self.update(|all| all.pending.increment(1));
        let _pending = Proposal(self);
        let result = write.await;
        if result.as_ref().is_err_and(|error| error.code() == Code::Unavailable as i32) {
            self.update(|all| all.failed.increment(1));
        }
        result
    }

    fn update(&self, change: impl FnOnce(&Series)) {
        if let Some(all) = &self.0 {
            change(all);
        }
    }
}

impl Series {
    fn of(&self, method: &Method) -> &MethodSeries {
        let position = METHODS.iter().position(|it| std::ptr::eq(it, method));
        &self.methods[position.expect("every method is registered")]
    }
}

impl Observed {
    pub(super) fn end(&mut self, code: Code) {
        self.code.get_or_insert(code);
    }

    pub(super) fn responses(mut self, mut responses: Responses) -> Responses {
        if self.method.shape == Shape::Unary {
            self.end(Code::Ok);
        }
        stream::poll_fn(move |cx| {
            responses.poll_next_unpin(cx).map(|response| {
                match &response {
                    Some(Ok(message)) => {
                        self.statistics.update(|all| all.sent.increment(message.len() as u64));
                    }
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
        let Some(all) = &self.statistics.0 else { return };
        let series = all.of(self.method);
        let code = self.code.unwrap_or(Code::Cancelled);
        if code == Code::Ok {
            series.succeeded.increment(1);
        } else {
            with_local_recorder(&*all.recorder, || handled(self.method, code)).increment(1);
        }
        let register = || histogram!("grpc_server_handling_seconds", &labels(self.method));
        let duration =
            series.duration.get_or_init(|| with_local_recorder(&*all.recorder, register));
        duration.record(self.began.elapsed());
    }
}

impl Drop for Proposal<'_> {
    fn drop(&mut self) {
        self.0.update(|all| all.pending.decrement(1));
    }
}

fn handled(method: &Method, code: Code) -> Counter {
    let [service, name, shape] = labels(method);
    counter!(HANDLED, &[service, name, shape, ("grpc_code", CODES[code as usize])])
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

/// The names of gRPC's status codes, indexed by number and spelled as in Go.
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
