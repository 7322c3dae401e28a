//! The ports of the servers. The simulator gives a member one, so a connection begins with the number of the port that
//! it is for.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use lessor::MemberId;
use lessor_raft::simulation::{Callback, Listener, Platform, Stream};
use lessor_sim::server::{Connections, Machine};
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, ReadBuf,
};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};

use crate::server::client::Client;

pub(crate) const CLIENTS: u16 = 2379;
pub(crate) const METRICS: u16 = 2381;
pub(crate) const NATIVE: u16 = 2382;
/// TCP keep-alive ends a half-open connection. Here that is any on which nothing has arrived for so long.
const KEEPALIVE: Duration = Duration::from_secs(3);

/// Returns `None` unless it has reached this process of the member.
pub(crate) async fn connect(client: &Client, process: usize, port: u16) -> Option<DuplexStream> {
    let member = client.model(|model| model.process(process).member);
    let connect = client.process.connect_to_member(member);
    let mut stream = tokio::time::timeout(Duration::from_secs(1), connect).await.ok()?.ok()?;
    client.model(|model| model.last_process(member)).filter(|last| *last == process)?;
    stream.write_u16(port).await.ok().map(|()| stream)
}

pub(crate) fn url(member: MemberId, port: u16) -> String {
    format!("http://member-{member}:{port}")
}

/// The operating system under a server, or under a client of the native port. Its tasks run on the process's tokio.
pub(crate) enum Host {
    Server(Machine, Mutex<BTreeMap<u16, mpsc::UnboundedSender<Stream>>>),
    /// It connects only to this process of a member.
    Client(Client, usize),
}

impl Host {
    /// Hands each connection to the listener of its port.
    pub(crate) async fn dispatch(self: Arc<Self>, mut connections: Connections) {
        while let Some((stream, _)) = connections.recv().await {
            let (host, timer) = (self.clone(), Box::pin(sleep(KEEPALIVE)));
            let mut stream = KeptAlive { stream, timer, heard: Instant::now() };
            tokio::spawn(async move {
                if let (Self::Server(_, ports), Ok(port)) = (&*host, stream.read_u16().await) {
                    // The listener closes when the server stops.
                    let _ = ports.lock().unwrap()[&port].send(Box::new(stream));
                }
            });
        }
    }
}

impl Platform for Host {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = match self {
                Self::Server(machine, _) => machine.connect(address).await?,
                Self::Client(client, process) => connect(client, *process, NATIVE)
                    .await
                    .ok_or(io::ErrorKind::ConnectionRefused)?,
            };
            Ok(Box::new(stream) as Stream)
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let Self::Server(_, ports) = self else { unreachable!("a client does not listen") };
        let (sender, mut accepted) = mpsc::unbounded_channel();
        ports.lock().unwrap().insert(address.rsplit_once(':').unwrap().1.parse().unwrap(), sender);
        Box::pin(async { Ok(stream::poll_fn(move |cx| accepted.poll_recv(cx)).map(Ok).boxed()) })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(sleep(duration))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()> {
        let task = tokio::spawn(async { work() });
        Box::pin(async { task.await.expect("the work has panicked") })
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated host")
    }
}

struct KeptAlive {
    stream: DuplexStream,
    timer: Pin<Box<Sleep>>,
    heard: Instant,
}

impl AsyncRead for KeptAlive {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Poll::Ready(result) = Pin::new(&mut self.stream).poll_read(cx, buffer) {
            self.heard = Instant::now();
            return Poll::Ready(result);
        }
        loop {
            ready!(self.timer.as_mut().poll(cx));
            let deadline = self.heard + KEEPALIVE;
            if deadline <= Instant::now() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
            self.timer.as_mut().reset(deadline);
        }
    }
}

impl AsyncWrite for KeptAlive {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
