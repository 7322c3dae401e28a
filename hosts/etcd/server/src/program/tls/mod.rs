//! The certificates of all ports.

use std::sync::Arc;

use lessor_raft::Tls;

pub(super) use self::clients::ClientTls;

mod certificate;
mod clients;
pub(super) mod peer_access;
pub(super) mod reload;

#[derive(Clone)]
pub(super) struct Certificates {
    /// The TLS settings for etcd's clients, and for monitoring.
    pub(super) clients: Option<Arc<ClientTls>>,
    pub(super) peers: Option<Tls>,
    /// The TLS settings for native clients.
    pub(super) native: Option<Tls>,
    /// Whether a peer's certificate needs an allowed name.
    pub(super) restricts_peers: bool,
}

impl Certificates {
    /// Warns if the peer port accepts the certificates of clients.
    pub(super) fn check_authorities(&self) {
        if let Self { clients: Some(clients), peers: Some(peers), restricts_peers: false, .. } =
            self
        {
            peer_access::check_authorities(peers, clients);
        }
    }
}
