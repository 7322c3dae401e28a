//! Joins a process's own sockets to the simulated network.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lessor_sim_libc::{Attempt, Backlog};

use super::super::addresses;
use super::super::net::{Acceptor, ClientNetwork, Origin, Target};
use super::super::process::Process;
use super::relay::relay;
use crate::host::socket::Socket;
use crate::world::Endpoint;

/// A TLS handshake begins with these bytes, and no protocol of a member does.
const TLS_HANDSHAKE: [u8; 2] = [22, 3];
/// Linux's connect timeout, with the default `tcp_syn_retries`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(127);

pub(super) const OUT_OF_DESCRIPTORS: &str = "cannot open a socket, because the test program has too many open files. Raise \
`ulimit -n` or lower `LESSOR_SIM_THREADS`, unless the client leaks them";

pub(super) fn connect(
    network: &Arc<ClientNetwork>,
    process: &Process,
    to: SocketAddr,
    attempt: Attempt,
) {
    let mut world = process.shared.world();
    world.clients[process.client].connected_in = Some(process.number);
    drop(world);
    let own = network.clone();
    let process = process.clone();
    network.spawn(async move {
        let shared = process.shared.clone();
        let limit = attempt.options().user_timeout().unwrap_or(CONNECT_TIMEOUT).min(CONNECT_TIMEOUT);
        let dialled = tokio::select! {
            biased;
            dialled = dial(&own, &process, to, attempt.port) => dialled,
            () = shared.time.sleep(limit) => Err(ErrorKind::TimedOut.into()),
        };
        match dialled {
            Ok((socket, endpoint)) => {
                let refuse_tls = |first: &[u8]| {
                    if endpoint.member().is_some() && first.starts_with(&TLS_HANDSHAKE) {
                        let what = "starts TLS with a member, which has no certificate. Turn TLS off in the test's settings";
                        process.shared.abort(process.client, what);
                    }
                };
                relay(shared, attempt.succeed(), socket, refuse_tls).await;
            }
            Err(error) => attempt.fail(error.kind()),
        }
    });
}

pub(super) fn listen(
    network: &ClientNetwork,
    process: &Process,
    address: SocketAddr,
    backlog: Backlog,
) {
    if let Err(error) = network.add_port(process, address, Arc::new(backlog)) {
        process.note_error(&error.to_string());
    }
}

impl Acceptor for Backlog {
    fn is_open(&self) -> bool {
        self.is_open()
    }

    fn accept(&self, network: &ClientNetwork, owner: &Process, socket: Socket, peer: SocketAddr) {
        match self.push(peer) {
            Ok(wire) => drop(network.spawn(relay(owner.shared.clone(), wire, socket, |_| {}))),
            Err(error) if lessor_sim_libc::is_out_of_descriptors(&error) => {
                owner.shared.abort(owner.client, OUT_OF_DESCRIPTORS);
            }
            // The connection closes.
            Err(_) => {}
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
            let target = Target { port: to.port(), loopback: addresses::loopback(to.ip()) };
            return Ok((
                network.connect_to_client(process, &name, target, from_port).await?,
                endpoint,
            ));
        }
        Some((name, endpoint @ Endpoint::Member(member)))
            if Some(to.port()) == process.member_port() =>
        {
            let connected =
                network.connect_to_member(process, member, to.port(), Origin::Socket).await;
            let note = |error: &io::Error| {
                process.note_error(&format!("cannot connect to {name}: {error}"));
            };
            return Ok((connected.inspect_err(note)?, endpoint));
        }
        Some((name, _)) => {
            (ErrorKind::ConnectionRefused, format!("{name} does not listen on that port"))
        }
        None => (ErrorKind::NetworkUnreachable, "no simulated machine has that address".to_owned()),
    };
    process.note_error(&format!("cannot connect to {to}: {why}; use `Client::member_addresses`"));
    // A loop that retries at once must let time pass.
    process.shared.time.sleep(Duration::ZERO).await;
    Err(kind.into())
}
