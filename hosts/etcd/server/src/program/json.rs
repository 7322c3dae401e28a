//! The JSON gateway: translates to and from protobuf by the schema's descriptors.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyDataStream, Full, StreamBody};
use hyper::body::Frame;
use prost::Message as _;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use serde_json::json;
use tonic::Status;
use tonic::body::Body;

use crate::admission::budget::Budget;
use crate::admission::class::Class;
use crate::knobs::INLINE_JSON_BYTES;
use crate::rpc::call::Call;
use crate::rpc::handler::Method;
use crate::rpc::methods::METHODS;
use crate::rpc::plain::{JSON, describe, http_status, respond, response};
use crate::service::Service;
use crate::status::{too_large, unimplemented};

static SCHEMA: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(lessor_etcd::proto::DESCRIPTORS)
        .expect("the descriptors are generated with the messages")
});

pub(crate) fn load_schema() {
    LazyLock::force(&SCHEMA);
}

pub(super) async fn serve(
    service: Arc<Service>,
    budget: Arc<Budget>,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let method = find(request.uri().path())?;
    if request.method() != http::Method::POST {
        return Ok(respond(
            StatusCode::METHOD_NOT_ALLOWED,
            &describe(&Status::unimplemented("use POST")),
        ));
    }
    let descriptor = descriptor(method);
    let input = descriptor.input();
    let output = descriptor.output();
    let is_stream = descriptor.is_server_streaming();
    let (call, request) = Call::admit(service.clone(), budget, method, request)?;
    let reader = service.clone();
    // Base64 takes four bytes for three.
    let limit = call.max_message_bytes() / 2 * 3;
    // hyper notices that an HTTP/1 client has disconnected only after the end of its body, and a waiter must then leave
    // its queue.
    let reads_to_end = method.class == Class::Waiting && !descriptor.is_client_streaming();
    let requests = objects(request.into_body(), limit, reads_to_end).and_then(move |text| {
        let input = input.clone();
        translate(reader.clone(), text.len(), move || to_protobuf(input, &text))
    });
    let mut responses = call
        .run(requests.boxed())
        .await?
        .and_then(move |message| {
            let output = output.clone();
            translate(service.clone(), message.len(), move || {
                Ok(to_json(output, &message, is_stream))
            })
        })
        .boxed();
    // Clients recognise a failed call by its HTTP status, so the status waits for the first message.
    let first = responses.try_next().await?.unwrap_or_default();
    if !is_stream {
        return Ok(response(StatusCode::OK, JSON, Body::new(Full::new(first))));
    }
    // One chunk for each message, and none after an error.
    let rest = stream::unfold(Some(responses), |responses| async move {
        let mut responses = responses?;
        Some(match responses.next().await? {
            Ok(message) => (message, Some(responses)),
            Err(status) => (stream_error(&status), None),
        })
    });
    let frames =
        stream::iter([first]).chain(rest).map(|message| Ok::<_, Infallible>(Frame::data(message)));
    Ok(response(StatusCode::OK, JSON, Body::new(StreamBody::new(frames))))
}

fn find(path: &str) -> Result<&'static Method, Status> {
    let Some(name) = ["/v3/", "/v3beta/"].iter().find_map(|prefix| path.strip_prefix(prefix))
    else {
        return Err(Status::not_found("no such path; the JSON gateway is below /v3/"));
    };
    METHODS
        .iter()
        .find(|method| method.json_paths.contains(&name))
        .ok_or_else(|| unimplemented(path))
}

fn descriptor(method: &Method) -> MethodDescriptor {
    let (service, name) = method.path[1..].split_once('/').expect("a path has both");
    let service = SCHEMA.get_service_by_name(service).expect("the schema has every service");
    service.methods().find(|method| method.name() == name).expect("the schema has every method")
}

fn stream_error(status: &Status) -> Bytes {
    let code = status.code() as i32;
    let http = http_status(status.code()).as_u16();
    let error =
        json!({ "code": code, "grpc_code": code, "http_code": http, "message": status.message() });
    format!("{}\n", json!({ "error": error })).into()
}

async fn translate(
    service: Arc<Service>,
    bytes: usize,
    work: impl FnOnce() -> Result<Bytes, Status> + Send + 'static,
) -> Result<Bytes, Status> {
    if bytes <= INLINE_JSON_BYTES.get() {
        return work();
    }
    // Translate in a task, because the stream of a client that does not read is not polled, and would keep its permit.
    let (mut sender, translated) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            _turn = service.json_threads.acquire() => drop(sender.send(service.blocking(work).await)),
        }
    });
    translated.await.map_err(|_| Status::internal("cannot translate the message"))?
}

fn to_protobuf(descriptor: MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let message = DynamicMessage::deserialize_with_options(descriptor, &mut parser, &options);
    let message =
        message.map_err(|error| Status::invalid_argument(format!("invalid request: {error}")))?;
    Ok(message.encode_to_vec().into())
}

fn to_json(descriptor: MessageDescriptor, message: &[u8], is_stream: bool) -> Bytes {
    let message = DynamicMessage::decode(descriptor, message).expect("the server has encoded it");
    let (start, end) = if is_stream { (r#"{"result":"#, "}\n") } else { ("", "") };
    let mut text = Vec::from(start);
    let options = SerializeOptions::new().use_proto_field_name(true);
    message
        .serialize_with_options(&mut serde_json::Serializer::new(&mut text), &options)
        .expect("a vector grows");
    text.extend(end.as_bytes());
    text.into()
}

/// The JSON objects of a body, as they arrive. An empty body stands for one empty object. With `reads_to_end`, the first
/// object waits for the end of the body, and what arrives meanwhile is dropped.
fn objects(
    body: Body,
    limit: usize,
    reads_to_end: bool,
) -> impl Stream<Item = Result<Vec<u8>, Status>> + Send {
    let state = (BodyDataStream::new(body).fuse(), Bytes::new(), true);
    stream::try_unfold(state, move |(mut chunks, mut chunk, is_first)| async move {
        let mut splitter = Splitter::default();
        while !splitter.feed(&mut chunk, limit)? {
            match chunks.try_next().await? {
                Some(next) => chunk = next,
                None if !splitter.text.is_empty() => {
                    return Err(Status::invalid_argument("invalid request: the JSON is cut off"));
                }
                None if is_first => chunk = Bytes::from_static(b"{}"),
                None => return Ok(None),
            }
        }
        while reads_to_end && chunks.try_next().await?.is_some() {}
        Ok(Some((splitter.text, (chunks, chunk, false))))
    })
}

/// Finds the end of one object in a single pass. serde_json would have to start again with each chunk.
#[derive(Default)]
struct Splitter {
    text: Vec<u8>,
    depth: usize,
    state: Lexical,
}

#[derive(Clone, Copy, Default)]
enum Lexical {
    #[default]
    Structure,
    String,
    Escape,
}

impl Splitter {
    /// Takes bytes up to the end of the object, and returns whether it has reached it.
    fn feed(&mut self, chunk: &mut Bytes, limit: usize) -> Result<bool, Status> {
        if self.text.is_empty() {
            *chunk = chunk.slice_ref(chunk.trim_ascii_start());
            if chunk.first().is_some_and(|first| *first != b'{') {
                return Err(Status::invalid_argument("invalid request: expected a JSON object"));
            }
        }
        let end = chunk.iter().position(|byte| self.is_end(*byte));
        self.text.extend_from_slice(&chunk.split_to(end.map_or(chunk.len(), |end| end + 1)));
        if self.text.len() > limit { Err(too_large(limit)) } else { Ok(end.is_some()) }
    }

    fn is_end(&mut self, byte: u8) -> bool {
        match (self.state, byte) {
            (Lexical::Structure, b'{') => self.depth += 1,
            (Lexical::Structure, b'}') => self.depth -= 1,
            (Lexical::Structure, b'"') | (Lexical::Escape, _) => self.state = Lexical::String,
            (Lexical::String, b'"') => self.state = Lexical::Structure,
            (Lexical::String, b'\\') => self.state = Lexical::Escape,
            (Lexical::Structure | Lexical::String, _) => {}
        }
        self.depth == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::handler::Shape;

    #[test]
    fn the_table_and_the_schema_have_the_same_methods() {
        for method in METHODS {
            assert_eq!(
                (
                    descriptor(method).is_client_streaming(),
                    descriptor(method).is_server_streaming()
                ),
                (method.shape == Shape::Bidirectional, method.shape != Shape::Unary),
                "{}",
                method.path
            );
        }
        assert_eq!(
            SCHEMA.services().map(|service| service.methods().len()).sum::<usize>(),
            METHODS.len()
        );
    }

    #[tokio::test]
    async fn objects_are_found_across_any_chunk_boundary() {
        let text = br#" {"a":"}\"{\\"} {"b":{}}
"#;
        for size in 1..=text.len() {
            let chunks = stream::iter(text.chunks(size))
                .map(|chunk| Ok::<_, Status>(Frame::data(Bytes::from_static(chunk))));
            let found: Vec<_> =
                objects(Body::new(StreamBody::new(chunks)), 99, false).try_collect().await.unwrap();
            assert_eq!(found, [&br#"{"a":"}\"{\\"}"#[..], br#"{"b":{}}"#], "chunks of {size}");
        }
    }
}
