//! The ports that clients connect to: those of other clients, and of the members' servers.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Context, Poll, Wake};

use futures_core::Stream;
use lessor::MemberId;
use lessor_raft::internal::ByteStream;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::JoinHandle;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use super::addresses;
use super::monitor::{Connection, Monitor};
use super::process::Process;
use crate::host::socket::Socket;
use crate::host::time::WakerSlot;
use crate::host::{Shared, lock};
use crate::world::Endpoint;

/// Accepts the connections to one port of a client; see [`Client::listen`](crate::Client::listen).
///
/// It is also a `Stream` of them, which tonic's `serve_with_incoming` takes.
#[derive(Debug)]
pub struct Listener(pub(super) mpsc::UnboundedReceiver<DuplexStream>);

impl Listener {
    /// Waits for the next connection. Cancel-safe.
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

/// The ports, connections and calls in flight, which exist outside the clients' processes.
#[derive(Default)]
pub(super) struct ClientNetwork {
    /// The node for tasks that must neither pause nor end with a client.
    node: OnceLock<NodeHandle>,
    /// The clients' listeners, by client and port.
    ports: Mutex<BTreeMap<(usize, u16), Vec<Port>>>,
    /// The members' listeners, by member and port.
    servers: Mutex<BTreeMap<(MemberId, u16), MemberPort>>,
    monitor: Mutex<Option<Arc<dyn Monitor>>>,
    /// The wakers of both ends of each open connection.
    wakers: Mutex<Vec<Weak<WakerSlot>>>,
}

/// The number of the process that listens, and its listener.
type MemberPort = (u64, Arc<Accept>);

/// Accepts a connection, given the client's process and the server's end of the connection.
type Accept = dyn Fn(&Process, Origin, Socket) + Send + Sync;

/// How a client has connected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The client connected through the simulator's code, which sees its calls.
    Seam,
    /// The client connected through a socket of its own, so only the server sees its calls.
    Socket,
}

/// The listener on a port of a client.
pub(super) trait Acceptor: Send + Sync {
    fn is_open(&self) -> bool;
    fn accept(&self, network: &ClientNetwork, owner: &Process, socket: Socket, peer: SocketAddr);
}

impl Acceptor for mpsc::UnboundedSender<DuplexStream> {
    fn is_open(&self) -> bool {
        !self.is_closed()
    }

    fn accept(&self, network: &ClientNetwork, owner: &Process, socket: Socket, _: SocketAddr) {
        self.send(network.adapt(&owner.shared, socket)).expect("the port is open");
    }
}

#[derive(Clone)]
struct Port {
    owner: Process,
    address: IpAddr,
    acceptor: Arc<dyn Acceptor>,
}

/// Where on a client's machine a connection goes.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) port: u16,
    /// The loopback address that the client has dialled; `None` for the machine's own address.
    pub(super) loopback: Option<IpAddr>,
}

impl From<u16> for Target {
    fn from(port: u16) -> Self {
        Self { port, loopback: None }
    }
}

impl Port {
    fn is_open(&self) -> bool {
        self.owner.is_alive() && self.acceptor.is_open()
    }

    fn accepts(&self, loopback: Option<IpAddr>) -> bool {
        self.address.is_unspecified()
            || loopback.map_or(!self.address.is_loopback(), |dialled| {
                // `localhost` resolves to 127.0.0.1 alone, but must reach a listener on ::1.
                dialled == self.address || self.address == Ipv6Addr::LOCALHOST
            })
    }
}

impl ClientNetwork {
    pub(super) fn new(monitor: Option<Arc<dyn Monitor>>) -> Self {
        Self { monitor: Mutex::new(monitor), ..Self::default() }
    }

    pub(super) fn monitor(&self) -> Option<Arc<dyn Monitor>> {
        lock(&self.monitor).clone()
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.node.get_or_init(|| Handle::current().create_node().build()).spawn(task)
    }

    pub(super) fn listen(&self, owner: &Process, port: u16) -> io::Result<Listener> {
        let (backlog, accepted) = mpsc::unbounded_channel();
        self.add_port(owner, (Ipv4Addr::UNSPECIFIED, port).into(), Arc::new(backlog))
            .map(|()| Listener(accepted))
    }

    pub(super) fn add_port(
        &self,
        owner: &Process,
        address: SocketAddr,
        acceptor: Arc<dyn Acceptor>,
    ) -> io::Result<()> {
        let port = address.port();
        let mut ports = lock(&self.ports);
        let listeners = ports.entry((owner.client, port)).or_default();
        listeners.retain(Port::is_open);
        let ip = address.ip();
        let covers =
            |all: IpAddr, one: IpAddr| all.is_unspecified() && (all.is_ipv6() || one.is_ipv4());
        if listeners
            .iter()
            .any(|it| it.address == ip || covers(it.address, ip) || covers(ip, it.address))
        {
            let message = format!("this client already listens on port {port}; use another");
            return Err(io::Error::new(ErrorKind::AddrInUse, message));
        }
        listeners.push(Port { owner: owner.clone(), address: ip, acceptor });
        Ok(())
    }

    pub(super) async fn connect_to_client(
        &self,
        process: &Process,
        name: &str,
        target: Target,
        from_port: u16,
    ) -> io::Result<Socket> {
        let socket = self.dial(process, name, target, from_port).await;
        match &socket {
            Ok(_) => process.note("call", &format!("connects to {name}:{}", target.port)),
            Err(error) => process.note_error(&error.to_string()),
        }
        socket
    }

    /// Connects to a client without a line in the trace.
    pub(super) async fn dial(
        &self,
        process: &Process,
        name: &str,
        target: Target,
        from_port: u16,
    ) -> io::Result<Socket> {
        let shared = &process.shared;
        let from = process.client;
        let Target { port, loopback } = target;
        let error = |kind: ErrorKind, why: &str| {
            io::Error::new(kind, format!("cannot connect to {name}:{port}: {why}"))
        };
        let to = shared.world().clients.position(name);
        let to = to.ok_or_else(|| error(ErrorKind::NotFound, "no client has this name"))?;
        let reached = reach(process, Endpoint::Client(to)).await;
        reached.map_err(|kind| error(kind, "the network is down"))?;
        let mut open = lock(&self.ports).get(&(to, port)).cloned().unwrap_or_default();
        open.retain(Port::is_open);
        let listener = open
            .iter()
            .filter(|it| it.accepts(loopback))
            .min_by_key(|it| it.address.is_ipv6() != loopback.is_some_and(|it| it.is_ipv6()));
        let Some(Port { owner, acceptor, .. }) = listener else {
            let why = open.first().map_or("it does not listen".to_owned(), |other| {
                format!("it listens only on {}", other.address)
            });
            return Err(error(ErrorKind::ConnectionRefused, &why));
        };
        let [near, far] = self.open(process, Endpoint::Client(to));
        acceptor.accept(
            self,
            owner,
            far,
            (addresses::of(Endpoint::Client(from)), from_port).into(),
        );
        Ok(near)
    }

    pub(super) fn serve(&self, member: MemberId, port: u16, process: u64, accept: Arc<Accept>) {
        lock(&self.servers).insert((member, port), (process, accept));
    }

    pub(super) async fn connect_to_member(
        &self,
        process: &Process,
        member: MemberId,
        port: u16,
        origin: Origin,
    ) -> io::Result<Socket> {
        reach(process, Endpoint::Member(member)).await?;
        let server = lock(&self.servers).get(&(member, port)).cloned().filter(|(number, _)| {
            let mut world = process.shared.world();
            world.is_running(member, *number) && !world.refuses_connections(member)
        });
        let (_, accept) = server.ok_or(ErrorKind::ConnectionRefused)?;
        let [near, far] = self.open(process, Endpoint::Member(member));
        accept(process, origin, far);
        let Some(monitor) = self.monitor() else { return Ok(near) };
        let connection = Connection::new(process.clone(), member, near.link());
        Ok(near.with_decoder(monitor.decoder(connection)))
    }

    /// Relays a socket to a stream for a tokio task. Such a task must not own the socket, because tokio drops its tasks
    /// in no fixed order.
    pub(super) fn adapt(
        &self,
        shared: &Shared,
        mut socket: impl ByteStream + 'static,
    ) -> DuplexStream {
        let (stream, mut relay) = tokio::io::duplex(BUFFER_BYTES);
        self.spawn(shared.clone().with_teardowns(async move {
            // An error drops both streams, which their peers see as a close.
            let _ = tokio::io::copy_bidirectional(&mut relay, &mut socket).await;
        }));
        stream
    }

    /// Makes the tasks that wait on a connection check whether it has broken.
    pub(super) fn wake_all(&self) {
        lock(&self.wakers).iter().filter_map(Weak::upgrade).for_each(Wake::wake);
    }

    /// Frees what is still in flight at the end of a run.
    pub(super) fn shut_down(&self) {
        lock(&self.ports).clear();
        lock(&self.servers).clear();
        lock(&self.monitor).take();
        if let Some(node) = self.node.get() {
            Handle::current().kill(node.id());
        }
    }

    fn open(&self, process: &Process, to: Endpoint) -> [Socket; 2] {
        let ends = Socket::pair(&process.shared, Endpoint::Client(process.client), to);
        let mut wakers = lock(&self.wakers);
        wakers.retain(|waker| waker.strong_count() > 0);
        wakers.extend(ends.iter().flat_map(Socket::wakers));
        ends
    }
}

/// Waits for the response to a connection attempt.
async fn reach(process: &Process, to: Endpoint) -> Result<(), ErrorKind> {
    let shared = &process.shared;
    let from = Endpoint::Client(process.client);
    Socket::handshake(shared, from, to, || true).await;
    let is_unreachable = shared.world().clients.is_unreachable(shared.now(), from, to);
    if is_unreachable { Err(ErrorKind::NetworkUnreachable) } else { Ok(()) }
}

/// The buffer size for each direction of a relay.
const BUFFER_BYTES: usize = 64 << 10;
