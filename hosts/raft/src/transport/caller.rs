//! Tells operators from the clients of the same certificate authority.
//!
//! A certificate's host name guards only calls. It never drops a Raft message, because a member
//! must hear from hosts that it does not know, such as a leader that has joined in its absence.

use super::dialer::Dialer;
use super::handshake::Hello;

/// Why an untrusted caller's call is refused.
pub(super) const UNTRUSTED: &str = "clients and peers share an authority, and the certificate names no member's host; \
    use a member's certificate, or set --peer-cert-allowed-cn or --peer-cert-allowed-hostname";

/// What the TLS handshake has proved about a caller.
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "without TLS every caller is a peer"))]
pub(crate) enum Credential {
    /// The caller is a member or an operator.
    Peer,
    /// The certificate is only fit for a client.
    Client,
    /// The caller is a member, an operator or a client.
    #[cfg(feature = "tls")]
    Shared(super::tls::SharedCertificate),
}

impl Credential {
    /// Whether a caller whose `hello` this member has accepted is certainly no client.
    #[cfg_attr(
        not(feature = "tls"),
        expect(unused_variables, reason = "only a certificate names a host")
    )]
    pub(super) fn is_trusted(&self, hello: &Hello, dialer: &Dialer) -> bool {
        match self {
            Self::Peer => true,
            Self::Client => false,
            // A member that forwards requests names this member's store, which no call tells a client.
            #[cfg(feature = "tls")]
            Self::Shared(certificate) => {
                hello.callee.is_some()
                    || dialer.listed_addresses().iter().any(|address| certificate.names(address))
            }
        }
    }
}
