//! The host names, IP addresses and ports of the simulated machines.
#![cfg_attr(
    not(all(tokio_unstable, target_os = "linux")),
    allow(dead_code, reason = "sockets are simulated only on Linux, with tokio")
)]

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use lessor::MemberId;

use crate::world::{Endpoint, World};

/// The port of a server program, the same as etcd's.
pub(super) const SERVER_PORT: u16 = 2379;
/// The port for `lessor_raft::connect`.
pub(super) const NATIVE_PORT: u16 = 7401;

/// The base of the members' addresses. RFC 2544 reserves this block for tests, so no program's own settings name one of
/// them by chance.
const MEMBERS: u32 = Ipv4Addr::new(198, 18, 0, 0).to_bits();
const CLIENTS: u32 = Ipv4Addr::new(198, 19, 0, 1).to_bits();

pub(super) fn member_port(has_servers: bool) -> u16 {
    if has_servers { SERVER_PORT } else { NATIVE_PORT }
}

/// The name by which a member's machine is reached from the others, in a testbed [on tokio](crate::host::Testbed::on_tokio).
#[must_use]
pub fn member_name(member: MemberId) -> String {
    format!("member-{member}")
}

pub(super) fn of(endpoint: Endpoint) -> Ipv4Addr {
    let offset = |number: u64| u32::try_from(number).expect("there are few machines");
    Ipv4Addr::from_bits(match endpoint {
        Endpoint::Client(client) => CLIENTS + offset(client as u64),
        Endpoint::Member(member) => MEMBERS + offset(member.0),
    })
}

pub(super) fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::other(format!("{address:?} is not HOST:PORT")))
}

/// The addresses of all machines, by their names in lower case.
pub(super) fn hosts(world: &World) -> BTreeMap<String, Ipv4Addr> {
    machines(world).map(|(name, endpoint)| (name.to_ascii_lowercase(), of(endpoint))).collect()
}

/// The machine that `from` reaches at this address, and its name.
pub(super) fn find(world: &World, from: Endpoint, address: IpAddr) -> Option<(String, Endpoint)> {
    let address = if loopback(address).is_some() { of(from).into() } else { address };
    machines(world).find(|(_, endpoint)| of(*endpoint) == address)
}

/// The loopback address that a connection to this address reaches, if it stays on that interface.
pub(super) fn loopback(address: IpAddr) -> Option<IpAddr> {
    match address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Some(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Some(Ipv6Addr::LOCALHOST.into()),
        IpAddr::V4(_) | IpAddr::V6(_) => address.is_loopback().then_some(address),
    }
}

fn machines(world: &World) -> impl Iterator<Item = (String, Endpoint)> {
    let clients = world.clients.names().iter().cloned().zip((0..).map(Endpoint::Client));
    clients.chain(world.servers().into_iter().map(|it| (member_name(it), Endpoint::Member(it))))
}
