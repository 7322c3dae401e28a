//! gRPC framing. On the wire a unary call is a stream of one message, so one code path serves all methods.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http::{Request, Response};
use tonic::body::Body;
use tonic::codec::{
    BufferSettings, Codec, CompressionEncoding, DecodeBuf, Decoder, EncodeBuf, Encoder,
};
use tonic::server::{Grpc, StreamingService};
use tonic::{Code, Status, Streaming};

use super::call::Call;
use super::handler::Responses;
use super::methods::METHODS;
use crate::admission::budget::Budget;
use crate::service::Service;
use crate::status::{too_large, unimplemented};

pub(super) async fn serve(
    service: Arc<Service>,
    budget: Arc<Budget>,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let path = request.uri().path();
    let method =
        METHODS.iter().find(|method| method.path == path).ok_or_else(|| unimplemented(path))?;
    let mut grpc = Grpc::new(Opaque).accept_compressed(CompressionEncoding::Gzip);
    // As in Go. Most clients accept gzip without wanting it.
    if request.headers().get("grpc-encoding").is_some_and(|encoding| encoding == "gzip") {
        grpc = grpc.send_compressed(CompressionEncoding::Gzip);
    }
    let (call, request) = Call::admit(service, budget, method, request)?;
    Ok(grpc.max_decoding_message_size(call.max_message_bytes()).streaming(call, request).await)
}

impl StreamingService<Bytes> for Call {
    type Response = Vec<u8>;
    type ResponseStream = Responses;
    type Future = BoxFuture<'static, Result<tonic::Response<Responses>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        let limit = self.max_message_bytes();
        // Clients would mistake tonic's `OutOfRange` for a revision error.
        let translate = move |status: Status| {
            if status.code() == Code::OutOfRange { too_large(limit) } else { status }
        };
        let requests = request.into_inner().map_err(translate).boxed();
        self.clone().run(requests).map(|responses| responses.map(tonic::Response::new)).boxed()
    }
}

/// Passes messages through as bytes.
struct Opaque;

impl Opaque {
    /// Returns small buffer sizes, because most messages are small and each call allocates its own buffers.
    fn buffers() -> BufferSettings {
        BufferSettings::new(256, 32 << 10)
    }
}

impl Codec for Opaque {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Opaque {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}

impl Decoder for Opaque {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        Self::buffers()
    }
}
