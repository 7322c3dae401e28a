//! Reads the responses of one call, and checks what all methods have in common: framing, status and header.

use std::io::Read as _;

use bytes::{Buf as _, Bytes, BytesMut};
use flate2::read::GzDecoder;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use lessor_etcd::proto::v3lockpb::UnlockResponse;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MethodDescriptor};
use serde_json::Value;
use tokio::time::Instant;
use tonic::{Code, Status};

use super::call::Encoding;
use super::{Front, status};
use crate::server::checkers::cluster;
use crate::server::model::Known;
use crate::server::property::Property::{Limits, Protocol};

/// What the reader needs to know about the request.
pub(super) struct Sent {
    pub(super) path: &'static str,
    pub(super) method: MethodDescriptor,
    pub(super) encoding: Encoding,
    pub(super) is_too_large: bool,
    pub(super) known: Known,
    /// The server must not report a timeout before this time.
    pub(super) deadline: Option<Instant>,
}

pub(super) struct Reader {
    front: Front,
    sent: Sent,
    http_status: StatusCode,
    body: Incoming,
    buffer: BytesMut,
}

impl Reader {
    pub(super) fn new(
        front: Front,
        sent: Sent,
        response: Response<Incoming>,
    ) -> Result<Self, Status> {
        let (head, body) = response.into_parts();
        let reader = Self { front, sent, http_status: head.status, body, buffer: BytesMut::new() };
        let expected = if reader.is_json() { "application/json" } else { "application/grpc" };
        reader.require(head.headers.get("content-type").is_some_and(|it| it == expected), &head);
        reader.check_status(&head.headers).map(|()| reader)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let message = if self.is_json() { self.take_json()? } else { self.take_grpc() };
            if let Some(message) = message {
                self.check_message(&message);
                return Ok(Some(message));
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            match frame.map_err(|_| status::unknown())?.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(trailers) => self.check_status(trailers.trailers_ref().unwrap())?,
            }
        }
    }

    fn is_json(&self) -> bool {
        matches!(self.sent.encoding, Encoding::Json(_))
    }

    fn take_grpc(&mut self) -> Option<Bytes> {
        let end = 5 + self.buffer.get(1..5)?.get_u32() as usize;
        let mut frame = (self.buffer.len() >= end).then(|| self.buffer.split_to(end))?;
        let message = frame.split_off(5).freeze();
        let is_compressed = frame[0] == 1;
        self.require(is_compressed == (self.sent.encoding == Encoding::Gzip), &frame);
        if !is_compressed {
            return Some(message);
        }
        let mut plain = Vec::new();
        GzDecoder::new(&*message).read_to_end(&mut plain).unwrap();
        Some(plain.into())
    }

    fn take_json(&mut self) -> Result<Option<Bytes>, Status> {
        let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<Value>();
        let Some(Ok(value)) = values.next() else { return Ok(None) };
        let end = values.byte_offset();
        let is_ok = self.http_status == StatusCode::OK;
        self.buffer.advance(end);
        if let Some(error) = if is_ok { value.get("error") } else { Some(&value) } {
            let code = error["code"].as_i64().expect("an error has a code, and no HTTP status 200");
            let code = Code::from_i32(code.try_into().unwrap());
            let http =
                if is_ok { error["http_code"].clone() } else { self.http_status.as_u16().into() };
            self.require(http == status::http_status(code), &value);
            return Err(self.fail(Status::new(code, error["message"].as_str().unwrap())));
        }
        let method = &self.sent.method;
        let value = if method.is_server_streaming() { &value["result"] } else { &value };
        // etcd's clients do not read the names in camel case.
        self.require(value["header"]["member_id"].is_string(), value);
        Ok(Some(
            DynamicMessage::deserialize(method.output(), value).unwrap().encode_to_vec().into(),
        ))
    }

    fn check_message(&self, message: &Bytes) {
        let Front { client, process, .. } = &self.front;
        let Sent { path, method, known, .. } = &self.sent;
        client.check(|_| {
            Limits.require(!self.sent.is_too_large, || format!("{path} takes too large a message"))
        });
        client.model(|model| model.process_mut(*process).traffic.response_bytes += message.len());
        if !method.is_server_streaming() {
            self.front.count(path, Code::Ok);
        }
        if !path.starts_with("grpc.health") {
            // `UnlockResponse` has only the header, which every response begins with.
            let header = UnlockResponse::decode(message.clone()).unwrap().header;
            client.check(|model| cluster::header(model, *process, *known, header));
        }
    }

    fn check_status(&self, headers: &HeaderMap) -> Result<(), Status> {
        let failure = Status::from_header_map(headers).filter(|it| it.code() != Code::Ok);
        failure.map_or(Ok(()), |status| Err(self.fail(status)))
    }

    /// A missed deadline leaves the outcome unknown, like a broken connection. A call that one of the server's limits
    /// refuses has not been executed, like a call that gets `too many requests`.
    fn fail(&self, status: Status) -> Status {
        let Sent { path, method, deadline, is_too_large, .. } = &self.sent;
        self.front.count(path, status.code());
        if status.code() == Code::DeadlineExceeded
            && deadline.is_some_and(|at| at <= Instant::now())
        {
            return status::unknown();
        }
        let is_right = if status::is_too_large(&status) {
            *is_too_large
        } else if status::is_shed(&status) {
            status::may_shed(&status, method, &self.front.server)
        } else {
            return status;
        };
        self.front.client.check(|_| Limits.require(is_right, || format!("{path} got {status}")));
        status::refused()
    }

    fn require(&self, holds: bool, seen: &impl std::fmt::Debug) {
        if !holds {
            let describe = || format!("{} responds with {seen:?}", self.sent.path);
            self.front.client.check(|_| Protocol.require(false, describe));
        }
    }
}
