//! A network with latency, black holes, and connections that stall, break or are half-open.

use std::collections::{BTreeMap, BTreeSet};
use std::future::{pending, ready};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use lessor::MemberId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use crate::storage::files::FileSystem;
use crate::transport::handshake::{Endpoint, Hello};
use crate::transport::platform::{Callback, Listener, Platform, Stream, TokioPlatform};
use crate::{Security, Tcp, Transport as _, lock};

pub(crate) const GROUP: &str = "leases";
/// The latency of bytes in each direction. Connecting takes no time.
pub(crate) const LATENCY: Duration = Duration::from_millis(2);

#[derive(Clone, Default, Debug)]
pub(crate) struct Network(Arc<Mutex<State>>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Direction {
    ToListener,
    ToDialler,
}

impl Direction {
    pub(crate) const BOTH: [Self; 2] = [Self::ToListener, Self::ToDialler];
}

#[derive(Default, Debug)]
struct State {
    listeners: BTreeMap<String, mpsc::UnboundedSender<io::Result<Stream>>>,
    black_holes: BTreeSet<String>,
    /// The address of each connection so far.
    dialled: Vec<String>,
    /// The connections before this one deliver nothing, not even their end.
    first_alive: usize,
    extra_latency: Duration,
    /// Whether the bytes to or from an address are held back. Each relay that holds some has a receiver.
    gates: BTreeMap<(String, Direction), watch::Sender<bool>>,
    relays: Vec<(String, AbortHandle)>,
    /// The address that a name has now, and how long a look-up takes.
    names: BTreeMap<String, (String, Duration)>,
    look_ups: usize,
}

impl State {
    fn gate(&mut self, address: &str, direction: Direction) -> &watch::Sender<bool> {
        self.gates.entry((address.to_owned(), direction)).or_default()
    }
}

impl Network {
    pub(super) fn endpoint(&self) -> Endpoint {
        Endpoint::new(Arc::new(self.clone()), Security::None)
    }

    pub(super) async fn start(&self, id: u64, address: &str, others: &[(u64, &str)]) -> Tcp {
        let own = Hello::of_member(GROUP, MemberId(id), address);
        let others = others.iter().map(|(id, address)| (MemberId(*id), (*address).to_owned()));
        Tcp::bind_on(self.endpoint(), own, address, others).await.unwrap()
    }

    /// A connection on which nothing was sent, and whose bytes arrive without latency.
    pub(super) fn open(&self, address: &str) -> DuplexStream {
        let (near, far) = tokio::io::duplex(1 << 10);
        lock(&self.0).listeners[address].send(Ok(Box::new(far))).unwrap();
        near
    }

    pub(super) fn fail_accept(&self, address: &str) {
        lock(&self.0).listeners[address].send(Err(io::Error::other("too many files"))).unwrap();
    }

    pub(crate) fn set_name(&self, name: &str, address: &str, delay: Duration) {
        lock(&self.0).names.insert(name.to_owned(), (address.to_owned(), delay));
    }

    pub(super) fn look_ups(&self) -> usize {
        lock(&self.0).look_ups
    }

    /// Loses the SYNs to an address. They are repeated each second.
    pub(super) fn black_hole(&self, address: &str) {
        lock(&self.0).black_holes.insert(address.to_owned());
    }

    pub(super) fn heal(&self) {
        lock(&self.0).black_holes.clear();
    }

    /// Makes all present connections half-open.
    pub(super) fn sever(&self) {
        let mut state = lock(&self.0);
        state.first_alive = state.dialled.len();
    }

    pub(super) fn delay(&self, by: Duration) {
        lock(&self.0).extra_latency = by;
    }

    /// Holds back the bytes of an address in one direction, or lets them pass.
    pub(crate) fn hold(&self, address: &str, direction: Direction, is_held: bool) {
        lock(&self.0).gate(address, direction).send_replace(is_held);
    }

    pub(crate) fn is_holding(&self, address: &str, direction: Direction) -> bool {
        lock(&self.0).gate(address, direction).receiver_count() > 0
    }

    /// Closes the connections to an address, and loses their bytes in flight.
    pub(crate) fn reset(&self, address: &str) {
        let relays = &mut lock(&self.0).relays;
        relays.extract_if(.., |(to, _)| to == address).for_each(|(_, relay)| relay.abort());
    }

    pub(crate) fn connections_to(&self, address: &str) -> usize {
        lock(&self.0).dialled.iter().filter(|dialled| *dialled == address).count()
    }

    async fn relay(
        self,
        connection: usize,
        gate: watch::Sender<bool>,
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) {
        let mut bytes = [0; 1 << 10];
        loop {
            let count = from.read(&mut bytes).await.unwrap_or(0);
            let extra = lock(&self.0).extra_latency;
            if *gate.borrow() {
                drop(gate.subscribe().wait_for(|is_held| !is_held).await);
            } else {
                sleep(LATENCY + extra).await;
            }
            if connection < lock(&self.0).first_alive {
                pending::<()>().await;
            }
            if count == 0 || to.write_all(&bytes[..count]).await.is_err() {
                return drop(to.shutdown().await);
            }
        }
    }
}

impl Platform for Network {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            while lock(&self.0).black_holes.contains(address) {
                sleep(Duration::from_secs(1)).await;
            }
            let mut state = lock(&self.0);
            let (near, inner) = tokio::io::duplex(1 << 16);
            let (outer, far) = tokio::io::duplex(1 << 16);
            let backlog = state.listeners.get(address);
            if backlog.is_none_or(|backlog| backlog.send(Ok(Box::new(far))).is_err()) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let inner = tokio::io::split(inner);
            let outer = tokio::io::split(outer);
            let halves = [(inner.0, outer.1), (outer.0, inner.1)];
            for ((from, to), direction) in halves.into_iter().zip(Direction::BOTH) {
                let gate = state.gate(address, direction).clone();
                let relay = tokio::spawn(self.clone().relay(state.dialled.len(), gate, from, to));
                state.relays.push((address.to_owned(), relay.abort_handle()));
            }
            state.dialled.push(address.to_owned());
            Ok(Box::new(near) as Stream)
        })
    }

    fn look_up(&self, name: &str) -> Option<BoxFuture<'static, io::Result<Vec<String>>>> {
        let (address, delay) = lock(&self.0).names.get(name)?.clone();
        let network = self.clone();
        Some(Box::pin(async move {
            lock(&network.0).look_ups += 1;
            sleep(delay).await;
            Ok(vec![address])
        }))
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let (backlog, mut incoming) = mpsc::unbounded_channel();
        lock(&self.0).listeners.insert(address.to_owned(), backlog);
        Box::pin(ready(Ok(stream::poll_fn(move |cx| incoming.poll_recv(cx)).boxed())))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        TokioPlatform::current().sleep(duration)
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        TokioPlatform::current().spawn_detached(task);
    }

    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()> {
        TokioPlatform::current().run_blocking(work)
    }

    fn files(&self) -> Arc<dyn FileSystem> {
        unreachable!("the transport has no files")
    }

    fn draw_keys(&self, _: lessor::Config) -> lessor::Config {
        unreachable!("the transport draws no keys")
    }

    fn unix_micros(&self) -> u64 {
        unreachable!("the transport reads no wall clock")
    }
}

/// Sends heartbeats, and returns whether one arrives within so many milliseconds.
pub(super) async fn reaches(from: &mut Tcp, (id, to): (u64, &mut Tcp), within_ms: u64) -> bool {
    let heartbeats = async {
        loop {
            from.send(MemberId(id), b"heartbeat".to_vec());
            // The transport learns announced addresses only while it receives.
            let _ = timeout(Duration::from_millis(10), from.recv()).await;
        }
    };
    tokio::select! {
        biased;
        _ = to.recv() => true,
        _ = timeout(Duration::from_millis(within_ms), heartbeats) => false,
    }
}
