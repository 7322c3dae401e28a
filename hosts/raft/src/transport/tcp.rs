//! The transport of [`open`](crate::open). A member sends to each peer over two connections: one for entries and
//! snapshots, one for everything else.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};

use lessor::MemberId;
use tokio::sync::{SetOnce, mpsc};
use tracing::warn;

use super::Transport;
use super::acceptor::{Acceptor, Inbound};
use super::dialer::{Dialer, Occupant, Source};
use super::handshake::{Callee, Endpoint, Hello, Security};
use super::outbound::Lane;
use super::outsiders::Outsiders;
use super::platform::{Task, TokioPlatform};
use super::port::PortGuard;
use super::rpc::forward::Route;
use super::rpc::server::Service;
use crate::limits::MAX_PEERS;
use crate::{codec, knobs};

/// The [`Transport`] over TCP, with or without TLS.
pub struct Tcp {
    dialer: Arc<Dialer>,
    peers: BTreeMap<MemberId, Lanes>,
    /// The unreachable IDs outside the group. They have no lanes until a message or a handshake reopens those.
    idle: BTreeSet<MemberId>,
    inbox: mpsc::Receiver<(MemberId, Inbound)>,
    /// The address of the last message's sender.
    last_sender: Arc<str>,
    outsiders: Outsiders,
    /// The last unverified address that was logged for each member.
    claimed: BTreeMap<MemberId, String>,
    own_store: Arc<SetOnce<Callee>>,
    pub(crate) route: Arc<Route>,
    /// Serves calls, once the member is open.
    pub(crate) service: Arc<OnceLock<Service>>,
    _acceptor: Task,
    /// The member's ports, which are free once its driver has exited.
    pub(crate) ports: Vec<PortGuard>,
}

struct Lanes {
    control: Lane,
    bulk: Lane,
}

impl Tcp {
    /// Listens, and connects to the other members of the group whenever they can be reached. `address` is where
    /// they reach this one.
    ///
    /// # Errors
    ///
    /// The address `listen` cannot be bound.
    pub async fn bind(
        security: Security,
        group: &str,
        member: MemberId,
        listen: &str,
        address: &str,
        others: impl IntoIterator<Item = (MemberId, String)>,
    ) -> io::Result<Self> {
        let endpoint = Endpoint::new(Arc::new(TokioPlatform::current()), security);
        Self::bind_on(endpoint, Hello::of_member(group, member, address), listen, others).await
    }

    pub(crate) async fn bind_on(
        endpoint: Endpoint,
        own: Hello,
        listen: &str,
        others: impl IntoIterator<Item = (MemberId, String)>,
    ) -> io::Result<Self> {
        let (listener, port) = PortGuard::wrap(endpoint.platform.listen(listen).await?);
        let dialer = Arc::new(Dialer::new(endpoint, own));
        let (sender, inbox) = mpsc::channel(knobs::UNREAD_MESSAGES.get());
        let service = Arc::new(OnceLock::new());
        let own_store = Arc::new(SetOnce::new());
        let acceptor = Arc::new(Acceptor {
            dialer: dialer.clone(),
            store: own_store.clone(),
            inbox: sender,
            service: service.clone(),
            refusals: Mutex::default(),
        });
        let mut tcp = Self {
            _acceptor: Task::spawn(&*dialer.endpoint.platform, acceptor.run(listener)),
            ports: vec![port],
            route: Arc::new(Route::new(dialer.clone())),
            dialer,
            peers: BTreeMap::new(),
            idle: BTreeSet::new(),
            inbox,
            last_sender: Arc::default(),
            outsiders: Outsiders::default(),
            claimed: BTreeMap::new(),
            own_store,
            service,
        };
        for (peer, address) in others {
            tcp.learn(peer, Source::Configured, address);
        }
        Ok(tcp)
    }

    fn learn(&mut self, peer: MemberId, source: Source, address: String) {
        if source == Source::Announced
            && self.peers.len() + self.idle.len() >= MAX_PEERS
            && !self.peers.contains_key(&peer)
            && !self.idle.contains(&peer)
        {
            return warn!(
                member = peer.0,
                limit = MAX_PEERS,
                "too many peers; not dialling this one"
            );
        }
        self.dialer.learn(peer, source, address);
        self.open_lanes(peer);
    }

    /// A joiner sends nothing until it is dialled, so the address in its handshake is trusted, also after this member
    /// has restarted and forgotten its address. Any other address counts only once a message from there is accepted.
    fn handle_handshake(&mut self, from: MemberId, address: String) {
        if !self.dialer.knows_store(from) || self.dialer.addresses(from).is_empty() {
            self.learn(from, Source::Announced, address);
        } else if self.dialer.addresses(from).contains(&address) {
            self.open_lanes(from);
        } else if self.claimed.get(&from) != Some(&address) {
            warn!(
                member = from.0,
                address,
                "a process at a new address has a member's ID; it is ignored unless that member has moved"
            );
            self.claimed.insert(from, address);
        }
    }

    fn open_lanes(&mut self, peer: MemberId) {
        self.idle.remove(&peer);
        let lane = |name| Lane::open(&self.dialer, peer, name);
        self.peers
            .entry(peer)
            .or_insert_with(|| Lanes { control: lane("control"), bulk: lane("bulk") });
    }

    fn reopen_if_idle(&mut self, peer: MemberId) {
        if self.idle.contains(&peer) {
            self.open_lanes(peer);
        }
    }
}

/// Only gossip says which member it is meant for. An empty member sends it to no other, whose refusal would stop it.
fn is_safe_for_any_member(message: &[u8]) -> bool {
    codec::decode(message).is_some_and(|it| it.claim.is_some() && it.stores.has_entries)
}

impl Transport for Tcp {
    fn send(&mut self, to: MemberId, message: Vec<u8>) {
        self.reopen_if_idle(to);
        if let Some(Occupant { address, id }) = self.dialer.occupant(to)
            && self.peers.contains_key(&to)
            && (id == to || is_safe_for_any_member(&message))
        {
            self.outsiders.send(&self.dialer, id, &address, message.clone());
        }
        if message.len() > knobs::MAX_CONTROL_BYTES.get() {
            self.send_bulk(to, message);
        } else if let Some(lanes) = self.peers.get(&to) {
            lanes.control.send(message);
        }
    }

    fn send_bulk(&mut self, to: MemberId, message: Vec<u8>) {
        self.reopen_if_idle(to);
        if let Some(lanes) = self.peers.get(&to) {
            lanes.bulk.send(message);
        }
    }

    async fn recv(&mut self) -> (MemberId, Vec<u8>) {
        loop {
            let Some((from, inbound)) = self.inbox.recv().await else { return pending().await };
            match inbound {
                Inbound::Message(message, address) => {
                    self.last_sender = address;
                    return (from, message);
                }
                Inbound::Address(address) => self.handle_handshake(from, address),
            }
        }
    }

    fn reply_to_last_sender(&mut self, to: MemberId, message: Vec<u8>) {
        // This host may be able to reach the sender only at a configured address.
        self.send(to, message.clone());
        self.outsiders.send(&self.dialer, to, &self.last_sender, message);
    }

    fn accept_last_sender(&mut self, member: MemberId) {
        self.learn(member, Source::Announced, self.last_sender.to_string());
    }

    fn set_store(&mut self, member: MemberId, store: u32, start: u32) {
        let callee = Callee { store, start: Some(start) };
        if member == self.dialer.own.from {
            let _ = self.own_store.set(callee);
        } else if self.dialer.expect(member, callee) != Some(store)
            && self.peers.remove(&member).is_some()
        {
            // The handshakes of the old lanes have not verified this store.
            self.open_lanes(member);
        }
    }

    fn is_sending(&self, to: MemberId) -> bool {
        self.peers.get(&to).is_some_and(|lanes| lanes.bulk.is_busy())
    }

    fn poll_unreachable(&mut self) -> Option<MemberId> {
        self.peers.iter().find(|(_, lanes)| lanes.bulk.take_loss()).map(|(peer, _)| *peer)
    }

    fn advertised_address(&self) -> Option<String> {
        Some(self.dialer.own.address.clone())
    }

    fn set_address(&mut self, member: MemberId, address: String) {
        self.learn(member, Source::Replicated, address);
    }

    fn set_leader(&mut self, leader: Option<MemberId>) {
        self.route.set_leader(leader);
    }

    fn disconnect(&mut self, member: MemberId) {
        // If the member returns, its handshake reopens the lanes.
        self.peers.retain(|peer, lanes| *peer != member || !lanes.control.is_failing());
    }

    fn set_peers(&mut self, peers: &[MemberId]) {
        let unused = self
            .peers
            .extract_if(.., |peer, lanes| !peers.contains(peer) && lanes.control.is_failing());
        self.idle.extend(unused.map(|(peer, _)| peer));
    }
}
