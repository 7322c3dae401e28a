//! The operating system under `lessor-raft`: sockets, timers, tasks and the store's file.

use std::future::{pending, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use lessor::{MemberId, Request};
use lessor_raft::internal::{Callback, FileSystem, Listener, Platform, Stream};
use madsim::runtime::NodeHandle;
use tokio::sync::mpsc;

use super::socket::Socket;
use super::task::spawn;
use super::{Shared, lock, spin};
use crate::judge::Kind;
use crate::world::Endpoint;

pub(super) struct SimPlatform {
    shared: Shared,
    member: MemberId,
    /// The node and number of the member's process. `None` for an operator's command on its machine.
    process: Option<(NodeHandle, u64)>,
}

/// The listener at an address, and the queue of its incoming connections.
pub(super) type Listening = (MemberId, mpsc::UnboundedSender<Socket>);

impl SimPlatform {
    /// Returns the platform of the member's current process. Call it from that process.
    pub(super) fn of_member(shared: &Shared, member: MemberId) -> Arc<Self> {
        let node = madsim::runtime::Handle::current().get_node(madsim::plugin::node());
        let process = shared.world().process_number(member);
        Self::of_process(shared, member, node.expect("it is running"), process)
    }

    pub(super) fn of_process(
        shared: &Shared,
        member: MemberId,
        node: NodeHandle,
        process: u64,
    ) -> Arc<Self> {
        Arc::new(Self { shared: shared.clone(), member, process: Some((node, process)) })
    }

    pub(super) fn of_operator(shared: &Shared, member: MemberId) -> Arc<Self> {
        Arc::new(Self { shared: shared.clone(), member, process: None })
    }
}

impl Platform for SimPlatform {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let (to, backlog) =
                lock(&self.shared.listeners).get(address).cloned().ok_or_else(refused)?;
            let [source, target] = [self.member, to].map(Endpoint::Member);
            let has_address = || self.shared.world().address(to) == address;
            Socket::handshake(&self.shared, source, target, has_address).await;
            if backlog.is_closed() || self.shared.world().refuses_connections(to) {
                return Err(refused());
            }
            let [near, far] = Socket::pair(&self.shared, source, target);
            backlog.send(far).map_err(|_| refused())?;
            Ok(Box::new(near) as Stream)
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        let (backlog, mut incoming) = mpsc::unbounded_channel();
        lock(&self.shared.listeners).insert(address.to_owned(), (self.member, backlog));
        let shared = self.shared.clone();
        let member = self.member;
        let open = Arc::new(());
        let accept = move |cx: &mut Context<'_>| {
            if !incoming.is_empty()
                && shared.world().lacks_descriptors(member, Arc::strong_count(&open))
            {
                return Poll::Ready(Some(Err(io::Error::other("too many open files"))));
            }
            let accepted = |socket: Socket| Ok(Box::new(socket.counted_by(&open)) as Stream);
            incoming.poll_recv(cx).map(|socket| socket.map(accepted))
        };
        Box::pin(ready(Ok(stream::poll_fn(accept).boxed())))
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.shared.time.sleep(duration))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        let Some((node, process)) = &self.process else { return drop(spawn(task)) };
        // A client may still hold the handle of a process that was killed.
        let is_running = self.shared.world().is_running(self.member, *process);
        if is_running {
            drop(node.spawn(spin::detect(self.shared.clone(), self.member, task)));
        }
    }

    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()> {
        work();
        if self.shared.world().power_is_off(self.member) {
            self.shared.update(|world| world.power_lost(self.member));
            return Box::pin(pending());
        }
        self.sleep(Duration::ZERO)
    }

    fn files(&self) -> Arc<dyn FileSystem> {
        self.shared.world().disk(self.member).files(0)
    }

    fn draw_keys(&self, config: lessor::Config) -> lessor::Config {
        let draw = || self.shared.world().draw_for_store();
        config.with_hash_key(u128::from(draw())).with_id_salt(draw())
    }

    fn unix_micros(&self) -> u64 {
        self.shared.time.unix_micros()
    }

    fn observe_request(&self, request: &Request) -> Option<Callback> {
        let shared = self.shared.clone();
        let member = self.member;
        let request = request.clone();
        let call = shared.update(|world| world.remote_request(member, &request));
        let call = RemoteCall { shared, member, call, request, is_cancelled: true };
        Some(Box::new(move || call.complete()))
    }
}

impl fmt::Debug for SimPlatform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the machine of member {}", self.member)
    }
}

/// Reports the end of a remote request when dropped.
struct RemoteCall {
    shared: Shared,
    member: MemberId,
    call: u64,
    request: Request,
    is_cancelled: bool,
}

impl RemoteCall {
    fn complete(mut self) {
        self.is_cancelled = false;
    }
}

impl Drop for RemoteCall {
    fn drop(&mut self) {
        let mut world = self.shared.world();
        if !world.has_ended() && !std::thread::panicking() {
            let call = self.call;
            let request = &self.request;
            let given_up = self.is_cancelled;
            world.emit(Some(self.member), Kind::ForwardingEnded { call, request, given_up });
        }
    }
}
