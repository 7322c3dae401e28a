//! The metrics of calls, under the names and labels that etcd's gRPC server has.
#![expect(clippy::disallowed_methods, reason = "durations go only into metrics")]

use std::sync::OnceLock;
use std::time::Instant;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use tonic::Code;

use super::handler::{Method, Requests, Responses, Shape};

const STARTED: &str = "grpc_server_started_total";
const HANDLED: &str = "grpc_server_handled_total";
const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
const SENT: &str = "etcd_network_client_grpc_sent_bytes_total";
const PENDING: &str = "etcd_server_proposals_pending";
const FAILED: &str = "etcd_server_proposals_failed_total";

/// Empty in a server that exports no metrics.
static SERIES: OnceLock<Series> = OnceLock::new();

/// The series that every call updates, so that it looks up none.
struct Series {
    methods: Vec<MethodSeries>,
    received: Counter,
    sent: Counter,
    pending: Gauge,
}

struct MethodSeries {
    method: &'static Method,
    started: Counter,
    succeeded: Counter,
    /// Only for methods that were called, since it has many buckets.
    duration: OnceLock<Histogram>,
}

/// Queries for rates and differences need the series before the first call.
pub(super) fn register(methods: &'static [Method]) {
    let of_method = |method| MethodSeries {
        method,
        started: counter!(STARTED, &labels(method)),
        succeeded: handled(method, Code::Ok),
        duration: OnceLock::new(),
    };
    counter!(FAILED).increment(0);
    SERIES.get_or_init(|| Series {
        methods: methods.iter().map(of_method).collect(),
        received: counter!(RECEIVED),
        sent: counter!(SENT),
        pending: gauge!(PENDING),
    });
}

/// Counts a call when it is dropped: as cancelled, unless it has ended.
pub(super) struct Observed {
    method: &'static Method,
    series: Option<&'static MethodSeries>,
    began: Instant,
    code: Option<Code>,
}

/// Counts a write while it waits for the log.
pub(super) struct Proposal(());

impl Observed {
    pub(super) fn start(method: &'static Method) -> Self {
        let series = SERIES
            .get()
            .and_then(|all| all.methods.iter().find(|it| std::ptr::eq(it.method, method)));
        series.inspect(|series| series.started.increment(1));
        Self { method, series, began: Instant::now(), code: None }
    }

    pub(super) fn end(&mut self, code: Code) {
        self.code.get_or_insert(code);
    }

    pub(super) fn requests(requests: Requests) -> Requests {
        requests
            .inspect_ok(|request| update(|all| all.received.increment(request.len() as u64)))
            .boxed()
    }

    pub(super) fn responses(mut self, mut responses: Responses) -> Responses {
        if self.method.shape == Shape::Unary {
            self.end(Code::Ok);
        }
        stream::poll_fn(move |cx| {
            responses.poll_next_unpin(cx).map(|response| {
                match &response {
                    Some(Ok(message)) => update(|all| all.sent.increment(message.len() as u64)),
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
        let Some(series) = self.series else { return };
        let code = self.code.unwrap_or(Code::Cancelled);
        if code == Code::Ok {
            series.succeeded.increment(1);
        } else {
            handled(self.method, code).increment(1);
        }
        let duration = || histogram!("grpc_server_handling_seconds", &labels(self.method));
        series.duration.get_or_init(duration).record(self.began.elapsed());
    }
}

impl Proposal {
    pub(super) async fn observe<T>(
        write: impl Future<Output = Result<T, lessor_etcd::Error>>,
    ) -> Result<T, lessor_etcd::Error> {
        update(|all| all.pending.increment(1));
        let (_pending, result) = (Self(()), write.await);
        if result.as_ref().is_err_and(|error| error.code() == Code::Unavailable as i32) {
            counter!(FAILED).increment(1);
        }
        result
    }
}

impl Drop for Proposal {
    fn drop(&mut self) {
        update(|all| all.pending.decrement(1));
    }
}

fn update(change: impl FnOnce(&Series)) {
    if let Some(all) = SERIES.get() {
        change(all);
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
