//! Forwarding of requests to the leader.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use crate::{MemberId, Request, RequestError, Response};

/// Takes requests to the member that leads, for a [`Handle`](super::Handle) of another one.
pub trait Forward: Send + Sync + 'static {
    /// Has `leader` carry out a request, and returns its answer. Without one it returns [`RequestError::Unknown`] if
    /// the request may have arrived, else [`RequestError::NotPrimary`].
    fn forward(&self, leader: MemberId, request: Request) -> Forwarded<'_>;
}

/// The answer to a request that was [forwarded](Forward).
pub type Forwarded<'a> = Pin<Box<dyn Future<Output = Result<Response, RequestError>> + Send + 'a>>;

#[derive(Clone)]
pub(super) struct Forwarder(pub(super) Arc<dyn Forward>);

impl fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Forwarder")
    }
}
