//! Byte streams, timers, tasks and files: all that a member needs from the system, and all that a simulation replaces.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::{AbortHandle, BoxFuture, abortable};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use lessor::driver::{Runtime, TokioRuntime};
use lessor::internal::simulation::ExecutorPlatform;
use lessor::{Instant, Request};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tracing::Instrument as _;

use crate::storage::files::{FileSystem, SystemFiles};

/// The operating system of a member.
pub trait Platform: Debug + Send + Sync {
    /// Opens a connection.
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>>;
    /// Accepts connections.
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>>;
    /// Waits, on a monotonic clock.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
    /// Starts a task.
    fn spawn_detached(&self, task: BoxFuture<'static, ()>);
    /// Runs work that blocks.
    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()>;
    /// Returns the file system.
    fn files(&self) -> Arc<dyn FileSystem>;
    /// Fills in the random keys that `config` lacks.
    fn draw_keys(&self, config: lessor::Config) -> lessor::Config;
    /// The wall clock, in microseconds since 1970.
    fn unix_micros(&self) -> u64;

    /// Returns a look-up of the address's host name, which starts when it is polled. It yields addresses for
    /// [`connect`](Self::connect). `None` means that `connect` takes the address as it is.
    fn look_up(&self, _address: &str) -> Option<BoxFuture<'static, io::Result<Vec<String>>>> {
        None
    }

    /// Returns the platform that the executors of handles use in place of tokio, if any.
    fn executor(&self) -> Option<Arc<dyn ExecutorPlatform>> {
        None
    }

    /// Notes a request that a client sends, or that a member has received from another. At a member, the callback runs
    /// when the request has a response, and is dropped if the request is cancelled.
    fn observe_request(&self, _request: &Request) -> Option<Callback> {
        None
    }

    /// Notes how many calls a client holds. An idle one has none.
    fn observe_pending(&self, _count: &dyn Fn() -> usize) {}
}

/// A function to call once.
pub type Callback = Box<dyn FnOnce() + Send>;
/// A connection.
pub type Stream = Box<dyn ByteStream>;
/// Incoming connections.
pub type Listener = BoxStream<'static, io::Result<Stream>>;

/// Both directions of a connection.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// Cancels its task when dropped.
pub(crate) struct Task(AbortHandle);

impl Task {
    pub(crate) fn spawn(
        platform: &dyn Platform,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let (work, handle) = abortable(work.in_current_span());
        let running = Self(handle.clone());
        platform.spawn_detached(Box::pin(async move {
            let _ = work.await;
            drop(running);
        }));
        Self(handle)
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.0.is_aborted()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Awaits `work` with a timeout. The timer is set only if the work has to wait.
pub(crate) async fn timeout<T>(
    platform: &dyn Platform,
    duration: Duration,
    work: impl Future<Output = T>,
) -> io::Result<T> {
    tokio::select! {
        biased;
        result = work => Ok(result),
        () = async { platform.sleep(duration).await } => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// The work is submitted before the result is awaited.
pub(crate) fn run_blocking<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
    platform: &dyn Platform,
    work: F,
) -> impl Future<Output = T> + Send + use<T, F> {
    let (sender, result) = oneshot::channel();
    let running = platform.run_blocking(Box::new(move || drop(sender.send(work()))));
    async move {
        running.await;
        result.await.expect("the work has run")
    }
}

/// Tokio's clock, with the threads of a platform.
#[derive(Clone)]
pub(crate) struct PlatformRuntime(pub(crate) TokioRuntime, pub(crate) Arc<dyn Platform>);

impl Runtime for PlatformRuntime {
    fn now(&self) -> Instant {
        self.0.now()
    }

    fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> + Send {
        self.0.sleep_until(deadline)
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        run_blocking(&*self.1, work)
    }

    fn simulated_platform(&self) -> Option<Arc<dyn ExecutorPlatform>> {
        self.1.executor()
    }
}

/// The real machine.
#[derive(Debug)]
pub struct TokioPlatform(tokio::runtime::Handle);

impl TokioPlatform {
    /// Returns a platform that spawns its tasks on the current tokio runtime.
    #[must_use]
    pub fn current() -> Self {
        Self(tokio::runtime::Handle::current())
    }
}

impl Platform for TokioPlatform {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move { without_delay(TcpStream::connect(address).await?).map(boxed) })
    }

    fn look_up(&self, address: &str) -> Option<BoxFuture<'static, io::Result<Vec<String>>>> {
        let name = address.parse::<SocketAddr>().is_err().then(|| address.to_owned())?;
        Some(Box::pin(async move {
            Ok(tokio::net::lookup_host(name).await?.map(|found| found.to_string()).collect())
        }))
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            Ok(incoming(TcpListener::bind(address).await?).map(|stream| stream.map(boxed)).boxed())
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        drop(self.0.spawn(task));
    }

    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()> {
        Box::pin(TokioRuntime::new().run_blocking(work))
    }

    fn files(&self) -> Arc<dyn FileSystem> {
        Arc::new(SystemFiles)
    }

    fn draw_keys(&self, config: lessor::Config) -> lessor::Config {
        config.with_drawn_keys()
    }

    fn unix_micros(&self) -> u64 {
        unix_micros()
    }
}

/// The microseconds since 1970 on the system's clock.
pub(crate) fn unix_micros() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    elapsed.as_micros().try_into().unwrap_or(0)
}

/// Both ends write small frames. Nagle's algorithm would hold the second one back for a delayed ACK, 40 ms.
fn without_delay(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true).map(|()| stream)
}

fn incoming(listener: TcpListener) -> impl stream::Stream<Item = io::Result<TcpStream>> {
    let accepted = stream::poll_fn(move |cx| listener.poll_accept(cx).map(Some));
    accepted.map(|accepted| without_delay(accepted?.0))
}

fn boxed(stream: TcpStream) -> Stream {
    Box::new(stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn accepted_sockets_have_nodelay() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _caller = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        assert!(incoming(listener).next().await.unwrap().unwrap().nodelay().unwrap());
    }
}
