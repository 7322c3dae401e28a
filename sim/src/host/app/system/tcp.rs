//! Joins a process's own sockets to the simulated network.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use lessor_sim_libc::{Attempt, Backlog, Wire};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::super::addresses;
use super::super::net::{Acceptor, ClientNetwork, Origin};
use super::super::process::Process;
use crate::host::socket::Socket;
use crate::world::Endpoint;

/// A TLS handshake begins with these, and no protocol of a member does.
const TLS_HANDSHAKE: [u8; 2] = [22, 3];

pub(super) fn connect(
    network: &Arc<ClientNetwork>,
    process: &Process,
    to: SocketAddr,
    attempt: Attempt,
) {
    let (own, process) = (network.clone(), process.clone());
    network.spawn(async move {
        match dial(&own, &process, to, attempt.port).await {
            Ok((socket, Endpoint::Member(_))) => {
                let _ = relay_to_member(&process, attempt.succeed(), socket).await;
            }
            Ok((socket, _)) => relay(attempt.succeed(), socket).await,
            Err(error) => attempt.fail(error.kind()),
        }
    });
}

pub(super) fn listen(network: &ClientNetwork, process: &Process, port: u16, backlog: Backlog) {
    if let Err(error) = network.add_port(process, port, Arc::new(backlog)) {
        process.note("call", &error.to_string());
    }
}

impl Acceptor for Backlog {
    fn is_open(&self) -> bool {
        self.is_open()
    }

    fn accept(&self, network: &ClientNetwork, _: &Process, socket: Socket, peer: SocketAddr) {
        // An error closes the connection.
        if let Ok(wire) = self.push(peer) {
            network.spawn(relay(wire, socket));
        }
    }
}

async fn dial(
    network: &ClientNetwork,
    process: &Process,
    to: SocketAddr,
    from_port: u16,
) -> io::Result<(Socket, Endpoint)> {
    let machine =
        addresses::find(&process.shared.world(), Endpoint::Client(process.client), to.ip());
    let (kind, why) = match machine {
        Some((name, endpoint @ Endpoint::Client(_))) => {
            return Ok((
                network.connect_to_client(process, &name, to.port(), from_port).await?,
                endpoint,
            ));
        }
        Some((name, endpoint @ Endpoint::Member(member)))
            if Some(to.port()) == process.member_port() =>
        {
            let connected =
                network.connect_to_member(process, member, to.port(), Origin::Socket).await;
            let note = |error: &io::Error| {
                process.note("call", &format!("cannot connect to {name}: {error}"));
            };
            return Ok((connected.inspect_err(note)?, endpoint));
        }
        Some((name, _)) => {
            (ErrorKind::ConnectionRefused, format!("{name} does not listen on that port"))
        }
        None => (ErrorKind::NetworkUnreachable, "no simulated machine has that address".to_owned()),
    };
    process.note("call", &format!("cannot connect to {to}: {why}; use `Client::member_addresses`"));
    // A loop that retries at once must let time pass.
    process.shared.time.sleep(std::time::Duration::ZERO).await;
    Err(kind.into())
}

async fn relay_to_member(process: &Process, mut wire: Wire, mut socket: Socket) -> io::Result<()> {
    // In all protocols of a member the client sends first.
    let mut first = Vec::with_capacity(4 << 10);
    tokio::select! {
        biased;
        read = wire.read_buf(&mut first) => {
            read?;
            if first.starts_with(&TLS_HANDSHAKE) {
                let what = "starts TLS with a member, which has no certificate. Turn TLS off in the test's settings";
                process.shared.abort(process.client, what);
            }
            socket.write_all(&first).await?;
        }
        read = socket.read_u8() => wire.write_u8(read?).await?,
    }
    relay(wire, socket).await;
    Ok(())
}

pub(super) async fn relay(mut wire: Wire, mut socket: Socket) {
    // An error drops both, which tells their other ends.
    let _ = tokio::io::copy_bidirectional(&mut wire, &mut socket).await;
}
