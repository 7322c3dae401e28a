//! The definition of a method, and what its handler takes and returns.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use tonic::Status;

use crate::budget::Budget;
use crate::class::Class;
use crate::engine::Engine;
use crate::service::Service;

pub(super) struct Method {
    /// `/<package>.<service>/<method>`
    pub(super) path: &'static str,
    /// Below `/v3/`.
    pub(super) json_paths: &'static [&'static str],
    pub(super) class: Class,
    pub(super) shape: Shape,
    pub(super) call: Handler,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shape {
    Unary,
    ServerStream,
    Bidirectional,
}

pub(super) type Handler = fn(Context, Requests) -> Running;
pub(super) type Running = BoxFuture<'static, Result<Responses, Status>>;
pub(super) type Requests = BoxStream<'static, Result<Bytes, Status>>;
pub(super) type Responses = BoxStream<'static, Result<Vec<u8>, Status>>;

/// What a handler works with.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) service: Arc<Service>,
    pub(super) engine: Arc<Engine>,
    pub(super) budget: Arc<Budget>,
}

/// Ends the responses with an error, if that comes before their own end.
pub(super) fn until(
    responses: Responses,
    failed: impl Future<Output = Status> + Send + 'static,
) -> Responses {
    let responses = responses.map(Some).chain(stream::iter([None]));
    // They take turns, so the response of a unary call comes first, and a busy stream still ends.
    stream::select(responses, failed.map(|status| Some(Err(status))).into_stream())
        .scan((), |(), response| ready(response))
        .boxed()
}
