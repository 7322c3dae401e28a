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
}

impl Certificates {
    /// Tells the peer port whether its authorities sign the certificates of clients too.
    pub(super) fn compare_authorities(&self) {
        if let Self { clients: Some(clients), peers: Some(peers), .. } = self {
            peers.set_shared_with_clients(peer_access::shares_authority(peers, clients));
        }
    }
}
