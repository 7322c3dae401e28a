//! Tells members and operators from the clients of the same certificate authority.

use std::sync::atomic::{AtomicBool, Ordering};

use super::dialer::Dialer;

/// Why an untrusted caller's call or message is refused.
pub(super) const UNTRUSTED: &str = "clients and peers share an authority, and the certificate names no member's host; \
    for `lessor-raft` use a member's certificate, for a member list its address in --initial-cluster here, or set \
    --peer-cert-allowed-cn or --peer-cert-allowed-hostname";

/// What the TLS handshake has proved about a caller.
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "without TLS every caller is a peer"))]
pub(crate) enum Credential {
    /// The caller is a member or an operator.
    Peer,
    /// The certificate is only fit for a client.
    Client,
    /// The caller is a peer if its certificate names a member's host.
    #[cfg(feature = "tls")]
    Shared(super::tls::SharedCertificate),
}

impl Credential {
    #[cfg_attr(
        not(feature = "tls"),
        expect(unused_variables, reason = "only a certificate names a host")
    )]
    fn is_peer(&self, dialer: &Dialer) -> bool {
        match self {
            Self::Peer => true,
            Self::Client => false,
            #[cfg(feature = "tls")]
            Self::Shared(certificate) => {
                dialer.all_addresses().iter().any(|address| certificate.names(address))
            }
        }
    }
}

/// The other end of an incoming connection.
pub(super) struct Caller<'a> {
    credential: Credential,
    dialer: &'a Dialer,
    is_known: AtomicBool,
}

impl<'a> Caller<'a> {
    pub(super) fn new(credential: Credential, dialer: &'a Dialer) -> Self {
        Self { credential, dialer, is_known: AtomicBool::new(false) }
    }

    /// Whether the caller may be a client. A joiner connects before it is added, so an untrusted caller can become
    /// known, and then stays so.
    pub(super) fn is_untrusted(&self) -> bool {
        let is_known =
            self.is_known.load(Ordering::Relaxed) || self.credential.is_peer(self.dialer);
        self.is_known.store(is_known, Ordering::Relaxed);
        !is_known
    }
}
