//! Byte streams between clients. The world decides how long their bytes take.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_core::Stream;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::sync::{Notify, mpsc};

use super::member_link::MemberPorts;
use super::process::Process;
use crate::host::{Shared, lock};

/// Accepts the connections to one port of a client; see [`Client::listen`](crate::Client::listen).
///
/// It is also a `Stream` of them, which tonic's `serve_with_incoming` takes.
#[derive(Debug)]
pub struct Listener(pub(super) mpsc::UnboundedReceiver<DuplexStream>);

impl Listener {
    /// Waits for the next connection. Cancelling it loses none.
    ///
    /// # Errors
    ///
    /// If the listener has outlived its process.
    pub async fn accept(&mut self) -> io::Result<DuplexStream> {
        self.0.recv().await.ok_or_else(|| ErrorKind::NotConnected.into())
    }
}

impl Stream for Listener {
    type Item = io::Result<DuplexStream>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(cx).map(|stream| stream.map(Ok))
    }
}

/// What is in flight outside the clients' processes.
#[derive(Default)]
pub(super) struct ClientNetwork {
    pub(super) members: MemberPorts,
    /// Its tasks neither pause nor end with a client.
    node: OnceLock<NodeHandle>,
    /// By client and port.
    ports: Mutex<BTreeMap<(usize, u16), Port>>,
    /// Breaks each client's streams.
    resets: Mutex<BTreeMap<usize, Arc<Notify>>>,
}

struct Port {
    owner: Process,
    backlog: mpsc::UnboundedSender<DuplexStream>,
}

impl Port {
    fn is_open(&self) -> bool {
        self.owner.is_alive() && !self.backlog.is_closed()
    }
}

impl ClientNetwork {
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.node.get_or_init(|| Handle::current().create_node().build()).spawn(task)
    }

    pub(super) fn listen(&self, owner: &Process, port: u16) -> io::Result<Listener> {
        let mut ports = lock(&self.ports);
        if ports.get(&(owner.client, port)).is_some_and(Port::is_open) {
            let message = format!("this client already listens on port {port}; use another");
            return Err(io::Error::new(ErrorKind::AddrInUse, message));
        }
        let (backlog, accepted) = mpsc::unbounded_channel();
        ports.insert((owner.client, port), Port { owner: owner.clone(), backlog });
        Ok(Listener(accepted))
    }

    pub(super) async fn connect(
        &self,
        process: &Process,
        name: &str,
        port: u16,
    ) -> io::Result<DuplexStream> {
        let (shared, from) = (&process.shared, process.client);
        let error = |kind: ErrorKind, why: &str| {
            let message = format!("cannot connect to {name}:{port}: {why}");
            shared.world().client_note(from, "call", &message);
            io::Error::new(kind, message)
        };
        let to = shared.world().client_named(name);
        let to = to.ok_or_else(|| error(ErrorKind::NotFound, "no client has this name"))?;
        let latency = shared.update(|world| world.client_transmits(from, to));
        shared.time.sleep(latency).await;
        if [from, to].iter().any(|end| !shared.world().client_disconnect_left(*end).is_zero()) {
            return Err(error(ErrorKind::NetworkUnreachable, "the network is down"));
        }
        let port_of_peer = lock(&self.ports)
            .get(&(to, port))
            .filter(|it| it.is_open())
            .map(|it| it.backlog.clone());
        let backlog = port_of_peer
            .ok_or_else(|| error(ErrorKind::ConnectionRefused, "it does not listen"))?;
        let ((near, near_link), (far, far_link)) =
            (tokio::io::duplex(BUFFER), tokio::io::duplex(BUFFER));
        backlog.send(far).expect("the port is open");
        shared.world().client_note(from, "call", &format!("connects to {name}:{port}"));
        self.link(shared.clone(), (from, near_link), (to, far_link));
        Ok(near)
    }

    pub(super) fn disconnect(&self, client: usize) {
        if let Some(reset) = lock(&self.resets).get(&client) {
            reset.notify_waiters();
        }
    }

    /// Completes when the client is next disconnected.
    pub(super) fn reset_of(&self, client: usize) -> impl Future<Output = ()> + use<> {
        lock(&self.resets).entry(client).or_default().clone().notified_owned()
    }

    /// Frees what is still in flight at the end of a run.
    pub(super) fn shut_down(&self) {
        lock(&self.ports).clear();
        self.members.close();
        if let Some(node) = self.node.get() {
            Handle::current().kill(node.id());
        }
    }

    /// Carries bytes both ways, until both ends have closed or either client is disconnected.
    fn link(
        &self,
        shared: Shared,
        (a, a_end): (usize, DuplexStream),
        (b, b_end): (usize, DuplexStream),
    ) {
        let (a_reset, b_reset) = (self.reset_of(a), self.reset_of(b));
        let ((from_a, to_a), (from_b, to_b)) = (tokio::io::split(a_end), tokio::io::split(b_end));
        self.spawn(shared.clone().with_teardowns(async move {
            let one_way = async |from, source, to, mut sink: tokio::io::WriteHalf<DuplexStream>| {
                carry(&shared, source, &mut sink, || {
                    shared.update(|world| world.client_transmits(from, to))
                })
                .await?;
                sink.shutdown().await
            };
            let (there, back) = (one_way(a, from_a, b, to_b), one_way(b, from_b, a, to_a));
            tokio::select! {
                biased;
                () = a_reset => {}
                () = b_reset => {}
                _ = futures_util::future::join(there, back) => {}
            }
        }));
    }
}

/// Ends once the sender has closed, or a write finds that the receiver has.
pub(super) async fn carry(
    shared: &Shared,
    mut source: impl AsyncRead + Unpin,
    mut sink: impl AsyncWrite + Unpin,
    latency: impl Fn() -> Duration,
) -> io::Result<()> {
    let mut packet = Vec::with_capacity(BUFFER);
    loop {
        packet.clear();
        source.read_buf(&mut packet).await?;
        shared.time.sleep(latency()).await;
        if packet.is_empty() {
            return Ok(());
        }
        sink.write_all(&packet).await?;
    }
}

/// In bytes, for each end and direction. A writer waits once it is full.
pub(super) const BUFFER: usize = 64 << 10;
