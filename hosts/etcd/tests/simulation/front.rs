//! An HTTP/2 connection to a member's server. Each call draws gRPC or JSON, and its deadline.
#![expect(clippy::disallowed_methods, reason = "tokio follows the simulated clock here")]

use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use lessor::MemberId;
use lessor::driver::Executor;
use lessor_etcd::Error;
use lessor_sim::server::Observation;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use serde_json::Value;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::State;
use crate::api::Responses;

const PING: Duration = Duration::from_secs(1);

static SCHEMA: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(lessor_etcd::proto::DESCRIPTORS).unwrap());

/// Hash maps take their keys from the thread, so this must not happen in the first run alone.
pub(crate) fn load_schemas() {
    LazyLock::force(&SCHEMA);
    lessor_server::embedded::load_schema();
}

pub(crate) struct Front {
    process: lessor_sim::Client<State>,
    sender: SendRequest<Body>,
    pub(crate) requires_leader: bool,
    pub(crate) has_deadlines: bool,
}

impl Front {
    pub(crate) async fn connect(
        process: &lessor_sim::Client<State>,
        member: MemberId,
    ) -> Option<Self> {
        let stream =
            tokio::time::timeout(PING, process.connect_to_member(member)).await.ok()?.ok()?;
        let mut http = Builder::new(TokioExecutor::new());
        http.timer(TokioTimer::new()).keep_alive_interval(PING).keep_alive_timeout(PING);
        let (sender, connection) = http.handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(connection);
        Some(Self {
            process: process.clone(),
            sender,
            requires_leader: false,
            has_deadlines: false,
        })
    }

    /// A failed connection and a missed deadline are [`Error::Timeout`], whose outcome is unknown too.
    pub(crate) fn call<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        method: &str,
        json_path: &str,
        requests: impl Stream<Item = Q> + Send + 'static,
    ) -> Responses<R> {
        let responses = self.send(method, json_path, requests.map(|it| it.encode_to_vec()).boxed());
        responses.map_ok(|message| R::decode(message).unwrap()).boxed()
    }

    fn send(
        &self,
        path: &str,
        json_path: &str,
        requests: BoxStream<'static, Vec<u8>>,
    ) -> Responses<Bytes> {
        let executor: &Executor = self.process.handle().executor();
        let (service, name) = path.split_once('/').unwrap();
        let json = executor.random().is_multiple_of(3).then(|| {
            SCHEMA
                .get_service_by_name(service)
                .unwrap()
                .methods()
                .find(|it| it.name() == name)
                .unwrap()
        });
        let mut request = match json {
            Some(_) => Request::post(format!("http://member/v3/{json_path}")),
            None => Request::post(format!("http://member/{path}"))
                .header("content-type", "application/grpc"),
        };
        if self.requires_leader {
            request = request.header(
                if json.is_some() { "grpc-metadata-hasleader" } else { "hasleader" },
                "true",
            );
        }
        let timeout =
            Some(1 << (executor.random() % 40)).filter(|ms| self.has_deadlines && *ms < 5_000_u64);
        if let Some(ms) = timeout {
            request = request.header("grpc-timeout", format!("{ms}m"));
        }
        // Clocks drift.
        let deadline =
            timeout.map(|ms| tokio::time::Instant::now() + Duration::from_millis(ms) * 9 / 10);
        self.process.observe(if name == "LeaseKeepAlive" {
            &Observation::Renew
        } else {
            &Observation::Request
        });
        let (method, cut) = (json.clone(), usize::try_from(executor.random() % 200).unwrap());
        let frames = requests.flat_map(move |message| {
            let mut first = encode(method.as_ref(), &message);
            let rest = (cut + 1 < first.len()).then(|| first.split_off(cut + 1));
            stream::iter(
                [first].into_iter().chain(rest).map(|it| Ok::<_, Infallible>(Frame::data(it))),
            )
        });
        let response = self
            .sender
            .clone()
            .send_request(request.body(Body::new(StreamBody::new(frames))).unwrap());
        let responses = async move {
            let (head, body) = response.await.map_err(|_| Error::Timeout)?.into_parts();
            let reader = Reader {
                body,
                buffer: BytesMut::new(),
                json,
                is_ok: head.status.is_success(),
                deadline,
            };
            reader.check_status(&head.headers)?;
            Ok(stream::try_unfold(reader, |mut it| async move {
                Ok(it.next().await?.map(|next| (next, it)))
            }))
        };
        responses.try_flatten_stream().boxed()
    }
}

fn encode(json: Option<&MethodDescriptor>, message: &[u8]) -> Bytes {
    match json {
        Some(method) => {
            serde_json::to_vec(&DynamicMessage::decode(method.input(), message).unwrap())
                .unwrap()
                .into()
        }
        None => [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message]
            .concat()
            .into(),
    }
}

/// The responses of one call.
struct Reader {
    body: Incoming,
    buffer: BytesMut,
    json: Option<MethodDescriptor>,
    /// Of the HTTP status.
    is_ok: bool,
    deadline: Option<tokio::time::Instant>,
}

impl Reader {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            let message = if self.json.is_some() { self.take_json()? } else { self.take_grpc() };
            if message.is_some() {
                return Ok(message);
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            match frame.map_err(|_| Error::Timeout)?.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(trailers) => self.check_status(trailers.trailers_ref().unwrap())?,
            }
        }
    }

    fn take_grpc(&mut self) -> Option<Bytes> {
        let end = 5 + self.buffer.get(1..5)?.get_u32() as usize;
        (self.buffer.len() >= end).then(|| self.buffer.split_to(end).split_off(5).freeze())
    }

    fn take_json(&mut self) -> Result<Option<Bytes>, Error> {
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<Value>();
        let Some(Ok(value)) = values.next() else { return Ok(None) };
        let end = values.byte_offset();
        self.buffer.advance(end);
        if let Some(error) = if self.is_ok { value.get("error") } else { Some(&value) } {
            let code = error["code"].as_i64().expect("an error has a code, and no HTTP status 200");
            return Err(self.error(
                Code::from_i32(code.try_into().unwrap()),
                error["message"].as_str().unwrap(),
            ));
        }
        let method = self.json.as_ref().unwrap();
        let value = if method.is_server_streaming() { &value["result"] } else { &value };
        Ok(Some(
            DynamicMessage::deserialize(method.output(), value).unwrap().encode_to_vec().into(),
        ))
    }

    fn check_status(&self, headers: &HeaderMap) -> Result<(), Error> {
        let failure = Status::from_header_map(headers).filter(|it| it.code() != Code::Ok);
        failure.map_or(Ok(()), |status| Err(self.error(status.code(), status.message())))
    }

    /// etcd's clients match both the code and the text.
    fn error(&self, code: Code, message: &str) -> Error {
        use Error::*;
        #[rustfmt::skip]
        let known = [
            EmptyKey, KeyNotFound, ValueProvided, LeaseProvided, TooManyOperations, TooComplex,
            DuplicateKey, InvalidSort, RequestTooLarge, Compacted, FutureRevision, NoSpace,
            TooExpensive, TooManyRequests, LeaseNotFound, LeaseExists, TtlTooLarge, NoLeader,
            Timeout, Lagging, Stopped, SessionExpired, NotElected, NoneElected, MissingLeaderKey,
        ];
        if code == Code::DeadlineExceeded
            && self.deadline.is_some_and(|at| at <= tokio::time::Instant::now())
        {
            return Timeout;
        }
        let error =
            known.into_iter().find(|it| it.code() == code as i32 && it.to_string() == message);
        error
            .unwrap_or_else(|| panic!("the server sends an unexpected status, {code:?}: {message}"))
    }
}
