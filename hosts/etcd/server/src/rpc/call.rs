//! One call, from its admission to its last response: limits, deadline and the conditions that end a stream.

use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures_util::future::ready;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, Request};
use http_body_util::{BodyStream, StreamBody};
use lessor_etcd::Error;
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;

use super::handler::{Context, Method, Requests, Responses, Shape, until};
use crate::admission::Permit;
use crate::admission::budget::Budget;
use crate::admission::class::Class;
use crate::knobs::{MAX_STREAMED_BYTES, MESSAGE_OVERHEAD_BYTES};
use crate::service::Service;
use crate::status::status;

/// How often a stream checks whether its connection has room again.
const BACKPRESSURE_INTERVAL: Duration = Duration::from_millis(50);

/// An admitted call.
#[derive(Clone)]
pub(crate) struct Call {
    service: Arc<Service>,
    budget: Arc<Budget>,
    method: &'static Method,
    requires_leader: bool,
    is_compressed: bool,
    timeout: Option<Duration>,
    permit: Arc<Permit>,
}

impl Call {
    pub(crate) fn admit(
        service: Arc<Service>,
        budget: Arc<Budget>,
        method: &'static Method,
        request: Request<Body>,
    ) -> Result<(Self, Request<Body>), Status> {
        let requires_leader = ["hasleader", "grpc-metadata-hasleader"]
            .iter()
            .any(|name| request.headers().get(*name).is_some_and(|value| value == "true"));
        let permit = service.admission.admit(method.class, &budget);
        let permit = Arc::new(
            permit.inspect_err(|status| service.statistics().start(method).end(status.code()))?,
        );
        let charged = (method.shape != Shape::Bidirectional).then(|| permit.clone());
        let timeout = timeout(request.headers());
        let is_compressed = charged.is_some() && request.headers().contains_key("grpc-encoding");
        let request = request.map(|body| {
            Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
                let frame = frame?;
                if let (Some(permit), Some(data)) = (&charged, frame.data_ref()) {
                    permit.charge(data.len())?;
                }
                Ok::<_, Status>(frame)
            })))
        });
        Ok((
            Self { service, budget, method, requires_leader, is_compressed, timeout, permit },
            request,
        ))
    }

    pub(crate) fn max_message_bytes(&self) -> usize {
        match self.method.shape {
            Shape::Bidirectional => MAX_STREAMED_BYTES.get(),
            Shape::Unary | Shape::ServerStream => {
                self.service.config.node.limits.request_bytes + MESSAGE_OVERHEAD_BYTES.get()
            }
        }
    }

    pub(crate) async fn run(self, mut requests: Requests) -> Result<Responses, Status> {
        if self.is_compressed {
            let permit = self.permit.clone();
            requests =
                requests.and_then(move |it| ready(permit.charge(it.len()).map(|()| it))).boxed();
        }
        let mut observed = self.service.statistics().start(self.method);
        let timeout = self.timeout;
        let requests = self.service.statistics().requests(requests);
        let is_unary = self.method.shape == Shape::Unary;
        let responses = self.start(requests);
        let responses = match timeout {
            None => responses.await,
            Some(timeout) if is_unary => {
                tokio::time::timeout(timeout, responses).await.unwrap_or_else(|_| Err(expired()))
            }
            Some(timeout) => or_fail(responses, sleep(timeout).map(|()| expired())).await,
        };
        let responses = responses.inspect_err(|status| observed.end(status.code()))?;
        Ok(observed.responses(responses))
    }

    async fn start(self, requests: Requests) -> Result<Responses, Status> {
        let Self { service, budget, method, requires_leader, permit, .. } = self;
        // A renew must not wait for a defragmentation while other members could serve it.
        if method.class == Class::KeepAlive && service.renew_deadlines.are_enforced() {
            return Err(status(Error::Stopped));
        }
        if requires_leader {
            service.wait_for_leader().await.map_err(status)?;
        }
        let gate = match method.class {
            Class::Admin | Class::KeepAlive => None,
            Class::Request | Class::Release | Class::Waiting => Some(service.gate.read().await),
        };
        let context =
            Context { service: service.clone(), engine: service.engine(), budget: budget.clone() };
        let call = (method.call)(context.clone(), requests);
        let mut responses = if matches!(method.class, Class::Waiting | Class::KeepAlive) {
            drop(gate);
            let needs_replica = method.class == Class::Waiting;
            // As in etcd, a lock or a campaign keeps its place in the queue while there is no leader.
            let requires_leader = requires_leader && method.shape != Shape::Unary;
            let unfit = async move {
                status(context.service.unfit(&context.engine, requires_leader, needs_replica).await)
            };
            or_fail(call, unfit).await?
        } else {
            call.await?
        };
        if method.shape == Shape::Unary {
            // The call's permit is released here. The response counts only towards the budget of its connection, whose
            // client may never read it.
            let response = responses.try_next().await?.unwrap_or_default();
            let charge = budget.charge(response.len());
            return Ok(stream::iter([(response, charge)])
                .map(|(response, _)| Ok(response))
                .boxed());
        }
        let responses = responses.inspect(move |_| _ = &permit).boxed();
        Ok(if method.class == Class::KeepAlive {
            responses
        } else {
            with_backpressure(responses, budget)
        })
    }
}

/// Fails the call, or ends its responses with an error, if `failed` completes before they end.
async fn or_fail(
    call: impl Future<Output = Result<Responses, Status>>,
    failed: impl Future<Output = Status> + Send + 'static,
) -> Result<Responses, Status> {
    let mut failed = failed.boxed();
    tokio::select! {
        biased;
        responses = call => Ok(until(responses?, failed)),
        status = &mut failed => Err(status),
    }
}

/// Builds no response while the connection has no room for it.
fn with_backpressure(mut responses: Responses, budget: Arc<Budget>) -> Responses {
    let mut pause = None;
    stream::poll_fn(move |cx| -> Poll<_> {
        while !budget.has_room() {
            ready!(
                pause.get_or_insert_with(|| Box::pin(sleep(BACKPRESSURE_INTERVAL))).poll_unpin(cx)
            );
            pause = None;
        }
        responses.poll_next_unpin(cx)
    })
    .boxed()
}

fn expired() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// The header `grpc-timeout`. A malformed one is ignored.
fn timeout(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get("grpc-timeout")?.to_str().ok()?;
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3_600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * number.parse().ok()?)
}
