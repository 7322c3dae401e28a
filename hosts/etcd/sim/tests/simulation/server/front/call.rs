//! Sends an RPC. Each call draws its protocol, its encoding, its headers, and where its messages are split.

use std::io::Write as _;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::stream::{self, BoxStream, LocalBoxStream};
use futures_util::{Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use http::Request;
use http::request::Builder;
use lessor_server::internal::knobs::MESSAGE_OVERHEAD_BYTES;
use lessor_sim::internal::server::Observation;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use tokio::time::Instant;
use tonic::Status;
use tonic::body::Body;

use super::notes::Notes;
use super::reader::{Reader, Sent};
use super::{Front, Route, body, status};
use crate::server::program::CLIENT_PORT;

static SCHEMA: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(lessor_etcd::proto::DESCRIPTORS).unwrap());

/// Initialises the lazy statics before the simulation. Their hash maps advance the thread's hash keys, which would make
/// the first run differ from later ones.
pub(crate) fn preload() {
    LazyLock::force(&SCHEMA);
    lessor_server::internal::embedded::Options::preload();
}

/// A method's gRPC path, and its paths in the JSON gateway.
#[derive(Clone, Copy)]
pub(crate) struct Method(pub(crate) &'static str, pub(crate) &'static [&'static str]);

pub(crate) type Replies<T> = LocalBoxStream<'static, Result<T, Status>>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Encoding {
    Grpc,
    Gzip,
    /// JSON, with unknown fields to insert after the opening brace.
    Json(&'static str),
}

impl Front {
    /// A call with one request. It must end within `timeout`, if that is given.
    pub(crate) fn call<R: Message + Default + 'static>(
        &self,
        method: Method,
        request: &impl Message,
        timeout: Option<Duration>,
    ) -> Replies<R> {
        let message = request.encode_to_vec();
        let descriptor = descriptor(method);
        let limit = self.server.settings.limits.request_bytes + MESSAGE_OVERHEAD_BYTES.get();
        let encoding = match self.draw_encoding(method) {
            // Gzip can grow a message beyond the limit.
            Encoding::Gzip if message.len() + 40 > limit => Encoding::Grpc,
            encoding @ (Encoding::Grpc | Encoding::Gzip | Encoding::Json(_)) => encoding,
        };
        let mut bytes = encode(encoding, &descriptor, &message);
        let is_too_large = message.len() > limit;
        let mut route = Route::Http2;
        let mut sent = self.describe(method, descriptor, encoding, is_too_large);
        if let Encoding::Json(_) = encoding {
            sent.is_too_large = bytes.trim_ascii().len() > limit / 2 * 3;
            if !sent.method.is_server_streaming() && self.client.one_in(4) {
                route = Route::Http1(CLIENT_PORT);
            }
            if message.is_empty() && self.client.one_in(2) {
                bytes.clear();
            }
        }
        let notes = self.notes(method);
        notes.request(&message);
        decode(notes, self.exchange(method, sent, route, timeout, stream::iter([bytes]).boxed()))
    }

    /// A call with a stream of requests, each of which is small.
    pub(crate) fn stream<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: Method,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Replies<R> {
        let encoding = self.draw_encoding(method);
        let descriptor = descriptor(method);
        let sent = self.describe(method, descriptor.clone(), encoding, false);
        let notes = self.notes(method);
        let of_requests = notes.clone();
        let requests = requests.map(move |request| {
            let message = request.encode_to_vec();
            of_requests.streamed_request(&message);
            encode(encoding, &descriptor, &message)
        });
        decode(notes, self.exchange(method, sent, Route::Http2, None, requests.boxed()))
    }

    fn notes(&self, method: Method) -> Notes {
        Notes::new(&self.client, method, self.server.settings.member)
    }

    fn draw_encoding(&self, Method(_, json_paths): Method) -> Encoding {
        let unknown_fields = ["", "", r#""x":"}\"{\\""#, r#""x":{"y":{}}"#];
        match self.client.below(12) {
            0..3 if self.server.flags.serves_json && !json_paths.is_empty() => {
                Encoding::Json(self.client.pick(&unknown_fields))
            }
            3 => Encoding::Gzip,
            _ => Encoding::Grpc,
        }
    }

    fn describe(
        &self,
        Method(path, _): Method,
        method: MethodDescriptor,
        encoding: Encoding,
        is_too_large: bool,
    ) -> Sent {
        let known = self.client.model(|model| model.known_of(self.process));
        Sent { path, method, encoding, is_too_large, known, deadline: None }
    }

    fn exchange(
        &self,
        Method(path, json_paths): Method,
        mut sent: Sent,
        route: Route,
        timeout: Option<Duration>,
        messages: BoxStream<'static, Vec<u8>>,
    ) -> Replies<Bytes> {
        let client = &self.client;
        let (mut request, has_leader) = match sent.encoding {
            Encoding::Json(_) => {
                let version = client.pick(&["v3", "v3", "v3beta"]);
                let path = client.pick(json_paths);
                (
                    Request::post(format!("http://member/{version}/{path}")),
                    "grpc-metadata-hasleader",
                )
            }
            Encoding::Grpc => (grpc(path), "hasleader"),
            Encoding::Gzip => (grpc(path).header("grpc-encoding", "gzip"), "hasleader"),
        };
        if self.requires_leader || client.one_in(8) {
            request = request.header(has_leader, self.requires_leader.to_string());
        }
        let drawn = Duration::from_millis(1 << client.below(20)) * u32::from(!client.one_in(40));
        if let Some(timeout) = timeout.or((self.has_deadlines && client.one_in(2)).then_some(drawn))
        {
            request = request.header("grpc-timeout", self.spell(timeout));
            // Clocks drift.
            sent.deadline = Some(Instant::now() + timeout * 9 / 10);
        } else if client.one_in(20) {
            request =
                request.header("grpc-timeout", client.pick(&["", "1", "1x", "xm", "1M", "1H"]));
        }
        client.process.observe(&match path.rsplit('/').next().unwrap_or_default() {
            rpc @ "LeaseKeepAlive" => Observation::Renew(rpc),
            rpc => Observation::Request(rpc),
        });
        let cut = usize::try_from(1 + client.below(200)).unwrap();
        let chunks = messages.flat_map(move |mut first| {
            let rest = (cut < first.len()).then(|| first.split_off(cut));
            stream::iter([first].into_iter().chain(rest))
        });
        let response = self.send(request.body(body(chunks)).unwrap(), route);
        let front = self.clone();
        let responses = async move {
            let reader = Reader::new(front, sent, response.await.ok_or_else(status::unknown)?)?;
            Ok(stream::try_unfold(reader, |mut it| async move {
                Ok(it.next().await?.map(|next| (next, it)))
            }))
        };
        responses.try_flatten_stream().boxed_local()
    }

    /// Formats a `grpc-timeout` value, in a random unit that represents it exactly in at most eight digits.
    fn spell(&self, timeout: Duration) -> String {
        let second = 1_000_000_000;
        let units = [
            ("n", 1),
            ("u", 1_000),
            ("m", 1_000_000),
            ("S", second),
            ("M", 60 * second),
            ("H", 3_600 * second),
        ];
        let nanos = timeout.as_nanos();
        let fitting = units
            .iter()
            .filter(|(_, unit)| nanos.is_multiple_of(*unit) && nanos / unit < 100_000_000);
        let (name, unit) = self.client.pick(&Vec::from_iter(fitting));
        format!("{}{name}", nanos / unit)
    }
}

pub(crate) fn grpc_request(
    path: &str,
    chunks: impl Stream<Item = Vec<u8>> + Send + 'static,
) -> Request<Body> {
    grpc(path).body(body(chunks)).unwrap()
}

/// Frames a gRPC message.
pub(crate) fn frame(message: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

/// Begins a gRPC request. Like most clients, it accepts gzip without asking for it.
fn grpc(path: &str) -> Builder {
    Request::post(format!("http://member/{path}"))
        .header("content-type", "application/grpc")
        .header("grpc-accept-encoding", "gzip")
}

fn descriptor(Method(path, _): Method) -> MethodDescriptor {
    let (service, name) = path.split_once('/').unwrap();
    SCHEMA.get_service_by_name(service).unwrap().methods().find(|it| it.name() == name).unwrap()
}

fn encode(encoding: Encoding, method: &MethodDescriptor, message: &[u8]) -> Vec<u8> {
    match encoding {
        Encoding::Grpc => frame(message),
        Encoding::Gzip => {
            let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
            gzip.write_all(message).unwrap();
            [&[1], &frame(&gzip.finish().unwrap())[1..]].concat()
        }
        Encoding::Json(unknown) => {
            let message = DynamicMessage::decode(method.input(), message).unwrap();
            let text = serde_json::to_string(&message).unwrap();
            let comma = if unknown.is_empty() || text == "{}" { "" } else { "," };
            format!(" {{{unknown}{comma}{}\n", &text[1..]).into()
        }
    }
}

fn decode<R: Message + Default + 'static>(notes: Notes, replies: Replies<Bytes>) -> Replies<R> {
    let mut notes = notes.into_responses();
    let replies = replies.inspect(move |reply| notes.response(reply.as_ref()));
    replies.map_ok(|message| R::decode(message).unwrap()).boxed_local()
}
