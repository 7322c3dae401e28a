//! Calls to a server's client port, as `etcdctl` makes them.

use bytes::{Buf as _, Bytes, BytesMut};
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::handshake;
use hyper_util::rt::{TokioExecutor, TokioIo};
use lessor_raft::internal::Platform as _;
use lessor_sim::internal::machine::Volume;
use prost::Message;
use tonic::{Code, Status};

use super::machine::Machine;

pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const NATIVE_PORT: u16 = 2382;

pub(crate) struct Responses {
    body: Incoming,
    buffer: BytesMut,
}

impl Machine {
    pub(crate) async fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, Status> {
        self.open(method, request).await?.next().await?.ok_or_else(|| broken("no response"))
    }

    /// Starts a call on a new connection.
    pub(crate) async fn open(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<Responses, Status> {
        let address = format!("{self}:{CLIENT_PORT}");
        let etcdctl = self.run.host("console").boot(&Volume::default());
        let stream = etcdctl.connect(&address).await.map_err(broken)?;
        let (mut sender, connection) =
            handshake(TokioExecutor::new(), TokioIo::new(stream)).await.map_err(broken)?;
        tokio::spawn(connection);
        let len = u32::try_from(request.encoded_len()).unwrap().to_be_bytes();
        let body = Full::<Bytes>::from([&[0][..], &len, &request.encode_to_vec()].concat());
        let request = Request::post(format!("http://{address}/etcdserverpb.{method}"));
        let request = request.header("content-type", "application/grpc").body(body).unwrap();
        let (head, body) = sender.send_request(request).await.map_err(broken)?.into_parts();
        check(&head.headers).map(|()| Responses { body, buffer: BytesMut::new() })
    }
}

impl Responses {
    pub(crate) async fn next<R: Message + Default>(&mut self) -> Result<Option<R>, Status> {
        loop {
            let end = self.buffer.get(1..5).map(|mut len| 5 + len.get_u32() as usize);
            if let Some(end) = end.filter(|end| *end <= self.buffer.len()) {
                return Ok(Some(R::decode(&self.buffer.split_to(end)[5..]).unwrap()));
            }
            let frame = self.body.frame().await.ok_or_else(|| broken("no status"))?;
            match frame.map_err(broken)?.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(trailers) => return check(trailers.trailers_ref().unwrap()).map(|()| None),
            }
        }
    }
}

fn check(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|it| it.code() != Code::Ok).map_or(Ok(()), Err)
}

fn broken(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the connection has failed: {error}"))
}
