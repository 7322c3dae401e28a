//! Connects to a member by its ID, racing its addresses as Happy Eyeballs does.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lessor::MemberId;

use super::frame::Connection;
use super::handshake::{Endpoint, HANDSHAKE_TIMEOUT, Hello};
use super::platform::timeout;
use crate::lock;

/// The head start of an address over the next. While the preferred one responds, the others see no connection.
const STAGGER: Duration = Duration::from_millis(100);
/// After so many staggers each address is dialled again, since the system repeats a lost SYN only after a second.
const STAGGERS_PER_ROUND: u128 = 5;

pub(super) struct Dialer {
    pub(super) endpoint: Endpoint,
    pub(super) own: Hello,
    addresses: Mutex<BTreeMap<MemberId, BTreeMap<Source, String>>>,
}

/// Where an address is from, in the order in which they are dialled. The handshake verifies who responds.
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

    /// The first completed handshake wins. Fails when all attempts have, or after the timeout of the first.
    pub(super) async fn connect(&self, to: MemberId, is_rpc: bool) -> io::Result<Connection> {
        let hello = &self.own.to(to, is_rpc);
        let dial = |address: String| async move {
            (self.endpoint.connect(&address, hello).await, address)
        };
        let (mut attempts, mut waiting) = (FuturesUnordered::new(), VecDeque::new());
        let mut failures = BTreeMap::new();
        for stagger in 0..HANDSHAKE_TIMEOUT.as_millis() / STAGGER.as_millis() {
            if stagger % STAGGERS_PER_ROUND == 0 {
                waiting = self.addresses(to);
                for address in &waiting {
                    failures.entry(address.clone()).or_insert(io::ErrorKind::TimedOut.into());
                }
            }
            attempts.extend(waiting.pop_front().map(dial));
            let race = async {
                loop {
                    match attempts.next().await? {
                        (Ok(connection), address) => return Some((connection, address)),
                        (Err(error), address) => failures.insert(address, error),
                    };
                    attempts.extend(waiting.pop_front().map(dial));
                }
            };
            let Ok(winner) = timeout(&*self.endpoint.platform, STAGGER, race).await else {
                continue;
            };
            let Some((connection, address)) = winner else { break };
            self.learn(to, Source::LastWorking, address);
            return Ok(connection);
        }
        let failures = failures.iter().map(|(address, error)| format!("{address}: {error}"));
        Err(io::Error::other(failures.collect::<Vec<_>>().join("; ")))
    }

    /// Each address once, the preferred one first.
    fn addresses(&self, member: MemberId) -> VecDeque<String> {
        let mut distinct = VecDeque::new();
        for address in lock(&self.addresses).get(&member).into_iter().flat_map(BTreeMap::values) {
            if !distinct.contains(address) {
                distinct.push_back(address.clone());
            }
        }
        distinct
    }
}
