//! The definition of a method, and what its handler takes and returns.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use tonic::Status;

use crate::admission::budget::Budget;
use crate::admission::class::Class;
use crate::engine::Engine;
use crate::service::Service;

pub(crate) struct Method {
    /// `/<package>.<service>/<method>`
    pub(crate) path: &'static str,
    /// The method's paths in the JSON gateway, below `/v3/`.
    pub(crate) json_paths: &'static [&'static str],
    pub(crate) class: Class,
    pub(crate) shape: Shape,
    pub(crate) call: Handler,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Shape {
    Unary,
    ServerStream,
    Bidirectional,
}

pub(crate) type Handler = fn(Context, Requests) -> Running;
pub(crate) type Running = BoxFuture<'static, Result<Responses, Status>>;
pub(crate) type Requests = BoxStream<'static, Result<Bytes, Status>>;
pub(crate) type Responses = BoxStream<'static, Result<Vec<u8>, Status>>;

/// What a handler works with.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) service: Arc<Service>,
    pub(crate) engine: Arc<Engine>,
    pub(crate) budget: Arc<Budget>,
}

/// Ends the responses with an error, if `failed` completes before they end.
pub(crate) fn until(
    responses: Responses,
    failed: impl Future<Output = Status> + Send + 'static,
) -> Responses {
    let responses = responses.map(Some).chain(stream::iter([None]));
    // `select` polls both in turn, so the response of a unary call comes first, and a busy stream still ends.
    stream::select(responses, failed.map(|status| Some(Err(status))).into_stream())
        .scan((), |(), response| ready(response))
        .boxed()
}
