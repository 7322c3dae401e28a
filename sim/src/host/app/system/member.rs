//! The operating system of a custom host. Its sockets reach those of the other members.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use lessor::MemberId;
use lessor_sim_libc::{Attempt, Backlog, Call};
use tokio::sync::mpsc;

use super::super::addresses;
use super::kernel::Kernel;
use super::relay::relay;
use super::tcp::OUT_OF_DESCRIPTORS;
use crate::host::socket::Socket;
use crate::host::task::spawn;
use crate::host::time::WakerSlot;
use crate::host::{Shared, lock};
use crate::world::Endpoint;

pub(in crate::host::app) struct MemberSystem {
    kernel: Kernel,
    shared: Shared,
    member: MemberId,
}

impl MemberSystem {
    pub(in crate::host::app) fn new(
        shared: &Shared,
        member: MemberId,
        driver: &Arc<WakerSlot>,
    ) -> Self {
        let kernel = Kernel::new(shared, Endpoint::Member(member), driver, None);
        Self { kernel, shared: shared.clone(), member }
    }

    pub(in crate::host::app) fn configure(&self, runtime: &mut tokio::runtime::Builder) {
        self.kernel.configure(runtime);
    }

    pub(in crate::host::app) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        self.kernel.within(work)
    }

    /// Handles the libc calls of the last turn. Call it from a task of the member, so that the connections pause and
    /// end with its process.
    pub(in crate::host::app) fn finish_turn(&self) {
        self.kernel.finish_turn(|call| match call {
            Call::Connect(to, attempt) => {
                spawn(connect(self.shared.clone(), self.member, to, attempt));
            }
            Call::Listen(address, backlog) => self.listen(address, backlog),
            // The simulator stops a host through its seat.
            Call::CatchSigterm => {}
            Call::Refused(why) => panic!("member {}: {why}", self.member),
            Call::OutOfDescriptors => panic!("member {} {OUT_OF_DESCRIPTORS}", self.member),
        });
    }

    pub(in crate::host::app) fn end(&self) {
        self.kernel.end();
    }

    fn listen(&self, own: SocketAddr, backlog: Backlog) {
        let shared = self.shared.clone();
        let (sender, mut incoming) = mpsc::unbounded_channel::<Socket>();
        lock(&self.shared.listeners)
            .insert(address(self.member, own.port()), (self.member, sender));
        spawn(async move {
            // An error closes the connection, and refuses later ones.
            while let Some(socket) = incoming.recv().await
                && let Ok(wire) = backlog.push((addresses::of(socket.peer()), 0).into())
            {
                spawn(relay(shared.clone(), wire, socket, |_| {}));
            }
        });
    }
}

async fn connect(shared: Shared, from: MemberId, to: SocketAddr, attempt: Attempt) {
    match dial(&shared, from, to).await {
        Ok(socket) => relay(shared, attempt.succeed(), socket, |_| {}).await,
        Err(error) => attempt.fail(error.kind()),
    }
}

async fn dial(shared: &Shared, from: MemberId, to: SocketAddr) -> io::Result<Socket> {
    let source = Endpoint::Member(from);
    let machine = addresses::find(&shared.world(), source, to.ip());
    let Some((_, target @ Endpoint::Member(member))) = machine else {
        panic!("member {from} connects to {to}, which is no member; use `member_name`");
    };
    Socket::handshake(shared, source, target, || true).await;
    let listener = lock(&shared.listeners).get(&address(member, to.port())).cloned();
    let (_, backlog) = listener.filter(|(_, it)| !it.is_closed()).ok_or(REFUSED)?;
    let [near, far] = Socket::pair(shared, source, target);
    backlog.send(far.of_custom_host()).map_err(|_| REFUSED)?;
    Ok(near.of_custom_host())
}

fn address(member: MemberId, port: u16) -> String {
    format!("{}:{port}", addresses::member_name(member))
}

const REFUSED: ErrorKind = ErrorKind::ConnectionRefused;
