//! Connects to a member by its ID.

use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;

use lessor::MemberId;

use super::frame::Connection;
use super::handshake::{Endpoint, Hello};
use crate::lock;

pub(super) struct Dialer {
    pub(super) endpoint: Endpoint,
    pub(super) own: Hello,
    addresses: Mutex<BTreeMap<MemberId, BTreeMap<Source, String>>>,
}

/// Where an address is from, in the order in which they are tried. The handshake verifies who responds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    LastWorking,
    /// Before those that the member gives, because it may be a tunnel that only this host has.
    Configured,
    /// From its handshake. It works before a quorum can commit the address.
    Announced,
    Replicated,
}

impl Dialer {
    pub(super) fn new(endpoint: Endpoint, own: Hello) -> Self {
        Self { endpoint, own, addresses: Mutex::default() }
    }

    pub(super) fn learn(&self, member: MemberId, source: Source, address: String) {
        lock(&self.addresses).entry(member).or_default().insert(source, address);
    }

    pub(super) async fn connect(&self, to: MemberId, is_rpc: bool) -> io::Result<Connection> {
        let known = lock(&self.addresses).get(&to).cloned().unwrap_or_default();
        let (hello, mut failures) = (self.own.to(to, is_rpc), BTreeMap::new());
        for address in known.into_values() {
            if failures.contains_key(&address) {
                continue;
            }
            match self.endpoint.connect(&address, &hello).await {
                Ok(connection) => {
                    self.learn(to, Source::LastWorking, address);
                    return Ok(connection);
                }
                Err(error) => failures.insert(address, error),
            };
        }
        let failures = failures.iter().map(|(address, error)| format!("{address}: {error}"));
        Err(io::Error::other(failures.collect::<Vec<_>>().join("; ")))
    }
}
