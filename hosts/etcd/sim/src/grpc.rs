//! Typed gRPC on both sides of an interceptor: it serves a request, and calls the server's own handler.

use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use futures_util::{FutureExt as _, Stream, TryFutureExt as _, stream};
use http::{Request, Response};
use lessor_server::internal::embedded::Handler;
use prost::Message;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Status, Streaming, client, server};
use tonic_prost::ProstCodec;
use tower::service_fn;

/// The metadata by which a call requires a leader.
pub(crate) const REQUIRES_LEADER: &str = "hasleader";

/// The last part of a call's path, such as `Range`.
pub(crate) fn method_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

pub(crate) trait Payload: Message + Default + 'static {}

impl<T: Message + Default + 'static> Payload for T {}

pub(crate) async fn serve_unary<Q: Payload, R: Payload, F: Future<Output = Result<R, Status>>>(
    request: Request<Body>,
    mut respond: impl FnMut(Q) -> F,
) -> Response<Body> {
    let service =
        service_fn(|it: tonic::Request<Q>| respond(it.into_inner()).map_ok(tonic::Response::new));
    server::Grpc::new(ProstCodec::default()).unary(service, request).await
}

pub(crate) async fn serve_stream<Q, R, S, F>(
    request: Request<Body>,
    mut respond: impl FnMut(Streaming<Q>) -> F + Send,
) -> Response<Body>
where
    Q: Payload,
    R: Payload,
    S: Stream<Item = Result<R, Status>> + Send + 'static,
    F: Future<Output = Result<S, Status>>,
{
    let service =
        service_fn(|it: tonic::Request<_>| respond(it.into_inner()).map_ok(tonic::Response::new));
    server::Grpc::new(ProstCodec::default()).streaming(service, request).await
}

/// Calls the server's handler with the metadata of a client's request.
#[derive(Clone)]
pub(crate) struct Server {
    handler: Handler,
    metadata: MetadataMap,
}

impl Server {
    pub(crate) fn new(handler: Handler, request: &Request<Body>) -> Self {
        let mut metadata = MetadataMap::from_headers(request.headers().clone());
        metadata.remove("grpc-accept-encoding");
        Self { handler, metadata }
    }

    /// Returns a copy without the client's metadata, for the later steps of a call, which do not require a leader.
    pub(crate) fn without_metadata(&self) -> Self {
        Self { handler: self.handler.clone(), metadata: MetadataMap::new() }
    }

    pub(crate) async fn call<Q: Payload, R: Payload>(
        &self,
        method: &str,
        request: Q,
    ) -> Result<R, Status> {
        let response = self.stream(method, stream::iter([request])).await?.message().await?;
        response.ok_or_else(|| Status::unavailable("etcdserver: server stopped"))
    }

    pub(crate) async fn stream<Q: Payload, R: Payload>(
        &self,
        method: &str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Result<Streaming<R>, Status> {
        let handler = self.handler.clone();
        let service = service_fn(move |request| handler(request).map(Ok::<_, Infallible>));
        let path = format!("/etcdserverpb.{method}").parse().expect("it is a path");
        let request =
            tonic::Request::from_parts(self.metadata.clone(), Extensions::new(), requests);
        let mut grpc = client::Grpc::new(service).max_decoding_message_size(usize::MAX);
        Ok(grpc.streaming(request, path, ProstCodec::default()).await?.into_inner())
    }
}

/// Removes the first message of a body, if it is complete. Also returns whether it is compressed.
pub(crate) fn take_message(buffer: &mut BytesMut) -> Option<(bool, Bytes)> {
    let &[flag, ref length @ ..] = buffer.first_chunk::<PREFIX_BYTES>()?;
    let length = PREFIX_BYTES + u32::from_be_bytes(*length) as usize;
    (length <= buffer.len())
        .then(|| (flag != 0, buffer.split_to(length).freeze().slice(PREFIX_BYTES..)))
}

pub(crate) fn encode_message(message: &impl Message) -> Bytes {
    let encoded = message.encode_to_vec();
    let length = u32::try_from(encoded.len()).expect("the server limits it").to_be_bytes();
    [&[0], &length[..], &encoded].concat().into()
}

const PREFIX_BYTES: usize = 5;
