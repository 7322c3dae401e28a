//! Why a call has not reached the engine.

use std::fmt;
use std::sync::Arc;

/// The cause in [`CallError::Rejected`](super::CallError::Rejected), which
/// [`Handle::on_rejection`](super::Handle::on_rejection) also reports. Its message gives the values and the remedy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Rejection {
    kind: RejectionKind,
    message: String,
    is_of_connection: bool,
}

/// The cause of a [`Rejection`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum RejectionKind {
    /// The request or the watched key exceeds its size limit.
    TooLarge,
    /// The server's storage quota is used up. Retryable.
    Quota,
    /// The client has reached its limit of watches, or a member its limit of connections. Retryable.
    Limit,
    /// A remote client may not make this call.
    Forbidden,
    /// The TLS handshake fails, for instance because a certificate has expired.
    Certificate,
    /// The address belongs to another group or speaks another protocol.
    Incompatible,
    /// No member is reachable, or none has served the call by its deadline. Retryable. The call itself fails with
    /// `NotPrimary` or `Unknown`, which say whether it may have been applied.
    Unavailable,
}

impl Rejection {
    /// Creates a rejection. Only for lessor's own hosts; not a stable API.
    #[doc(hidden)]
    pub fn new(kind: RejectionKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), is_of_connection: false }
    }

    /// Marks a rejection of the client's connection, as opposed to its call. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn of_connection(self) -> Self {
        Self { is_of_connection: true, ..self }
    }

    /// Whether the client's connection was rejected. The client keeps dialling, so guards, sessions and watches treat
    /// that as an outage. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn is_of_connection(&self) -> bool {
        self.is_of_connection
    }

    /// The cause.
    #[must_use]
    pub fn kind(&self) -> RejectionKind {
        self.kind
    }

    /// Whether the same call can succeed later without a change of settings or certificates. A write that has failed
    /// with [`Unknown`](crate::RequestError::Unknown) may have been applied, so repeat it only if it is idempotent.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        matches!(
            self.kind,
            RejectionKind::Quota | RejectionKind::Limit | RejectionKind::Unavailable
        )
    }
}

#[derive(Clone)]
pub(super) struct RejectionHandler(pub(super) Arc<dyn Fn(Rejection) + Send + Sync>);

impl fmt::Debug for RejectionHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RejectionHandler")
    }
}
