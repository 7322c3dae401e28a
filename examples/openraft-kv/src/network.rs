//! Raft's RPCs over TCP, one at a time on each connection. A frame is a length and a postcard value.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::StateAt;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult};
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse};
use openraft::type_config::alias::{SnapshotMetaOf, VoteOf};
use openraft::{EmptyNode, RaftNetworkFactory, RaftNetworkV2};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::glue::Snapshot;
use crate::{Error, Raft, Types};

const RPC_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
    PreVote(VoteRequest<Types>),
    Snapshot(VoteOf<Types>, SnapshotMetaOf<Types>, StateAt),
    Transfer(TransferLeaderRequest<Types>),
}

pub(crate) async fn serve(raft: &Raft, address: &str) -> Result<(), Error> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let mut connections = JoinSet::new();
    loop {
        connections.spawn(serve_connection(raft.clone(), listener.accept().await?.0));
        while connections.try_join_next().is_some() {}
    }
}

async fn serve_connection(raft: Raft, mut stream: TcpStream) -> Result<(), Error> {
    stream.set_nodelay(true)?;
    loop {
        match receive(&mut stream).await? {
            Request::Append(it) => {
                // Only this form of the result can be serialised.
                let result: StreamAppendResult<Types> =
                    raft.append_entries(it).await?.map_err(Into::into);
                send(&mut stream, result).await?;
            }
            Request::Vote(it) => send(&mut stream, raft.vote(it).await?).await?,
            Request::PreVote(it) => send(&mut stream, raft.pre_vote(it).await?).await?,
            Request::Snapshot(vote, meta, snapshot) => {
                let response =
                    raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await?;
                send(&mut stream, response).await?;
            }
            Request::Transfer(it) => {
                send(&mut stream, raft.handle_transfer_leader(it).await?).await?;
            }
        }
    }
}

async fn send(stream: &mut TcpStream, value: impl Serialize) -> Result<(), Error> {
    let body = postcard::to_stdvec(&value)?;
    let frame = [&u32::try_from(body.len())?.to_be_bytes(), &*body].concat();
    Ok(stream.write_all(&frame).await?)
}

async fn receive<T: DeserializeOwned>(stream: &mut TcpStream) -> Result<T, Error> {
    let length = stream.read_u32().await?;
    let mut body = Vec::new();
    stream.take(length.into()).read_to_end(&mut body).await?;
    Ok(postcard::from_bytes(&body)?)
}

pub(crate) struct Peers(pub(crate) BTreeMap<u64, String>);

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Peer {
        Peer { address: self.0[&target].clone(), idle: None }
    }
}

pub(crate) struct Peer {
    address: String,
    /// The open connection, between calls. A call that fails or is cancelled closes it.
    idle: Option<TcpStream>,
}

impl Peer {
    async fn call<T: DeserializeOwned>(
        &mut self,
        request: Request,
    ) -> Result<T, Unreachable<Types>> {
        let call = async {
            let mut stream = match self.idle.take() {
                Some(stream) => stream,
                None => TcpStream::connect(&self.address).await?,
            };
            stream.set_nodelay(true)?;
            send(&mut stream, request).await?;
            let response = receive(&mut stream).await?;
            self.idle = Some(stream);
            Ok::<T, Error>(response)
        };
        let response = timeout(RPC_TIMEOUT, call).await.map_err(Unreachable::from_string)?;
        response.map_err(Unreachable::from_string)
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = StateAt;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let result: StreamAppendResult<Types> = self.call(Request::Append(request)).await?;
        Ok(result.map_err(Into::into))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(Request::Vote(request)).await?)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(self.call(Request::PreVote(request)).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        Snapshot { meta, snapshot }: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Ok(self.call(Request::Snapshot(vote, meta, snapshot)).await?)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        Ok(self.call(Request::Transfer(request)).await?)
    }
}
