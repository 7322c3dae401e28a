//! A gRPC client whose messages are in protobuf's text format.

use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

static SCHEMA: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(lessor_etcd::proto::DESCRIPTORS).unwrap());

type Requests = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

#[derive(Clone)]
pub(super) struct Connection {
    sender: SendRequest<Requests>,
    requires_leader: bool,
}

/// An RPC in flight. Dropping it cancels the RPC.
pub(super) struct Call {
    method: MethodDescriptor,
    requests: Option<mpsc::UnboundedSender<Bytes>>,
    outcomes: mpsc::UnboundedReceiver<String>,
    task: JoinHandle<()>,
}

/// Decodes the schema. Call this before a simulation, whose first run would otherwise differ from the second.
pub(super) fn preload() {
    LazyLock::force(&SCHEMA);
}

impl Connection {
    pub(super) async fn open(address: &str) -> Self {
        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        Self { sender, requires_leader: false }
    }

    pub(super) fn requiring_leader(&self) -> Self {
        Self { requires_leader: true, ..self.clone() }
    }

    /// `call` is a method's name, and then its first request.
    pub(super) fn start(&self, call: &str) -> Call {
        let (name, text) = call.split_once(' ').unwrap_or((call, ""));
        let mut methods = SCHEMA.services().flat_map(|service| Vec::from_iter(service.methods()));
        let method =
            methods.find(|it| it.name() == name && it.parent_service().name() != "Health").unwrap();
        let (requests, mut queued) = mpsc::unbounded_channel();
        let body = stream::poll_fn(move |cx| queued.poll_recv(cx)).map(|it| Ok(Frame::data(it)));
        let mut request =
            Request::post(format!("http://etcd/{}/{name}", method.parent_service().full_name()))
                .header("content-type", "application/grpc")
                .header("te", "trailers");
        if self.requires_leader {
            request = request.header("hasleader", "true");
        }
        let response =
            self.sender.clone().send_request(request.body(StreamBody::new(body.boxed())).unwrap());
        let (sender, outcomes) = mpsc::unbounded_channel();
        let own = method.clone();
        let task =
            tokio::spawn(async move { receive(response.await.unwrap(), &own, &sender).await });
        let mut call = Call { method, requests: Some(requests), outcomes, task };
        call.send(text);
        call.requests.take_if(|_| !call.method.is_client_streaming());
        call
    }
}

impl Call {
    pub(super) fn send(&self, text: &str) {
        let message =
            DynamicMessage::parse_text_format(self.method.input(), text).unwrap().encode_to_vec();
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        // The server may have ended the call.
        let _ = self.requests.as_ref().unwrap().send([&[0], &length[..], &message].concat().into());
    }

    /// Returns the next message or error, or "waits" after the timeout.
    pub(super) async fn next(&mut self, timeout: Duration) -> String {
        let next = tokio::time::timeout(timeout, self.outcomes.recv()).await;
        next.map_or("waits".to_owned(), |outcome| outcome.unwrap_or("has ended".to_owned()))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn receive(
    response: Response<Incoming>,
    method: &MethodDescriptor,
    outcomes: &mpsc::UnboundedSender<String>,
) {
    let mut status = Status::from_header_map(response.headers());
    let mut body = response.into_body();
    let mut bytes = BytesMut::new();
    while let Some(Ok(frame)) = body.frame().await {
        status = status.or(frame.trailers_ref().and_then(Status::from_header_map));
        bytes.extend(frame.into_data());
        while let Some(&[_, ref length @ ..]) = bytes.first_chunk::<5>()
            && let end = 5 + u32::from_be_bytes(*length) as usize
            && end <= bytes.len()
        {
            let message =
                DynamicMessage::decode(method.output(), &bytes.split_to(end)[5..]).unwrap();
            let _ = outcomes.send(without_fields(
                &message.to_text_format(),
                &["cluster_id", "member_id", "raft_term"],
            ));
        }
    }
    if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
        let _ = outcomes.send(format!("{:?} ({})", status.code(), status.message()));
    }
}

/// Removes the numeric fields whose names end in one of `names`.
pub(super) fn without_fields(text: &str, names: &[&str]) -> String {
    let is_kept = |part: &&str| {
        !names.iter().any(|name| part.split_once(':').is_some_and(|(own, _)| own.ends_with(name)))
    };
    let parts = text.split_inclusive(['{', '}', ',']);
    let kept = parts.map(|part| {
        if is_kept(&part) { part } else { &part[part.find('}').unwrap_or(part.len())..] }
    });
    kept.collect::<String>().replace(",}", "}")
}
