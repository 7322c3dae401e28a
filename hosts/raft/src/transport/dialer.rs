//! Connects to a member by its ID, racing its addresses as Happy Eyeballs does.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Mutex;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lessor::MemberId;

use super::frame::Connection;
use super::handshake::{
    ANY_MEMBER, Callee, Endpoint, HANDSHAKE_TIMEOUT, Hello, Refusal, RefusalKind,
};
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
    stores: Mutex<BTreeMap<MemberId, Callee>>,
    /// For each member that cannot be reached, another process that responds at one of its addresses.
    occupied: Mutex<BTreeMap<MemberId, Occupant>>,
}

#[derive(Clone)]
pub(super) struct Occupant {
    pub(super) address: String,
    /// The member's ID if the process has it too, and otherwise [`ANY_MEMBER`].
    pub(super) id: MemberId,
}

/// Where an address is from, in the order in which they are dialled. The handshake verifies who responds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Source {
    LastWorking,
    /// The configured address precedes those that the member gives, because it may be a tunnel that only this host has.
    Configured,
    /// The address from the member's handshake. It works before a quorum can commit the address.
    Announced,
    Replicated,
}

impl Dialer {
    pub(super) fn new(endpoint: Endpoint, own: Hello) -> Self {
        Self {
            endpoint,
            own,
            addresses: Mutex::default(),
            stores: Mutex::default(),
            occupied: Mutex::default(),
        }
    }

    pub(super) fn learn(&self, member: MemberId, source: Source, address: String) {
        lock(&self.addresses).entry(member).or_default().insert(source, address);
    }

    /// Returns the store that was expected before.
    pub(super) fn expect(&self, member: MemberId, callee: Callee) -> Option<u32> {
        lock(&self.stores).insert(member, callee).map(|earlier| earlier.store)
    }

    pub(super) fn knows_store(&self, member: MemberId) -> bool {
        lock(&self.stores).contains_key(&member)
    }

    pub(super) fn occupant(&self, member: MemberId) -> Option<Occupant> {
        lock(&self.occupied).get(&member).cloned()
    }

    /// The first completed handshake wins. Fails when all attempts have, or after the timeout of the first.
    pub(super) async fn connect(&self, to: MemberId, is_rpc: bool) -> io::Result<Connection> {
        let mut hello = self.own.to(to, is_rpc);
        // Each message names its sender's stores, but a forwarded request does not, so it must not even reach a copy.
        let callee = lock(&self.stores).get(&to).copied();
        hello.callee = callee.map(|it| Callee { start: it.start.filter(|_| is_rpc), ..it });
        let hello = &hello;
        let dial = |address: String| async move {
            let result = self.endpoint.connect(&address, hello).await;
            if !is_rpc {
                self.track_occupant(to, &address, result.as_ref().err());
            }
            (result, address)
        };
        let mut attempts = FuturesUnordered::new();
        let mut waiting = VecDeque::new();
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

    fn track_occupant(&self, member: MemberId, address: &str, error: Option<&io::Error>) {
        let mut occupied = lock(&self.occupied);
        let id = match error.and_then(Refusal::of).map(Refusal::kind) {
            Some(RefusalKind::OtherStore) => Some(member),
            Some(RefusalKind::OtherMember) => Some(ANY_MEMBER),
            _ => None,
        };
        if let Some(id) = id {
            occupied.insert(member, Occupant { address: address.to_owned(), id });
        } else if error.is_none() || occupied.get(&member).is_some_and(|it| it.address == address) {
            occupied.remove(&member);
        }
    }

    /// Returns the configured and the replicated addresses of all members, including this one. The
    /// other sources are left out, because any caller can announce an address.
    #[cfg(feature = "tls")]
    pub(super) fn listed_addresses(&self) -> Vec<String> {
        let addresses = lock(&self.addresses);
        let listed = addresses.values().flatten().filter_map(|(source, address)| {
            matches!(source, Source::Configured | Source::Replicated).then_some(address)
        });
        listed.chain([&self.own.address]).cloned().collect()
    }

    /// Returns the member's distinct addresses, the preferred one first.
    pub(super) fn addresses(&self, member: MemberId) -> VecDeque<String> {
        let mut distinct = VecDeque::new();
        for address in lock(&self.addresses).get(&member).into_iter().flat_map(BTreeMap::values) {
            if !distinct.contains(address) {
                distinct.push_back(address.clone());
            }
        }
        distinct
    }
}
