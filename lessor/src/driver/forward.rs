//! Forwarding of requests to the leader.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::{MemberId, Request, RequestError, Response};

/// Forwards requests from a follower's [`Handle`](super::Handle) to the leader.
pub trait Forward: Send + Sync + 'static {
    /// Sends a request to `leader` and returns its response. If no response comes, it returns [`RequestError::Unknown`]
    /// if the request may have arrived, and otherwise [`RequestError::NotPrimary`].
    fn forward(&self, leader: MemberId, request: Request) -> Forwarded<'_>;
}

/// The response to a request that was [forwarded](Forward).
pub type Forwarded<'a> = Pin<Box<dyn Future<Output = Result<Response, RequestError>> + Send + 'a>>;

#[derive(Clone)]
pub(super) struct Forwarder(pub(super) Arc<dyn Forward>);

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forwarder")
    }
}
