//! A small gRPC client, for the tests and the comparison with etcd. etcd's own clients need `protoc` to build.

use futures_util::stream;
use lessor_etcd::proto::etcdserverpb::{PutRequest, PutResponse};
use prost::Message;
use tokio::sync::mpsc;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

#[derive(Clone)]
pub(crate) struct Client(Grpc<Channel>);

impl Client {
    /// Connects on first use.
    pub(crate) fn new(url: &str) -> Self {
        let channel = Channel::from_shared(url.to_owned()).expect("expected a URL").connect_lazy();
        Self(Grpc::new(channel).max_decoding_message_size(usize::MAX))
    }

    /// `method` is as in `etcdserverpb.KV/Put`.
    pub(crate) async fn call<Q, R>(&self, method: &str, request: Q) -> Result<R, Status>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let (mut grpc, path) = self.ready(method).await?;
        Ok(grpc.unary(Request::new(request), path, ProstCodec::default()).await?.into_inner())
    }

    /// Opens a stream. etcd sends the headers only with its first response, so a first request is required.
    pub(crate) async fn stream<Q, R>(
        &self,
        method: &str,
        first: Q,
    ) -> Result<(mpsc::UnboundedSender<Q>, Streaming<R>), Status>
    where
        Q: Message + 'static,
        R: Message + Default + 'static,
    {
        let (mut grpc, path) = self.ready(method).await?;
        let (sender, mut receiver) = mpsc::unbounded_channel();
        assert!(sender.send(first).is_ok());
        let requests = Request::new(stream::poll_fn(move |cx| receiver.poll_recv(cx)));
        Ok((sender, grpc.streaming(requests, path, ProstCodec::default()).await?.into_inner()))
    }

    pub(crate) async fn put(
        &self,
        key: impl Into<Vec<u8>>,
        value: impl Into<Vec<u8>>,
        lease: i64,
    ) -> Result<PutResponse, Status> {
        self.call(
            "etcdserverpb.KV/Put",
            PutRequest { key: key.into(), value: value.into(), lease, ..Default::default() },
        )
        .await
    }

    async fn ready(
        &self,
        method: &str,
    ) -> Result<(Grpc<Channel>, http::uri::PathAndQuery), Status> {
        let mut grpc = self.0.clone();
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok((grpc, format!("/{method}").parse().expect("expected a method")))
    }
}
